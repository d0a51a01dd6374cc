use std::convert::Infallible;
use std::time::Duration;

use super::*;

mod against_ssh;

fn local() -> LocalUser {
    LocalUser { home: PathBuf::from("/home/me"), user: "me".to_owned() }
}

fn parse_with(text: &str, files: &[(&str, &str)]) -> SshConfig {
    let mut config = SshConfig::default();
    let mut load = |pattern: &str, base: &Path| {
        assert_eq!(base, Path::new("/home/me/.ssh"));
        let named = files.iter().filter(|(name, _)| *name == pattern);
        Ok::<_, Infallible>(named.map(|(n, t)| (base.join(n), (*t).to_owned())).collect())
    };
    let Ok(()) = config.add(Path::new("config"), text, Path::new("/home/me/.ssh"), &mut load);
    config
}

/// Looks up a host. The command of a `Match exec` succeeds if it is "true".
fn find(config: &SshConfig, host: &str) -> Result<HostConfig, String> {
    config
        .lookup(&HostQuery::typed(host), &local(), &mut |command| Ok(command == "true"))
        .map_err(|error| error.to_string())
}

fn lookup(text: &str, host: &str) -> HostConfig {
    find(&parse_with(text, &[]), host).unwrap()
}

#[test]
fn names_of_hosts() {
    let text = "Host github.com\n  User git\nHost nas pi\n  User ann\nHost *.lan !x\nHost pi\nHost node1\n";
    let mut config = SshConfig::default();
    let none = &mut |_: &str, _: &Path| Ok::<_, ()>(Vec::new());
    config.add(Path::new("config"), text, Path::new("/"), none).expect("nothing is included");
    assert_eq!(config.names(), ["nas", "pi", "node1"]);
}

#[test]
fn sections() {
    let cases: &[(&str, &str, &str)] = &[
        ("User a", "x", "a"),
        ("Host x\nUser a", "x", "a"),
        ("Host x\nUser a", "y", "me"),
        ("Host X\nUser a", "x", "me"),
        ("Host *.lan !nas.lan\nUser a", "nas.lan", "me"),
        ("Host !x\nUser a", "y", "me"),
        ("Host *\nUser b\nHost x\nUser a", "x", "b"),
        ("Host x\nHostName real\nMatch host real\nUser a", "x", "a"),
        ("Host x\nHostName real\nMatch originalhost x\nUser a", "x", "a"),
        ("Match exec true\nUser a\nHost *\nUser b", "x", "a"),
        ("Match exec false\nUser a\nHost *\nUser b", "x", "b"),
        ("Match host x !localuser me\nUser a", "x", "me"),
        ("Tag far\nMatch tagged far,near\nUser a", "x", "a"),
        ("Host x\nHostName real\nMatch final\nPort 3\nHost real\nUser a", "x", "a"),
    ];
    for (text, host, expected) in cases {
        assert_eq!(lookup(text, host).user, *expected, "{text:?} for {host}");
    }
}

#[test]
fn conditions_that_cannot_matter_are_not_run() {
    let config =
        parse_with("Match host y exec one\nPort 3\nHost y\nInclude more", &[("more", "Match exec two\nPort 4")]);
    let mut run = |command: &str| Err(ConfigError::Condition(format!("{command} was run")));
    assert_eq!(config.lookup(&HostQuery::typed("x"), &local(), &mut run).unwrap().port, 22);
    let text = config.lookup(&HostQuery::typed("y"), &local(), &mut run).unwrap_err().to_string();
    assert_eq!(text, "config:1: one was run");
}

#[test]
fn ways() {
    let jump =
        |host: &str, user: Option<&str>, port| JumpSpec { host: host.to_owned(), user: user.map(str::to_owned), port };
    let way = |text: &str| lookup(text, "x").proxy;
    assert_eq!(way("ProxyJump none\nProxyJump a"), Proxy::None);
    assert_eq!(way("ProxyJump a,%r@b:2"), Proxy::Jump(vec![jump("a", None, None), jump("b", Some("me"), Some(2))]));
    assert_eq!(way("ProxyCommand nc %h %p\nProxyJump a"), Proxy::Command("nc %h %p".to_owned()));
    for (command, expected) in [
        ("ssh -W %h:%p gate", Some(jump("gate", None, None))),
        ("ssh -q -W %h:%p gate 2>/dev/null", Some(jump("gate", None, None))),
        ("/usr/bin/ssh -qW [%h]:%p -p 2222 ann@gate", Some(jump("gate", Some("ann"), Some(2222)))),
        ("exec ssh gate -l ann -W %h:%p", Some(jump("gate", Some("ann"), None))),
        ("ssh gate nc %h %p", None),
        ("ssh -F other -W %h:%p gate", None),
        ("ssh -W other:%p gate", None),
        ("ssh -W %h:%p $(gate)", None),
    ] {
        assert_eq!(jump::of_command(command), expected, "{command}");
    }
}

#[test]
fn includes() {
    let files = &[("more", "User fromfile\nHost y\nPort 7"), ("loop", "Include loop\nUser looped")];
    let lookup = |text: &str, host: &str| find(&parse_with(text, files), host);
    let inside = "Host x\nInclude more\nPort 5\nHost *\nUser other";
    assert_eq!(lookup(inside, "x").unwrap().user, "fromfile");
    assert_eq!(lookup(inside, "x").unwrap().port, 5, "after the file, the section goes on");
    assert_eq!(lookup(inside, "y").unwrap().user, "other", "the file holds for x only");
    assert_eq!(lookup(inside, "y").unwrap().port, 22, "so do its own sections");
    assert!(lookup("Include loop", "x").unwrap_err().contains("Too many recursive configuration includes"));
    let tree = parse_with("Include tree", &[("tree", "Include tree tree tree")]);
    assert!(tree.problems().iter().any(|problem| problem.ends_with("Include after 1000 files")));
}

#[test]
fn what_cannot_be_followed_names_its_line() {
    for (text, expected) in [
        ("Host x\n ProxyCommand a\n ProxyUseFdpass yes", "config:3: ProxyUseFdpass is not supported"),
        ("BindInterface wg0", "config:1: BindInterface is not supported"),
        ("CanonicalizeHostname yes", "config:1: CanonicalizeHostname can be followed only where"),
        ("IdentityFile ~/%Z", "config:1: ~/%Z: %Z stands for nothing here"),
        ("UserKnownHostsFile ~/a ${NOBODY_HAS_THIS}/b", "the variable NOBODY_HAS_THIS is not set"),
        ("\u{feff}Host x", "config: line 1: Bad configuration option: \u{feff}host"),
        ("Match localnetwork 10.0.0.0/8\nUser a", "config line 1: Unsupported Match attribute localnetwork"),
    ] {
        let said = find(&parse_with(text, &[]), "x").unwrap_err();
        assert!(said.contains(expected), "{text:?}: {said}");
    }
    let asks = lookup("KnownHostsCommand /bin/keys %H", "x");
    assert!(asks.known_hosts_command.unwrap().starts_with("config:1: KnownHostsCommand is not asked"));
}

#[test]
fn times() {
    for (text, seconds) in
        [("90", Some(90)), ("1m30s", Some(90)), ("2h", Some(7200)), ("1m5", Some(65)), ("x", None), ("5y", None)]
    {
        assert_eq!(words::time(text).map(|t| t.as_secs()), seconds, "{text}");
    }
    assert_eq!(words::time("99999999999999999999"), None);
    assert_eq!(
        lookup("ServerAliveInterval 4m\nServerAliveCountMax 0", "x").server_alive_interval,
        Some(Duration::from_secs(240))
    );
    assert_eq!(lookup("ServerAliveInterval 0", "x").server_alive_interval, None);
}

#[tokio::test]
async fn ssh_is_asked_only_where_reading_does_not_tell() {
    let dir = tempfile::tempdir().unwrap();
    let ssh = dir.path().join("ssh");
    std::fs::write(&ssh, "#!/bin/sh\n[ \"$1\" != -V ] || { echo OpenSSH_10 >&2; exit; }\necho user asked\n").unwrap();
    std::fs::set_permissions(&ssh, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let config = dir.path().join("config");
    let local = LocalUser { home: dir.path().to_owned(), user: "me".to_owned() };
    for (text, expected) in [
        ("", "me"),
        ("Host *\n SendEnv LANG LC_*\n KexAlgorithms curve25519-sha256\n Ciphers aes256-ctr", "me"),
        ("Include conf.d/*\nHost x\n User ann\n IdentityFile ~/.ssh/%h", "ann"),
        ("IgnoreUnknown UseKeychain\nUseKeychain yes\nUser ann", "ann"),
        ("Match final all\n User ann", "ann"),
        ("Match host y exec true\n User no", "me"),
        ("Match exec true\n User no", "asked"),
        ("Match localnetwork 10.0.0.0/8\n User no", "asked"),
        ("CanonicalizeHostname yes\nCanonicalDomains lan", "asked"),
        ("FutureKeyword yes", "asked"),
        ("User %u-admin", "asked"),
        ("Include ${HOME}/x", "asked"),
    ] {
        std::fs::write(&config, text).unwrap();
        let answers = ConfigResolver::of(ssh.to_str());
        let found = answers.get(&HostQuery::typed("x"), std::slice::from_ref(&config), &local).await.unwrap();
        assert_eq!(found.user, expected, "{text:?}");
    }
}
