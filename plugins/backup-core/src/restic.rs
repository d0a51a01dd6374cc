//! Reads restic's version and its complaints.

/// The file with which the first compose-save listed a host's stacks. Each of them has snapshots named HOST.STACK.
pub const STACK_LIST: &str = "/var/lib/runbook-compose/stacks.json";

/// The complaint about a restic that isn't [current](is_current).
pub const TOO_OLD: &str = "restic is older than 0.14: add a step with system/backup-tools, as `runbook update` does";

/// True if `restic version` says 0.14 or newer. Older ones can't open today's repositories, and ignore `!` in patterns.
pub fn is_current(line: &str) -> bool {
    is_at_least(line, 14)
}

/// True if `restic version` says 0.`minor` or newer.
pub fn is_at_least(line: &str, minor: u32) -> bool {
    let numbers = line.strip_prefix("restic ").unwrap_or_default().split('.').map_while(|it| it.parse::<u32>().ok());
    numbers.ge([0, minor])
}

/// Adds the remedy if restic says that an index is unreadable, which keeps it from reading any snapshot.
pub(crate) fn with_advice(said: String) -> String {
    if !said.lines().any(|line| line.contains("<index/") && line.contains("invalid data returned")) {
        return said;
    }
    format!(
        "{said}\nThe repository's index is damaged, as after a power cut of its server. To rebuild it, run \
         repository-check.toml with `--var repair=true`"
    )
}

/// The words with which S3 and REST servers refuse a login. restic has no exit code for that.
const REFUSALS: [&str; 5] =
    ["(401)", "(403)", "Access Denied", "Access Key Id you provided", "request signature we calculated"];

/// The reason why a repository didn't open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// The password is wrong.
    Key,
    /// There is no repository at that place.
    Missing,
    /// The repository has a format that this restic doesn't know.
    Old,
    /// The SFTP server refuses the login, or its host key isn't known.
    Login,
    /// An S3 or REST server refuses the login.
    Refused,
    /// No SFTP session began. That may be a refused login, too: restic can end before it has passed on all that ssh said.
    NoSession,
    /// Anything else, such as a server that doesn't answer.
    Other,
}

impl Trouble {
    /// Classifies a failure of restic. Since 0.17, restic has exit codes for a wrong password and a missing repository.
    /// For older versions, and for a format that is too new, this parses its standard error.
    pub fn of(code: Option<i32>, said: &str) -> Self {
        let says = |words: &[&str]| words.iter().any(|word| said.contains(word));
        let gone = ["no such file", "does not exist", "not exist", "(404)", "NoSuchKey"];
        match code {
            _ if says(&[
                "Permission denied (",
                "denied, please try",
                "Host key verification failed",
                "Too many authentication",
            ]) =>
            {
                Self::Login
            }
            _ if says(&["unable to start the sftp session"]) => Self::NoSession,
            _ if says(&REFUSALS) => Self::Refused,
            Some(12) => Self::Key,
            Some(10) => Self::Missing,
            _ if says(&["wrong password", "no key found"]) => Self::Key,
            _ if says(&["unsupported repository version"]) => Self::Old,
            _ if says(&["Is there a repository"]) && says(&gone) => Self::Missing,
            _ => Self::Other,
        }
    }

    /// Explains it to a person. `said` is restic's standard error on `host`.
    pub fn explain(self, host: &str, said: &str) -> String {
        match self {
            Self::Key => "the password does not open the repository. A backup without its key is no backup: find the \
                          right one before you need it"
                .to_owned(),
            Self::Missing => format!("there is no repository: {said}"),
            Self::Old => format!(
                "restic on {host} is too old for this repository: put version 0.14 or newer into /usr/local/bin there, \
                 from https://github.com/restic/restic/releases"
            ),
            Self::Login => format!(
                "restic on {host} can't log in to the repository's server. It runs as root, so root on {host} needs an \
                 SSH key for that server, and has to know its host key. `runbook init --access` sets that up. {said}"
            ),
            Self::Refused => format!("restic on {host} can't log in to the repository's server: {said}"),
            Self::NoSession => format!(
                "restic on {host} gets no SFTP session. Either the server is down, or root on {host} can't log in to the \
                 repository's server: `runbook init --access` sets that up. {said}"
            ),
            Self::Other => format!("the repository does not open on {host}: {said}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restic_says_what_is_wrong_in_each_version() {
        let missing = "Fatal: unable to open config file: stat /r/config: no such file or directory\nIs there a repository at the following location?\n/r";
        assert!(matches!(Trouble::of(Some(1), missing), Trouble::Missing));
        assert!(matches!(Trouble::of(Some(10), "Fatal: repository does not exist"), Trouble::Missing));
        assert!(matches!(Trouble::of(Some(1), "Fatal: wrong password or no key found"), Trouble::Key));
        assert!(matches!(Trouble::of(Some(12), "Fatal: wrong password or no key found"), Trouble::Key));
        // 0.12 and 0.13 with a repository of 0.14.
        let old = "Fatal: config cannot be loaded: unsupported repository version";
        assert!(matches!(Trouble::of(Some(1), old), Trouble::Old));
        for ssh in [
            "backup@nas: Permission denied (publickey,password).",
            "Permission denied, please try again.",
            "Host key verification failed.",
        ] {
            let said = format!("subprocess ssh: {ssh}\nFatal: unable to start the sftp session, error: unexpected EOF");
            assert!(Trouble::of(Some(1), &said).explain("pi", &said).contains("root on pi needs an SSH key"));
        }
        for cut_off in ["", "subprocess ssh: Warning: Permanently added 'nas' (ED25519) to the list of known hosts.\n"]
        {
            let said = format!("{cut_off}Fatal: unable to start the sftp session, error: unexpected EOF");
            assert!(
                Trouble::of(Some(1), &said).explain("pi", &said).contains("can't log in to the repository's server")
            );
        }
        let unknown_key =
            "Stat: The Access Key Id you provided does not exist in our records.\nIs there a repository at";
        for said in [unknown_key, "Fatal: unexpected HTTP response (401): 401 Unauthorized"] {
            assert_eq!(Trouble::of(Some(1), said), Trouble::Refused);
        }
        assert_eq!(Trouble::of(Some(1), "Fatal: open /r/config: permission denied"), Trouble::Other);
        let refused = "Fatal: unable to open config file: dial tcp 192.0.2.1:8000: connection refused\nIs there a repository at the following location?\nrest:http://nas:8000/";
        assert!(
            matches!(Trouble::of(Some(1), refused), Trouble::Other),
            "nobody knows what is on a server that does not answer"
        );
    }
}
