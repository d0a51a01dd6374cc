//! Lookups in the user's `~/.ssh/config` for the commands that prepare for a disaster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runbook_language::plan::Host;
use runbook_report::sheet::shell_quote;
use runbook_ssh::auth::NoPrompts;
use runbook_ssh::config::{FileError, HostQuery, LocalUser, Proxy, SshConfig};
use runbook_ssh::connect::ConnectOptions;

use crate::error::ControllerError;
use crate::inventory::Inventory;

/// The largest number of jump hosts on the way to a host, since they can form a loop.
const MAX_JUMPS: usize = 8;

/// The way to log in to a host, without anything that is left to `~/.ssh/config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) address: String,
    pub(crate) port: u16,
    /// The jump hosts. The first one is dialled first.
    pub(crate) jumps: Vec<Login>,
    /// The private keys that the inventory or ssh_config names.
    pub(crate) key_files: Vec<PathBuf>,
    pub(crate) proxy_command: Option<String>,
}

impl Login {
    /// Returns the `ssh` command for it.
    pub(crate) fn command(&self) -> String {
        let mut words = vec!["ssh".to_owned()];
        if let Some(command) = &self.proxy_command {
            words.extend(["-o".to_owned(), format!("ProxyCommand={command}")]);
        }
        if !self.jumps.is_empty() {
            words.extend(["-J".to_owned(), self.jumps.iter().map(Self::as_jump).collect::<Vec<_>>().join(",")]);
        }
        if self.port != 22 {
            words.extend(["-p".to_owned(), self.port.to_string()]);
        }
        words.push(format!("{}@{}", self.user, self.address));
        words.iter().map(|word| shell_quote(word)).collect::<Vec<_>>().join(" ")
    }

    fn as_jump(&self) -> String {
        let address = if self.address.contains(':') { format!("[{}]", self.address) } else { self.address.clone() };
        let port = if self.port == 22 { String::new() } else { format!(":{}", self.port) };
        format!("{}@{address}{port}", self.user)
    }

    /// True if both lead to the same account.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        (&self.user, &self.address, self.port) == (&other.user, &other.address, other.port)
    }
}

/// Returns the user whose SSH configuration is in this home. Under `sudo -E`, that is the one who called sudo.
pub(crate) fn local_user(home: &Path) -> LocalUser {
    let own = ConnectOptions::from_env(Arc::new(NoPrompts)).local.user;
    match std::env::var("SUDO_USER") {
        // The home is spelled differently, or else the ownership check would refuse the caller's files.
        Ok(user) if own == "root" && home != Path::new("/root") => LocalUser { home: home.join(".ssh/.."), user },
        _ => LocalUser { home: home.to_owned(), user: own },
    }
}

/// Returns the login to the first address of a host.
pub(crate) fn login(host: &Host, inventory: &Inventory) -> Result<Login, ControllerError> {
    let home = Path::new(&inventory.home);
    let (local, files) = (local_user(home), [home.join(".ssh/config"), PathBuf::from("/etc/ssh/ssh_config")]);
    let unknown = |why: String| ControllerError::usage(format!("where ssh finds {} isn't known: {why}", host.name));
    let config = SshConfig::read(&files, &local);
    let config = config.map_err(|FileError { path, error }| unknown(format!("{}: {error}", path.display())))?;
    resolve(host, inventory, (&config, &local), 0).map_err(unknown)
}

fn resolve(host: &Host, inventory: &Inventory, ssh: (&SshConfig, &LocalUser), depth: usize) -> Result<Login, String> {
    if depth > MAX_JUMPS {
        return Err("its jump hosts form a loop".to_owned());
    }
    let typed = host.addresses.first().ok_or("it has no address")?.clone();
    let query = HostQuery { typed, user: host.user.clone(), port: host.port };
    let found = ssh.0.lookup(&query, ssh.1, &mut runbook_ssh::config::run).map_err(|error| error.to_string())?;

    let (mut hosts, mut proxy_command) = (Vec::new(), None);
    match (host.jump.as_ref().and_then(|name| inventory.hosts.get(name)), found.proxy) {
        (Some(jump), _) => hosts.push(jump.clone()),
        (None, Proxy::Jump(specs)) => hosts.extend(specs.into_iter().map(|spec| Host {
            addresses: vec![spec.host],
            user: spec.user,
            port: spec.port,
            ..Host::default()
        })),
        (None, Proxy::Command(command)) => proxy_command = Some(command),
        (None, Proxy::None) => {}
    }
    let mut jumps = Vec::new();
    for jump in &hosts {
        let mut login = resolve(jump, inventory, ssh, depth + 1)?;
        // Later jump hosts are reached through the earlier ones, whatever their own sections say.
        let own_jumps = std::mem::take(&mut login.jumps);
        if jumps.is_empty() {
            jumps = own_jumps;
        }
        jumps.push(login);
    }

    let named = host.identity_file.iter().map(PathBuf::from);
    let key_files = named.chain(found.identity_files.into_iter().flatten()).collect();
    Ok(Login { user: found.user, address: found.host_name, port: found.port, jumps, key_files, proxy_command })
}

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
    fn a_login_needs_no_ssh_config() {
        let home = tempfile::tempdir().expect("a folder");
        let config = "Host vault\n  HostName 10.0.0.3\n  Port 2222\n  ProxyJump pi\n\
                      Host pi\n  HostName fd00::2\n  ProxyJump bob@gate.lan:443\n\
                      Host loop\n  ProxyJump loop\nHost *\n  User ann\n";
        std::fs::create_dir(home.path().join(".ssh")).expect("it is ours");
        std::fs::write(home.path().join(".ssh/config"), config).expect("it is ours");
        let inventory = Inventory { home: home.path().display().to_string(), ..Inventory::default() };
        let command = login(&host("vault"), &inventory).expect("it is configured").command();
        assert_eq!(command, "ssh -J 'bob@gate.lan:443,ann@[fd00::2]' -p 2222 ann@10.0.0.3");
        assert!(login(&host("loop"), &inventory).is_err());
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
