//! Fuzz targets for the files of OpenSSH.

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runbook_ssh::config::{HostQuery, LocalUser, SshConfig, Tokens, expand};
use runbook_ssh::known_hosts::{HostKey, HostNames, KnownHosts, Match};

/// Parses a `known_hosts` file. A key may only be known through a line that has it, and a revoked key is never known.
pub(crate) fn known_hosts(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut hosts = KnownHosts::default();
    hosts.add(Path::new("known_hosts"), &text);
    let names = HostNames {
        groups: vec![vec!["n1".to_owned()], vec!["[10.0.0.7]:2222".to_owned()]],
        also: vec!["n2".to_owned()],
    };
    let _ = (hosts.notes(), hosts.authorities(&names), hosts.algorithms(&names));
    for word in text.split_ascii_whitespace() {
        let Some(key) = STANDARD.decode(word).ok().and_then(HostKey::from_blob) else { continue };
        let _ = (key.fingerprint(), key.openssh());
        let revoked = hosts.revoked(&names, &key).is_some();
        match hosts.check(&names, &key) {
            Match::Known(line) => {
                assert!(!revoked && line.key == key && names.all().any(|name| line.is_for(name)), "{}", line.place());
            }
            Match::Revoked(line) => assert!(revoked && line.key == key, "{}", line.place()),
            Match::Changed(lines) => assert!(!revoked && !lines.is_empty()),
            Match::Unknown => assert!(!revoked),
        }
    }
}

/// Parses an `ssh_config` whose `Include` lines load the second half of the input.
pub(crate) fn ssh_config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (text, included) = crate::halves(&text);
    let mut config = SshConfig::default();
    let mut load = |path: &str, _: &Path| Ok::<_, Infallible>(vec![(PathBuf::from(path), included.to_owned())]);
    let Ok(()) = config.add(Path::new("config"), text, Path::new("/home/ann/.ssh"), &mut load);
    let local = LocalUser { home: PathBuf::from("/home/ann"), user: "ann".to_owned() };
    for name in ["10.0.0.7", "n1.home.example", ""] {
        let found = config.lookup(&HostQuery::typed(name), &local, &mut |command| Ok(command.len() % 2 == 0));
        assert!(found.is_err() || config.problems().is_empty(), "what ssh refuses is followed");
    }
    let tokens = Tokens { local: &local, host: "n1", typed: "n1", user: "ann", port: 22, alias: None };
    let _ = expand(text, &tokens);
}
