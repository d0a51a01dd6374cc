//! Finds the user's logins in the files of `docker login` and `podman login`.

use std::env::var_os;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::auth::{Credentials, CredentialsError, Helper};
use super::reference::Reference;

/// The maximum bytes that are read of such a file. [`Credentials::parse`] has a lower limit.
const MAX_FILE: u64 = 2 << 20;

/// The reason why a file with logins can't be used.
#[derive(Debug, thiserror::Error)]
enum LoginFileError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Content(#[from] CredentialsError),
}

impl Credentials {
    /// Returns the logins of the first file that has one for the repository, directly or through a helper. They are
    /// empty if no file has. If `only` is given, no other file is read.
    ///
    /// # Errors
    ///
    /// Names the file that can't be read, and the reason.
    pub async fn kept(place: &Reference, only: Option<&Path>) -> Result<Self, String> {
        Self::first_of(only.map_or_else(files, |file| vec![file.to_owned()]), place).await
    }

    async fn first_of(files: Vec<PathBuf>, place: &Reference) -> Result<Self, String> {
        for file in files {
            let mut found = read(&file).map_err(|why| format!("{}: {why}", file.display()))?;
            if found.knows(place) {
                return Ok(found);
            }
            if let Some(helper) = found.helper(place)
                && found.learn(place, &run_helper(&helper).await)
            {
                return Ok(found);
            }
        }
        Ok(Self::default())
    }
}

/// Returns the file in `REGISTRY_AUTH_FILE`, or else the default files that exist.
fn files() -> Vec<PathBuf> {
    let folder = |name: &str| var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(only) = folder("REGISTRY_AUTH_FILE") {
        return vec![only];
    }
    let home = |path: &str| folder("HOME").map(|home| home.join(path));
    let places = [
        folder("DOCKER_CONFIG").or_else(|| home(".docker")).map(|folder| folder.join("config.json")),
        folder("XDG_RUNTIME_DIR").map(|folder| folder.join("containers/auth.json")),
        folder("XDG_CONFIG_HOME").or_else(|| home(".config")).map(|folder| folder.join("containers/auth.json")),
    ];
    places.into_iter().flatten().filter(|path| path.is_file()).collect()
}

fn read(file: &Path) -> Result<Credentials, LoginFileError> {
    let mut text = Vec::new();
    std::fs::File::open(file)?.take(MAX_FILE).read_to_end(&mut text)?;
    Ok(Credentials::parse(&text)?)
}

/// Runs a credential helper, and returns its output. A missing or failing helper isn't an error, because most images
/// need no login.
async fn run_helper(helper: &Helper) -> Vec<u8> {
    let mut command = Command::new(&helper.program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let Ok(mut child) = command.spawn() else { return Vec::new() };
    if let Some(mut stdin) = child.stdin.take() {
        // A helper that doesn't read its input has no login for us.
        let _ = stdin.write_all(format!("{}\n", helper.server).as_bytes()).await;
    }
    child.wait_with_output().await.map(|output| output.stdout).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[tokio::test]
    async fn the_first_file_that_knows_the_place_counts() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let login = |who: &str| format!(r#"{{"auths": {{"a.example": {{"username": "{who}", "password": "x"}}}}}}"#);
        let other = file(
            "other",
            r#"{"auths": {"b.example": {"username": "eve", "password": "x"}}, "credsStore": "runbook-has-none"}"#,
        );
        let files = vec![other.clone(), file("ann", &login("ann")), file("bob", &login("bob"))];
        let place = Reference::parse("a.example/app:1").unwrap();
        let found = Credentials::first_of(files, &place).await.unwrap();
        assert_eq!(found.basic(&place).unwrap(), "Basic YW5uOng=");
        let none = Credentials::first_of(vec![other.clone()], &place).await.unwrap();
        assert!(
            !none.knows(&Reference::parse("b.example/app:1").unwrap()),
            "a login for another place isn't taken along"
        );
        let broken = file("broken", "{");
        let why = Credentials::first_of(vec![other, broken.clone()], &place).await.unwrap_err();
        assert!(why.starts_with(&broken.display().to_string()), "{why}");
    }
}
