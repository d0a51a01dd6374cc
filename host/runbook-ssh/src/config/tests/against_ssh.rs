//! Compares our parser with the installed ssh, on generated files.

use std::path::Path;

use super::super::ConfigResolver;
use super::super::{ConfigError, HostConfig, HostQuery, LocalUser};
use crate::seeded_rng::SeededRng;

/// The number of generated configurations. Each is looked up for two hosts.
const FILES: u64 = 300;

const PATTERNS: &[&str] =
    &["nas", "n*", "?as", "*.lan", "!nas", "!*.lan", "10.0.0.?", "*", "NAS", "nas.lan", "db", "gate", "\"nas\"", "d?"];
const LISTS: &[&str] =
    &["nas", "nas,db", "*.lan", "!nas,*", "10.0.0.*,nas.lan", "N*", "root,ann", "ann", "!ann,*", "*"];
const CONDITIONS: &[&str] = &[
    "exec true",
    "exec false",
    "exec \"test %h = nas\"",
    "exec \"test %n-%p-%r = nas-22-root\"",
    "!exec true",
    "final",
    "canonical",
    "!final",
];
const SETTINGS: &[&str] = &[
    "HostName nas.lan",
    "HostName %h.lan",
    "HostName 10.0.0.7",
    "HostName DB.Lan",
    "User ann",
    "User \"a b\"",
    "User 'root'",
    "Port 2222",
    "Port 22",
    "IdentityFile ~/.ssh/a",
    "IdentityFile '~/my key'",
    "IdentityFile \"%d/.ssh/%r@%h\"",
    "IdentityFile ~/my\\ key",
    "IdentityFile none",
    "IdentityFile /keys/%%/%n-%p-%u-%i # the usual one",
    "CertificateFile ~/.ssh/a-cert.pub",
    "IdentitiesOnly yes",
    "IdentitiesOnly no",
    "IdentityAgent none",
    "IdentityAgent ~/agent/%r",
    "IdentityAgent SSH_AUTH_SOCK",
    "IdentityAgent $OTHER_AGENT",
    "ProxyJump gate2",
    "ProxyJump %r@gate2:33,ann@gate3",
    "ProxyJump none",
    "ProxyCommand nc -x \"10.0.0.1\" %h %p # no comment",
    "ProxyCommand ssh -W %h:%p gate2",
    "ProxyCommand none",
    "UserKnownHostsFile ~/.ssh/known/%k",
    "UserKnownHostsFile /dev/null",
    "UserKnownHostsFile ~/.ssh/a \"~/.ssh/b c\"",
    "UserKnownHostsFile none",
    "GlobalKnownHostsFile /dev/null /etc/b",
    "HostKeyAlias Nas-Key",
    "ConnectTimeout 1m5",
    "ConnectTimeout none",
    "ServerAliveInterval 240",
    "ServerAliveInterval 0",
    "ServerAliveCountMax 7",
    "SetEnv A=b \"C=d e\"",
    "SetEnv X=y",
    "AddressFamily inet",
    "BindAddress 10.0.0.9",
    "ForwardAgent yes",
    "PasswordAuthentication no",
    "PubkeyAuthentication no",
    "StrictHostKeyChecking no",
    "SendEnv LANG LC_*",
    "LogLevel ERROR",
    "ControlMaster auto",
    "IgnoreUnknown UseKeychain,Add*",
    "Include conf.d/*.conf",
    "Include ~/.ssh/[a-m]*/x ~/.ssh/nothing",
    "Include /nonexistent/*",
];
const MISTAKES: &[&str] = &[
    "Hots nas",
    "Port abc",
    "Port 70000",
    "User \"a",
    "User a b",
    "HostName",
    "IdentitiesOnly perhaps",
    "ConnectTimeout soon",
    "ServerAliveCountMax 1m",
    "ProxyJump a:b",
    "UserKnownHostsFile none /a",
    "AddressFamily inet5",
    "Match all host nas",
    "Match colour blue",
    "Host",
    "UseKeychain yes",
    "\u{feff}Host nas",
];

fn line(rng: &mut SeededRng, included: bool) -> String {
    let text = match rng.below(10) {
        0 | 1 => {
            let patterns: Vec<_> = (0..=rng.below(3)).map(|_| rng.one(PATTERNS)).collect();
            format!("Host {}", patterns.join(" "))
        }
        2 => {
            let mut parts = Vec::new();
            for _ in 0..=rng.below(3) {
                let (not, what) =
                    (rng.one(&["", "", "", "!"]), rng.one(&["host", "originalhost", "user", "localuser"]));
                parts.push(match rng.chance(3) {
                    true => rng.one(CONDITIONS).to_owned(),
                    false => format!("{not}{what} {}", rng.one(LISTS)),
                });
            }
            if rng.chance(6) { "Match all".to_owned() } else { format!("Match {}", parts.join(" ")) }
        }
        _ if rng.chance(80) => rng.one(MISTAKES).to_owned(),
        // An included file gets no `Include`, because it would include itself.
        _ => match rng.one(SETTINGS) {
            include if included && include.starts_with("Include") => "# nothing".to_owned(),
            setting => setting.to_owned(),
        },
    };
    // Vary the case and spacing, as people do.
    let (keyword, rest) = text.split_once(' ').unwrap_or((&text, ""));
    let keyword = if rng.chance(4) { keyword.to_lowercase() } else { keyword.to_owned() };
    let between = if rest.is_empty() { "" } else { rng.one(&[" ", " ", " ", "  ", "\t", "=", " = "]) };
    format!("{}{keyword}{between}{rest}{}", rng.one(&["", "  ", "\t"]), rng.one(&["", "", "", " ", "\r"]))
}

fn file(rng: &mut SeededRng, included: bool) -> String {
    let lines: Vec<String> = (0..=2 + rng.below(12)).map(|_| line(rng, included)).collect();
    lines.join("\n")
}

/// Converts an error to its text, without the prefix that only errors from ssh have.
fn comparable(found: Result<std::sync::Arc<HostConfig>, ConfigError>) -> Result<HostConfig, String> {
    match found {
        Ok(found) => Ok((*found).clone()),
        Err(error) => Err(error.to_string().trim_start_matches("ssh refuses its configuration: ").to_owned()),
    }
}

/// True if both messages name the same first line, or if neither names one.
fn same_place(ours: &str, theirs: &str) -> bool {
    let place = |text: &str| {
        let after = text.split("line ").nth(1)?;
        after.split(|c: char| !c.is_ascii_digit()).next().map(str::to_owned)
    };
    place(ours) == place(theirs)
}

#[tokio::test]
async fn generated_files_mean_the_same() {
    let (mut refused, mut followed) = (0, 0);
    for seed in 0..FILES {
        let mut rng = SeededRng(seed);
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/"))).unwrap();
            std::fs::write(&path, text).unwrap();
            path
        };
        let system = write("etc/ssh_config", &file(&mut rng, true));
        for name in ["conf.d/1.conf", "conf.d/2.conf", "conf.d/.3.conf", "lan/x", "work/x"] {
            write(&format!(".ssh/{name}"), &file(&mut rng, true));
        }
        let config = write(".ssh/config", &file(&mut rng, false));
        let local = LocalUser { home: dir.path().to_owned(), user: "root".to_owned() };
        // A `Match exec` forces the resolver to ask ssh. This one always matches, and sets nothing.
        let files = [config.clone(), system, write("etc/asks", "Match exec true\n")];
        let asked = ConfigResolver::of(Some("ssh"));
        for _ in 0..2 {
            let query = HostQuery {
                typed: rng.one(&["nas", "db", "NAS", "nas.lan", "10.0.0.7", "gate"]).to_owned(),
                user: rng.chance(3).then(|| "ann".to_owned()),
                port: rng.chance(4).then_some(2200),
            };
            let theirs = comparable(asked.get(&query, &files, &local).await);
            let ours = comparable(ConfigResolver::of(None).get(&query, &files, &local).await);
            let same = match (&ours, &theirs) {
                (Ok(ours), Ok(theirs)) => ours == theirs,
                (Err(ours), Err(theirs)) => same_place(ours, theirs),
                _ => false,
            };
            let text = std::fs::read_to_string(&config).unwrap();
            assert!(
                same,
                "seed {seed}, {query:?}\nours: {ours:#?}\nssh: {theirs:#?}\n{}\n{text}",
                dir.keep().display()
            );
            if ours.is_ok() { followed += 1 } else { refused += 1 }
        }
    }
    assert!(followed > 200 && refused > 50, "{followed} were followed and {refused} refused: the files say too little");
}
