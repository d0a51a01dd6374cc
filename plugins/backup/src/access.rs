//! `access`: opens a repository on a host. If an SFTP server doesn't know that host yet, the user's login introduces it.

use std::collections::BTreeSet;

use runbook_backup_core::Trouble;
use runbook_backup_core::check::Check;
use runbook_sdk::prelude::*;

use crate::store::{ACCESS, Login, Store};

const LOOK: &str = include_str!("../scripts/access-look.sh");
const CHANGE: &str = include_str!("../scripts/access.sh");

const CONFIG: &str = "/root/.ssh/config";
const KNOWN_HOSTS: &str = "/root/.ssh/runbook-restore.known_hosts";

/// The inputs of `access`.
#[derive(Input)]
pub(crate) struct AccessInput {
    #[input(flatten)]
    login: Login,
    /// Set by `runbook ready`, which gets the output `checks`.
    #[input(default = false)]
    describe: bool,
}

/// The outputs of `access`.
#[derive(Output)]
pub(crate) struct Opened {
    /// The names of the backups that runbook has made in the repository.
    names: Vec<String>,
    /// Says so if the repository doesn't open today, or has no backup.
    checks: Vec<Check>,
}

/// The server of an SFTP repository, as its address names it.
#[derive(Debug, PartialEq)]
struct Server<'a> {
    user: Option<&'a str>,
    host: &'a str,
    port: Option<&'a str>,
}

pub(crate) fn converge(AccessInput { login, describe }: AccessInput) -> Result<Opened> {
    let machine = Machine::target("host")?;
    let store = Store { machine: &machine, login: &login };
    if describe && let Some(trouble) = store.trouble_today()? {
        let advice =
            "nothing can be saved or checked there. If the host is new, the recovery sets up restic and its login";
        return Ok(Opened { names: Vec::new(), checks: vec![Check::missing("backup", &trouble, advice)] });
    }
    let snapshots = match (store.trouble()?, login.repository.as_plain().and_then(Server::parse)) {
        (None, _) => store.list()?,
        (Some((trouble, said)), Some(server)) if lacks_login(trouble, &said) => {
            introduce(&machine, &Machine::target("via")?, &server)?;
            store.snapshots()?
        }
        (Some(trouble), _) => return Err(store.error(&trouble)),
    };
    let names: BTreeSet<String> = snapshots.0.into_iter().map(|snapshot| snapshot.host).collect();
    let is_empty = (describe && names.is_empty())
        .then(|| Check::missing("backup", "the repository has none", "make the first one"));
    Ok(Opened { names: names.into_iter().collect(), checks: Vec::from_iter(is_empty) })
}

/// True if the user's settings may help. The server's name may be an alias.
fn lacks_login(trouble: Trouble, said: &str) -> bool {
    let is_down = ["connect to host", "Connection timed out"].iter().any(|words| said.contains(words));
    trouble == Trouble::Login || trouble == Trouble::NoSession && !is_down
}

fn introduce(machine: &Machine, via: &Machine, server: &Server<'_>) -> Result<()> {
    let (name, host) = (machine.name(), server.host);
    let look = |verb: &str| via.cmd(["sh", "-c", LOOK, verb]).reads(["elsewhere"]);
    let settings = look("settings").args(server.options()).arg(host).observe()?.ok()?.lines();
    let setting = |key: &str| settings.iter().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
    let plain = |key: &str| setting(key).filter(|it| is_plain(it)).context(format!("ssh names no {key} for {host}"));
    let (address, user, port) = (plain("hostname")?, plain("user")?, plain("port")?);

    let known_as = if port == "22" { address.to_owned() } else { format!("[{address}]:{port}") };
    let files =
        ["userknownhostsfile", "globalknownhostsfile"].into_iter().filter_map(setting).flat_map(str::split_whitespace);
    let known =
        look("host-keys").arg(setting("hostkeyalias").unwrap_or(&known_as)).args(files).observe()?.ok()?.lines();
    let keys = known.iter().filter(|line| !line.starts_with(['#', '@'])).filter_map(|line| line.split_once(' '));
    let keys: Vec<String> = keys.map(|(_, key)| format!("runbook-{host} {key}\n")).collect();
    ensure!(
        !keys.is_empty(),
        "{name} can't log in to {host} yet, and {} doesn't know its host key either. Run `sftp -P {port} {user}@{host}` \
         there once, check the fingerprint, and resume",
        via.name()
    );

    let public_key = || machine.cmd(["sh", "-c", LOOK, "public-key"]).privileged().reads([ACCESS]);
    let make_key = machine.cmd(["sh", "-c", CHANGE, "make-key", &name]).privileged();
    make_key
        .change("make an SSH key for the repository")
        .done_when(public_key())
        .harmless()
        .alters([ACCESS, "path:/root/.ssh"])
        .run()?;
    let section = format!(
        "Match originalhost {host} user {}\n  HostName {address}\n  User {user}\n  Port {port}\n  IdentityFile \
         /root/.ssh/runbook-backup\n  HostKeyAlias runbook-{host}\n  UserKnownHostsFile {KNOWN_HOSTS}\n  \
         ServerAliveInterval 60\nHost *\n",
        server.user.unwrap_or("root")
    );
    for (path, text) in [(KNOWN_HOSTS, keys.concat()), (CONFIG, section)] {
        let old = machine.files().read_text_if_found(path)?.unwrap_or_default();
        // ssh takes the first value that it finds for a setting.
        if !old.contains(&text) {
            machine.files().file(path).text(text + &old).mode(0o600).ensure()?;
        }
    }

    let public = public_key().observe()?.ok()?.text();
    let key = public.strip_prefix("ssh-ed25519 ").and_then(|rest| rest.split(' ').next());
    let key = key.filter(|key| key.chars().all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c)));
    let key = key.context(format!("/root/.ssh/runbook-backup.pub on {name} is no Ed25519 key"))?;
    let line = format!("restrict,command=\"internal-sftp\" ssh-ed25519 {key} runbook-backup@{name}");
    let target = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let authorize = via.cmd(["sh", "-c", CHANGE, "authorize", &line]).args(server.options()).arg(target);
    let change = authorize.timeout(Period::minutes(2)).change(format!("let {name} use SFTP as {user}@{host}"));
    if let Some(output) = change.harmless().alters([ACCESS]).run_unjudged()?.output()? {
        ensure!(
            output.success(),
            "{} can't let {name} in as {user}@{host}: {}\nAdd this line to that user's ~/.ssh/authorized_keys, and resume:\n{line}",
            via.name(),
            output.stderr_text()
        );
    }
    Ok(())
}

/// True if a word can go into ssh's arguments and configuration as it is.
fn is_plain(word: &str) -> bool {
    !word.is_empty() && !word.starts_with('-') && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:@".contains(c))
}

impl<'a> Server<'a> {
    fn parse(repository: &'a str) -> Option<Self> {
        let rest = repository.strip_prefix("sftp:")?;
        let login = match rest.strip_prefix("//") {
            Some(url) => url.split('/').next()?,
            None => rest.split_once(':')?.0,
        };
        let (user, place) = login.rsplit_once('@').map_or((None, login), |(user, place)| (Some(user), place));
        let with_port = place.rsplit_once(':').filter(|_| !place.ends_with(']'));
        let (host, port) = with_port.map_or((place, None), |(host, port)| (host, Some(port)));
        let host = host.trim_matches(['[', ']']);
        [user, Some(host), port].into_iter().flatten().all(is_plain).then_some(Self { user, host, port })
    }

    fn options(&self) -> impl Iterator<Item = String> {
        [("User", self.user), ("Port", self.port)].into_iter().filter_map(|(key, it)| Some(format!("-o{key}={}", it?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_is_read_from_each_form_of_address() {
        for (address, user, host, port) in [
            ("sftp:backup@nas:/srv/restic", Some("backup"), "nas", None),
            ("sftp:nas:restic", None, "nas", None),
            ("sftp://ann@home@nas:23//srv/a:b", Some("ann@home"), "nas", Some("23")),
            ("sftp://[::1]/restic", None, "::1", None),
            ("sftp://ann@[::1]:2222/restic", Some("ann"), "::1", Some("2222")),
        ] {
            assert_eq!(Server::parse(address), Some(Server { user, host, port }));
        }
        for other in ["/srv/restic", "rest:http://nas/", "sftp:-oX:/r", "sftp:a b:/r", "sftp::/r"] {
            assert_eq!(Server::parse(other), None, "{other}");
        }
    }
}
