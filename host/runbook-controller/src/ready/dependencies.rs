//! Warns if a recovery depends on a machine that it is meant to replace: for its backup, its keys or its DNS server.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use runbook_language::plan::{Host, InputFrom, InputType, Step};
use runbook_language::prepare;

use super::{Readiness, ReadyCheck};
use crate::backup_place::Place;
use crate::reader::TargetReader;
use crate::session::Session;
use crate::steps::walk;
use crate::survey::Survey;
use crate::{inputs, ssh_config, transport};

/// The time limit for resolving a name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The address of systemd-resolved, which only passes questions on.
const STUB_RESOLVER: &str = "127.0.0.53";

/// Prints the source of the file system that has the folder `$1`, or else its nearest parent.
const SOURCE_OF: &str =
    "p=$1; while [ ! -e \"$p\" ]; do p=$(dirname \"$p\"); done; df -P \"$p\" | awk 'NR == 2 { print $1 }'";

/// A machine that the recovery must do without.
struct Protected<'a> {
    host: &'a Host,
    /// Its names and addresses, in lower case.
    names: BTreeSet<String>,
    /// Its DNS servers, if it answered.
    dns: Vec<String>,
    is_this_computer: bool,
}

impl<'a> Protected<'a> {
    async fn of(host: &'a Host, session: &Session, survey: Option<Survey>) -> Self {
        let login = ssh_config::login(host, &session.inventory).ok();
        let mut names: BTreeSet<String> = host.addresses.iter().chain([&host.name]).cloned().collect();
        let resolved = match &login {
            Some(login) => addresses_of(&login.address).await,
            None => Vec::new(),
        };
        // Another port, or a jump host, may lead from a local address to another machine.
        let is_direct = login.as_ref().is_some_and(|login| login.port == 22 && login.jumps.is_empty());
        let is_own = |address: &String| address.parse::<IpAddr>().is_ok_and(|it| UdpSocket::bind((it, 0)).is_ok());
        let is_this_computer = transport::is_local(host) || is_direct && resolved.iter().any(is_own);

        let survey = survey.unwrap_or_default();
        names.extend(resolved.into_iter().chain(survey.all("address").map(str::to_owned)));
        let (names, dns) =
            (names.iter().map(|name| name.to_lowercase()).collect(), survey.all("dns").map(str::to_owned));
        Self { host, names, dns: dns.collect(), is_this_computer }
    }

    async fn is(&self, name: &str) -> bool {
        self.names.contains(&name.to_lowercase()) || addresses_of(name).await.iter().any(|it| self.names.contains(it))
    }

    /// True if a list has DNS servers, and all of them are this machine. `is_own` is true for the machine's own list.
    fn is_only_dns(&self, servers: &[String], is_own: bool) -> bool {
        let mut servers = servers.iter().filter(|server| *server != STUB_RESOLVER).peekable();
        let is_loopback = |server: &str| server.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        servers.peek().is_some() && servers.all(|it| if is_loopback(it) { is_own } else { self.names.contains(it) })
    }

    fn warning(&self, what: &str, found: &str, advice: &str) -> ReadyCheck {
        let found = format!("{found} {}, which this runbook must do without", self.host.name);
        ReadyCheck::bad(Readiness::Doubtful, what, found, advice)
    }
}

async fn addresses_of(name: &str) -> Vec<String> {
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await;
    found.into_iter().flatten().flatten().map(|address| address.ip().to_string()).collect()
}

/// Returns the server of a network file system from its source, such as `nas:/srv` or `//nas/share`.
fn file_server(source: &str) -> Option<&str> {
    let server = source.strip_prefix("//").and_then(|rest| rest.split_once('/')).or_else(|| source.split_once(':'))?.0;
    server.rsplit('@').next()
}

/// Returns the server of the file system that a file of this computer is on, given the text of `/proc/mounts`.
fn server_of_file<'m>(path: &str, mounts: &'m str) -> Option<&'m str> {
    let mounts = mounts.lines().filter_map(|line| line.split(' ').next().zip(line.split(' ').nth(1)));
    let above = mounts.filter(|(_, place)| std::path::Path::new(path).starts_with(place));
    file_server(above.max_by_key(|(_, place)| place.len())?.0)
}

/// Returns a warning for each thing that lives on a protected machine. `is_up` tells whether a host lets us in.
pub(super) async fn check(session: &Session, reader: &TargetReader, is_up: &dyn Fn(&str) -> bool) -> Vec<ReadyCheck> {
    let (mut names, mut backups, scope) = (BTreeSet::new(), BTreeSet::new(), session.scope());
    walk(&session.runbook, &mut |step: &Step| {
        let Some(action) = session.catalog.action_of(&step.uses) else { return };
        let hosts_of = |role: &str| step.role(role).map(|on| on.candidates().to_vec()).unwrap_or_default();
        names.extend(action.protects.as_deref().map(hosts_of).unwrap_or_default());
        if let Some(at) = &action.backup_at {
            let place = step.with[&at.input].as_str().and_then(|place| inputs::render(place, &scope));
            backups.extend(place.map(|place| (place, hosts_of(&at.role))));
        }
    });

    let mut checks = Vec::new();
    for host in names.iter().filter_map(|name| session.inventory.hosts.get(name)) {
        let survey = if is_up(&host.name) { Survey::of(reader, &host.name).await.ok() } else { None };
        let machine = Protected::of(host, session, survey).await;
        for (place, holders) in &backups {
            if has_backup(&machine, place, holders, reader, is_up).await {
                checks.push(machine.warning("backup location", "it is on", "keep a copy on another machine"));
                break;
            }
        }
        checks.extend(check_keys(&machine, session).await);
        checks.extend(check_dns(&machine));
    }
    checks
}

/// True if a backup is on the machine. `holders` are the hosts on which its place is a path.
async fn has_backup(
    machine: &Protected<'_>,
    place: &str,
    holders: &[String],
    reader: &TargetReader,
    is_up: &dyn Fn(&str) -> bool,
) -> bool {
    let name = &machine.host.name;
    match Place::parse(place) {
        Some(Place::Folder(path)) if holders.contains(name) => {
            let output = if is_up(name) { reader.script(name, &[SOURCE_OF, &path], false).await.ok() } else { None };
            output.is_none_or(|output| file_server(output.stdout.lossy().trim()).is_none())
        }
        Some(Place::Sftp(folder)) => machine.is(&folder.host).await,
        Some(Place::Server(server)) => machine.is(&server).await,
        Some(Place::Folder(_)) | None => false,
    }
}

async fn check_keys(machine: &Protected<'_>, session: &Session) -> Vec<ReadyCheck> {
    let advice = "keep a copy elsewhere: `runbook bundle --secrets` puts it on a stick";
    if machine.is_this_computer {
        return vec![machine.warning("keys", "the runbook and its keys are on", advice)];
    }
    let (inventory, mut checks) = (&session.inventory, Vec::new());
    let mounts = runbook_files::read_to_string("/proc/mounts").unwrap_or_default();
    let server_of = |file: &str| server_of_file(&prepare::absolute(file, &inventory.folder, &inventory.home), &mounts);

    let mut files: Vec<(String, String)> = Vec::new();
    for input in session.runbook.inputs.iter().filter(|input| input.kind == InputType::Secret) {
        let what = format!("source of {}", input.name);
        match &input.from {
            Some(InputFrom::File(file) | InputFrom::FileKey { file, .. }) => files.push((what, file.clone())),
            Some(InputFrom::Sops { file, .. }) => {
                let identity = crate::inputs::sops::identity_file(&inventory.home);
                files.extend([file.clone()].into_iter().chain(identity).map(|file| (what.clone(), file)));
            }
            Some(InputFrom::Age { file, identity }) => {
                files.extend([file].into_iter().chain(identity).map(|file| (what.clone(), file.clone())));
            }
            Some(InputFrom::Command(argv)) => {
                let mut words = argv.iter().flat_map(|word| word.split([' ', '@', '=']).map(host_in));
                if words.any(|word| machine.names.contains(&word.to_lowercase())) {
                    checks.push(machine.warning(&what, "its command asks", advice));
                }
            }
            Some(InputFrom::Env(_) | InputFrom::Prompt(_)) | None => {}
        }
    }
    let logins = inventory.hosts.values().filter_map(|host| ssh_config::login(host, inventory).ok());
    let keys: BTreeSet<_> = logins.flat_map(|login| login.key_files).collect();
    files.extend(keys.iter().map(|key| ("SSH key".to_owned(), key.to_string_lossy().into_owned())));
    for (what, file) in files {
        if let Some(server) = server_of(&file)
            && machine.is(server).await
        {
            checks.push(machine.warning(&what, &format!("{file} is on"), advice));
        }
    }
    checks
}

/// Returns the host that a word of a command may name: that of a URL or of `HOST:PATH`, or else the word itself.
fn host_in(word: &str) -> &str {
    let rest = word.split_once("://").map_or(word, |(_, rest)| rest);
    let end = if rest.len() < word.len() { rest.find([':', '/']) } else { rest.find(':') };
    &rest[..end.unwrap_or(rest.len())]
}

fn check_dns(machine: &Protected<'_>) -> Option<ReadyCheck> {
    let read = |file: &str| runbook_files::read_to_string(file).unwrap_or_default();
    let text = read("/etc/resolv.conf") + "\n" + &read("/run/systemd/resolve/resolv.conf");
    let here = text.lines().filter_map(|line| line.strip_prefix("nameserver")).map(|server| server.trim().to_owned());
    let found = if machine.is_only_dns(&here.collect::<Vec<_>>(), machine.is_this_computer) {
        "the only one of this computer is"
    } else if machine.is_only_dns(&machine.dns, true) {
        "the only one that the machine knows is"
    } else {
        return None;
    };
    Some(machine.warning("DNS server", found, "add a second one, or names and images can't be found on the day"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_on_a_share_lives_on_its_server() {
        let mounts = "/dev/sda1 / ext4 rw\nnas:/home /home nfs4 rw\n//pi/keys /home/ann/keys cifs rw\n\
                      tmpfs /home/ann/tmp tmpfs rw\nann@vault:/srv /mnt fuse.sshfs rw\n";
        let paths = ["/etc/key", "/home/ann/key", "/home/ann/keys/a", "/home/ann/tmp/a", "/mnt/a", "/mnt2/a"];
        let servers = [None, Some("nas"), Some("pi"), None, Some("vault"), None];
        assert_eq!(paths.map(|path| server_of_file(path, mounts)), servers);
    }

    #[test]
    fn a_command_names_hosts_but_an_entry_of_a_password_store_does_not() {
        let words = ["nas", "nas:/keys/a", "https://nas:8200/v1", "nas/restic"];
        assert_eq!(words.map(host_in), ["nas", "nas", "nas", "nas/restic"]);
    }

    #[test]
    fn a_second_dns_server_is_enough() {
        let host = Host::default();
        let names = ["10.0.0.5".to_owned()].into();
        let machine = Protected { host: &host, names, dns: Vec::new(), is_this_computer: false };
        let is_only =
            |list: &str, is_own| machine.is_only_dns(&Vec::from_iter(list.split(' ').map(Into::into)), is_own);
        assert!(is_only("127.0.0.53 10.0.0.5", false) && is_only("127.0.0.1", true));
        assert!(!is_only("10.0.0.5 10.0.0.1", false) && !is_only("127.0.0.53", true) && !is_only("127.0.0.1", false));
    }
}
