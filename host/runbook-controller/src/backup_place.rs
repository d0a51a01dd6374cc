//! Parses the path or address of a backup, in the notation of restic.

use std::fmt;

/// The place of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    /// An absolute path on the machine that makes the backup.
    Folder(String),
    /// A folder on an SSH server.
    Sftp(SftpFolder),
    /// Another kind of server, with the name or address of its host.
    Server(String),
}

/// A folder that is reached by SFTP. A relative path begins at the user's home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SftpFolder {
    pub(crate) user: Option<String>,
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    pub(crate) path: String,
}

impl Place {
    /// Parses a place. `None` if it is neither an absolute path nor an address.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let path = text.trim_prefix("local:");
        if path.starts_with('/') {
            return Some(Self::Folder(path.to_owned()));
        }
        let (scheme, rest) = text.split_once(':')?;
        let (authority, path) = match (rest.split_once("//"), scheme) {
            (Some(("" | "http:" | "https:", url)), _) => url.split_once('/').unwrap_or((url, "")),
            (_, "sftp") => rest.split_once(':')?,
            _ => rest.split_once(['/', ':']).unwrap_or((rest, "")),
        };
        let (user, address) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        let (host, port) = match address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (address, None),
        };
        let host = Some(host.trim_matches(['[', ']']).to_owned()).filter(|host| !host.is_empty())?;
        match scheme {
            "sftp" if path.is_empty() => None,
            "sftp" => Some(Self::Sftp(SftpFolder { user: user.map(str::to_owned), host, port, path: path.to_owned() })),
            _ => Some(Self::Server(host)),
        }
    }
}

impl fmt::Display for SftpFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, path, .. } = self;
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        match (self.port.unwrap_or(22), host.contains(':')) {
            (22, false) => write!(f, "sftp:{user}{host}:{path}"),
            (port, false) => write!(f, "sftp://{user}{host}:{port}/{path}"),
            (port, true) => write!(f, "sftp://{user}[{host}]:{port}/{path}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_notation_names_its_machine() {
        for (text, host, port, path) in [
            ("sftp:ann@vault:/srv/restic", "vault", None, "/srv/restic"),
            ("sftp:vault:a:b", "vault", None, "a:b"),
            ("sftp://ann@10.0.0.3:2222//srv/restic", "10.0.0.3", Some(2222), "/srv/restic"),
            ("sftp://ann@[fd00::3]:22/restic", "fd00::3", Some(22), "restic"),
        ] {
            let Some(Place::Sftp(folder)) = Place::parse(text) else { panic!("{text}") };
            assert_eq!((folder.host.as_str(), folder.port, folder.path.as_str()), (host, port, path));
            assert_eq!(folder.to_string(), text);
        }
        for text in ["rest:https://ann:p:w@nas:8000/a", "s3:nas/bucket", "s3:http://nas:9000/b"] {
            assert_eq!(Place::parse(text), Some(Place::Server("nas".to_owned())), "{text}");
        }
        assert_eq!(Place::parse("local:/mnt/usb"), Some(Place::Folder("/mnt/usb".to_owned())));
        assert!(["", "restic", "~/restic", "sftp:vault", "sftp:vault:"].iter().all(|it| Place::parse(it).is_none()));
    }
}
