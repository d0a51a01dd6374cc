//! `apt-source`: packages from somebody else, with the key that they are signed with.

use runbook_sdk::prelude::*;
use runbook_sdk::{Change, Response, State};

use crate::upgrade::{UPDATE, ensure_apt};

const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name for the files of this repository.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// Whether it should exist.
    #[input(default = "present")]
    state: State,
    /// URL of the repository, such as "https://download.docker.com/linux/debian". Separate several with spaces.
    url: Option<String>,
    /// "deb" for packages, "deb-src" for their sources.
    #[input(default)]
    types: Vec<String>,
    /// Suites, such as "bookworm", or "./" if the packages are directly at the URL.
    #[input(default)]
    suites: Vec<String>,
    /// Components, such as "stable" or "main".
    #[input(default)]
    components: Vec<String>,
    /// Architectures, such as "amd64". By default, those of the host.
    #[input(default)]
    architectures: Vec<String>,
    /// The key itself, which begins with `-----BEGIN PGP PUBLIC KEY BLOCK-----`.
    key: Option<String>,
    /// URL from which the host downloads the key, once.
    key_url: Option<String>,
    /// Path of a key that's already on the host.
    key_file: Option<TargetPath>,
    /// SHA-256 of the file at `key_url`. Any other file is refused.
    #[input(pattern = "^[0-9a-fA-F]{64}$")]
    key_sha256: Option<String>,
    /// Accepts packages that aren't signed.
    #[input(default = false)]
    trusted: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let files = machine.files();
    let name = &wanted.name;
    ensure_apt(&machine, "with dnf, write a .repo file to /etc/yum.repos.d with core/file")?;
    let list = format!("/etc/apt/sources.list.d/{name}.sources");
    // In the older format, as many instructions and Ansible write it.
    let older = format!("/etc/apt/sources.list.d/{name}.list");
    let keys = ["asc", "gpg"].map(|end| format!("/etc/apt/keyrings/{name}.{end}"));
    if wanted.state == State::Absent {
        files.absent(&list).ensure()?;
        files.absent(&older).ensure()?;
        for key in keys {
            files.absent(key).ensure()?;
        }
        refresh(&machine).at_step_end_if_changed().run()?;
        return Ok(());
    }
    let (Some(url), false) = (&wanted.url, wanted.suites.is_empty()) else { invalid!("give `url` and `suites`") };
    if let Some(wrong) = wanted.types.iter().find(|kind| !["deb", "deb-src"].contains(&kind.as_str())) {
        invalid!("types: {wrong:?} is neither \"deb\" nor \"deb-src\"");
    }
    let is_flat = wanted.suites.iter().all(|suite| suite.ends_with('/'));
    if is_flat != wanted.components.is_empty() {
        invalid!("give `components`, such as [\"main\"], unless the suite ends with `/`");
    }
    let words = [&wanted.suites, &wanted.components, &wanted.architectures].into_iter().flatten();
    if let Some(wrong) = words.chain([url]).find(|text| text.trim().is_empty() || text.contains(char::is_control)) {
        invalid!("{wrong:?} is empty, or has a line break");
    }
    if let Some(wrong) = url.split_whitespace().find(|url| !url.contains(':')) {
        invalid!("url: {wrong:?} isn't a URL such as \"https://download.docker.com/linux/debian\"");
    }
    if wanted.key.as_ref().is_some_and(|key| !key.trim_start().starts_with("-----BEGIN PGP PUBLIC KEY BLOCK-----")) {
        invalid!("`key` isn't a public key of OpenPGP: for an address, use `key_url`");
    }
    if wanted.key_url.iter().chain([url]).any(|it| it.contains("https:"))
        && files.exists(CERTIFICATES).if_known()? == Some(false)
    {
        // That brings openssl along, which can fetch the key.
        crate::upgrade::install(&machine, &["ca-certificates"])?;
    }
    let earlier = Snapshot::of(&files, [&list, &older, &keys[0], &keys[1]])?;
    let signed_by = match (&wanted.key, &wanted.key_url, &wanted.key_file) {
        (Some(key), None, None) => {
            let [path, _] = &keys;
            files.directory("/etc/apt/keyrings").ensure()?;
            files.file(path).text(format!("{}\n", key.trim())).mode(0o644).ensure()?;
            Some(path.clone())
        }
        (None, Some(url), None) => Some(fetch(&machine, url, wanted.key_sha256.as_deref(), &keys)?),
        (None, None, file) => file.as_ref().map(|file| file.to_string()),
        _ => invalid!("give one of `key`, `key_url` and `key_file`"),
    };
    let lines = [
        ("Types", if wanted.types.is_empty() { "deb".to_owned() } else { wanted.types.join(" ") }),
        ("URIs", url.clone()),
        ("Suites", wanted.suites.join(" ")),
        ("Components", wanted.components.join(" ")),
        ("Architectures", wanted.architectures.join(" ")),
        ("Signed-By", signed_by.unwrap_or_default()),
        ("Trusted", if wanted.trusted { "yes".to_owned() } else { String::new() }),
    ];
    let lines = lines.into_iter().filter(|(_, value)| !value.is_empty());
    let text: String = lines.map(|(key, value)| format!("{key}: {value}\n")).collect();
    files.file(&list).text(text).mode(0o644).ensure()?;
    remove_older_lines(&files, &older, url)?;

    let Snapshot(changed) = earlier.changed(&files)?;
    if changed.is_empty() {
        return Ok(());
    }
    let Outcome::Done(output) = refresh(&machine).run_unjudged()? else { return Ok(()) };
    let said = output.stderr_text();
    let of_kind = |kind: &'static str| said.lines().filter_map(move |line| line.strip_prefix(kind));
    if !output.success() {
        // With a source that it can't read, apt refuses all work.
        for (path, content) in changed {
            match content {
                Some(content) => files.file(path).bytes(content).summary(format!("put {path} back")).ensure()?,
                None => files.absent(path).ensure()?,
            };
        }
        let progress = output.text();
        let causes = progress.lines().filter_map(|line| line.strip_prefix("  "));
        let errors: Vec<&str> = of_kind("E: ").chain(causes).collect();
        let errors = if errors.is_empty() { said.clone() } else { errors.join("\n") };
        fail!("apt on {} fails with the source {name}, so that was taken back:\n{errors}", machine.name());
    }
    for line in of_kind("W: ").filter(|line| url.split_whitespace().any(|url| line.contains(url.trim_end_matches('/'))))
    {
        warn!("{line}");
    }
    Ok(())
}

/// The contents of the files of a source. `None` stands for a file that doesn't exist.
struct Snapshot<'a>(Vec<(&'a str, Option<Vec<u8>>)>);

impl<'a> Snapshot<'a> {
    fn of(files: &Tree, paths: [&'a String; 4]) -> Result<Self> {
        let read = |path: &'a String| Ok((path.as_str(), files.read(path).if_found().if_known()?.flatten()));
        paths.into_iter().map(read).collect::<Result<_>>().map(Self)
    }

    /// Returns the files that differ by now, with their earlier contents.
    fn changed(self, files: &Tree) -> Result<Self> {
        let mut changed = Vec::new();
        for (path, content) in self.0 {
            if files.read(path).if_found().if_known()?.is_none_or(|now| now != content) {
                changed.push((path, content));
            }
        }
        Ok(Self(changed))
    }
}

/// Removes the lines of a repository from a file in the older format. apt refuses one repository with two keys.
fn remove_older_lines(files: &Tree, path: &str, urls: &str) -> Result<()> {
    let text = files.read_text_if_found(path).if_known()?.flatten().unwrap_or_default();
    let is_source = |line: &&str| line.trim_start().starts_with("deb");
    let is_url =
        |word: &str| urls.split_whitespace().any(|url| url.trim_end_matches('/') == word.trim_end_matches('/'));
    let (ours, others): (Vec<&str>, Vec<&str>) =
        text.split_inclusive('\n').partition(|line| is_source(line) && line.split_whitespace().any(is_url));
    if ours.is_empty() {
        return Ok(());
    }
    if others.iter().any(is_source) {
        files.file(path).text(others.concat()).ensure()?
    } else {
        files.absent(path).ensure()?
    };
    Ok(())
}

/// Whether a file has a digest.
const CHECK: &str = include_str!("../scripts/key-check.sh");

/// The key's file. What is there already is not fetched again, unless its digest says that it is another one.
fn fetch(machine: &Machine, url: &str, sha256: Option<&str>, keys: &[String; 2]) -> Result<String> {
    let files = machine.files();
    let sha256 = sha256.map(str::to_ascii_lowercase);
    for path in keys {
        if let Some(found) = files.sha256(path).if_found().if_known()?.flatten()
            && sha256.as_ref().is_none_or(|wanted| *wanted == found)
        {
            return Ok(path.clone());
        }
    }
    let Some(answer) = get(machine, url).if_known()? else {
        // In a plan. What it is fetched as is told by its name, mostly.
        let [text, binary] = keys;
        return Ok(if url.ends_with(".gpg") { binary.clone() } else { text.clone() });
    };
    let is_text = answer.body.starts_with(b"-----BEGIN");
    ensure!(is_text || answer.body.first().is_some_and(|byte| byte & 0x80 != 0), "there's no OpenPGP key at {url}");
    let path = &keys[usize::from(!is_text)];
    files.directory("/etc/apt/keyrings").ensure()?;
    let file = files.file(path).bytes(answer.body).mode(0o644).summary(format!("take the key of {url}"));
    let file = match &sha256 {
        // Before it's written: apt may trust what is in this place already.
        Some(wanted) => file.validate(["sh", "-c", CHECK, "check", "{}", wanted]),
        None => file,
    };
    file.ensure()?;
    if let Some(wanted) = sha256 {
        let found = files.sha256(path)?;
        ensure!(found == wanted, "the key at {url} has the SHA-256 {found}, and not the one that the step names");
    }
    Ok(path.clone())
}

/// The answer of an address, or of the one that it leads to, as that of Kubernetes' key does.
fn get(machine: &Machine, url: &str) -> Result<Response> {
    let mut at = url.to_owned();
    for _ in 0..5 {
        let answer = machine.http("GET", &at).look()?;
        let Some(place) = answer.header("location").filter(|_| (300..400).contains(&answer.status)) else {
            return answer.ok();
        };
        let next = if place.starts_with('/') {
            at.splitn(4, '/').take(3).collect::<Vec<_>>().join("/") + place
        } else {
            place.to_owned()
        };
        ensure!(next.starts_with("https://"), "the key at {url} has moved to {next}: give that as `key_url`");
        at = next;
    }
    fail!("the key at {url} is always somewhere else: give another `key_url`")
}

/// Makes apt read its lists anew.
fn refresh(machine: &Machine) -> Change<'_> {
    let cmd = machine.cmd(["sh", "-e", "-c", UPDATE, "refresh", "/var/lib/apt/lists"]);
    let cmd = cmd.args(["apt-get", "--option", "DPkg::Lock::Timeout=300", "update"]).privileged();
    cmd.change("fetch the lists of packages").harmless().alters(["path:/var/lib/apt", "path:/var/cache/apt"])
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Facts;
    use runbook_sdk::fake::{self, World};

    use super::*;

    fn node(os: &str) -> fake::Machine {
        let [hostname, os_id, os_version, arch, boot_id] = ["n1", os, "12", "x86_64", "1"].map(str::to_owned);
        fake::Machine::new("n1").facts(Facts { hostname, os_id, os_version, arch, boot_id }).file(CERTIFICATES, "")
    }

    #[test]
    fn a_key_is_taken_from_where_its_address_leads() {
        const KEY: &str = "-----BEGIN PGP PUBLIC KEY BLOCK-----\n";
        let node = node("debian")
            .directory("/etc/apt/sources.list.d")
            .directory("/etc/apt/keyrings")
            .page("https://pkgs.home/key", 302, "/new/key")
            .page("https://pkgs.home/new/key", 302, "https://cdn.home/key")
            .page("https://cdn.home/key", 200, KEY)
            .page("https://pkgs.home/old", 301, "http://cdn.home/key")
            .changes(["sh", "-e", "-c", UPDATE, "**"], |n1| n1);
        let mut world = World::new().machine(node);
        let inputs =
            |key: &str| json!({ "name": "k8s", "url": "https://pkgs.home/", "suites": ["./"], "key_url": key });
        let error = world.plan(converge, inputs("https://pkgs.home/old")).outputs.unwrap_err();
        assert!(error.message().contains("has moved to http://cdn.home/key"), "{error}");
        assert!(world.converges(converge, inputs("https://pkgs.home/key")).outputs.is_ok());
        assert_eq!(world.at("n1").text("/etc/apt/keyrings/k8s.asc").as_deref(), Some(KEY));
    }

    #[test]
    fn the_older_file_of_the_same_repository_goes() {
        const OLDER: &str = "/etc/apt/sources.list.d/docker.list";
        let inputs =
            json!({ "name": "docker", "url": "https://packages.home/debian/", "suites": ["./"], "trusted": true });
        for (line, stays) in [("deb [signed-by=/x] https://packages.home/debian ./\n", false), ("# mine\n", true)] {
            let node =
                node("debian").directory("/etc/apt/keyrings").directory("/etc/apt/sources.list.d").file(OLDER, line);
            let mut world = World::new().machine(node.changes(["sh", "-e", "-c", UPDATE, "**"], |n1| n1));
            assert!(world.converges(converge, inputs.clone()).outputs.is_ok());
            assert_eq!(world.at("n1").text(OLDER).is_some(), stays, "{line}");
        }
        let error = World::new().machine(node("fedora")).plan(converge, inputs).outputs.unwrap_err();
        assert!(error.message().contains("/etc/yum.repos.d"), "{error}");
    }
}
