//! Lookups in the user's `~/.ssh/config` for `init`, `bundle`, `schedule` and `rehearse`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use runbook_language::plan::Host;
use runbook_ssh::config::{FileError, HostQuery, LocalUser, SshConfig};

use crate::error::ControllerError;

/// Returns the names of the hosts that have a section.
pub(crate) fn host_names(home: PathBuf) -> Result<Vec<String>, ControllerError> {
    let file = home.join(".ssh/config");
    let config = SshConfig::read(&[file], &LocalUser { home, user: String::new() })
        .map_err(|FileError { path, error }| ControllerError::usage(format!("{}: {error}", path.display())))?;
    Ok(config.names().into_iter().collect())
}

/// Returns the keys and certificates that are configured for these hosts, relative to the home. Files outside of the
/// home are left out.
///
/// `with_all_sections` adds those of every host that has a section, because any of them may be a jump host.
pub(crate) fn key_files(home: &Path, hosts: &[Host], with_all_sections: bool) -> Vec<PathBuf> {
    let local = LocalUser { home: home.to_owned(), user: std::env::var("USER").unwrap_or_default() };
    // A broken configuration is reported when a connection is made.
    let Ok(config) = SshConfig::read(&[home.join(".ssh/config")], &local) else { return Vec::new() };
    let mut names = config.names();
    if !with_all_sections {
        names.clear();
    }
    names.extend(hosts.iter().flat_map(|host| host.addresses.iter().cloned()));
    let mut conditions = |_: &str| Ok(true);
    let found = names.iter().filter_map(|name| config.lookup(&HostQuery::typed(name), &local, &mut conditions).ok());
    let files = found.flat_map(|host| host.identity_files.into_iter().flatten().chain(host.certificate_files));
    files.filter_map(|file| file.strip_prefix(home).ok().map(Path::to_path_buf)).collect()
}

/// Returns all names and addresses of a host, including the `HostName`s from ssh_config.
pub(crate) fn addresses_of(host: &Host, home: &Path) -> Result<BTreeSet<String>, ControllerError> {
    let user = ["SUDO_USER", "USER"].iter().find_map(|name| std::env::var(name).ok()).unwrap_or_default();
    // The home is spelled differently, or else the ownership check would refuse the caller's files under sudo.
    let local = LocalUser { home: home.join(".ssh/.."), user };
    let files = [home.join(".ssh/config"), PathBuf::from("/etc/ssh/ssh_config")];
    let unknown = |why: String| {
        ControllerError::usage(format!("where ssh finds {} isn't known: {why}", host.name))
            .hint("`internet = true` needs the addresses of all real hosts, to keep the machines away from them")
            .hint("give it its IP address in the inventory")
    };
    let config = SshConfig::read(&files, &local);
    let config = config.map_err(|FileError { path, error }| unknown(format!("{}: {error}", path.display())))?;

    let mut names: BTreeSet<String> = host.addresses.iter().cloned().collect();
    for address in host.addresses.iter().filter(|address| address.parse::<IpAddr>().is_err()) {
        let wanted = HostQuery { typed: address.clone(), user: host.user.clone(), port: host.port };
        // `Match exec` commands aren't run. Both outcomes are looked up, so that no address of the host is missed.
        for answer in [true, false] {
            let found = config.lookup(&wanted, &local, &mut |_: &str| Ok(answer));
            names.insert(found.map_err(|error| unknown(error.to_string()))?.host_name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(address: &str) -> Host {
        Host { name: "a".into(), addresses: vec![address.into()], ..Host::default() }
    }

    #[test]
    fn a_host_is_also_where_ssh_config_says() {
        let home = tempfile::tempdir().expect("a folder");
        let config = home.path().join(".ssh/config");
        std::fs::create_dir(home.path().join(".ssh")).expect("it is ours");
        let more =
            "Host nas\n  HostName 203.0.113.7\nMatch originalhost web exec \"at-home\"\n  HostName 192.168.1.7\n";
        std::fs::write(home.path().join("more"), format!("{more}Host web\n  HostName 203.0.113.8\n"))
            .expect("it is ours");
        std::fs::write(&config, "Include ~/more\n").expect("it is ours");
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(&config, Some(54_321), None).expect("root may");
        }
        let names = |address: &str| addresses_of(&host(address), home.path()).expect("it can be read");
        let is = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(names("nas"), is(&["203.0.113.7", "nas"]));
        assert_eq!(names("web"), is(&["192.168.1.7", "203.0.113.8", "web"]));
        assert_eq!(names("10.0.0.1"), is(&["10.0.0.1"]));
        std::fs::write(&config, "CanonicalizeHostname yes\n").expect("it is ours");
        assert!(addresses_of(&host("nas"), home.path()).is_err());
        assert_eq!(names("10.0.0.1"), is(&["10.0.0.1"]));
    }
}
