use std::convert::Infallible;
use std::path::Path;

use super::*;
use crate::config::{LocalUser, SshConfig};
use crate::connect::LaterAddresses;

fn options() -> ConnectOptions {
    let mut options = ConnectOptions::bare(LocalUser { home: PathBuf::from("/home/me"), user: "me".to_owned() });
    options.global_known_hosts = vec![PathBuf::from("/etc/ssh/ssh_known_hosts")];
    options.agent = Some(PathBuf::from("/run/agent"));
    options
}

fn endpoint(name: &str, addresses: &[&str]) -> Endpoint {
    Endpoint {
        name: name.to_owned(),
        addresses: addresses.iter().map(|a| (*a).to_owned()).collect(),
        ..Endpoint::default()
    }
}

/// Returns the route to an address of the endpoint, with `text` as the ssh_config.
fn to(endpoint: &Endpoint, address: &str, text: &str) -> Route {
    tried(endpoint, address, text).unwrap()
}

fn tried(endpoint: &Endpoint, address: &str, text: &str) -> Result<Route, FailureReason> {
    let mut config = SshConfig::default();
    let Ok(()) = config.add::<Infallible>(Path::new("config"), text, Path::new(""), &mut |_, _| Ok(Vec::new()));
    let (query, options) = (host_query(endpoint, address), options());
    let found = config.lookup(&query, &options.local, &mut |_| Ok(false)).unwrap();
    route(endpoint, address, &query, &found, &options)
}

fn paths(paths: &[&str]) -> Vec<PathBuf> {
    paths.iter().map(PathBuf::from).collect()
}

fn jump(route: Route) -> Endpoint {
    match route.kind {
        RouteKind::Jump(jump) => *jump,
        other => panic!("{other:?}"),
    }
}

const DIRECT: RouteKind = RouteKind::Direct { family: AddressFamily::Any, from: None };

#[test]
fn defaults() {
    let route = to(&endpoint("nas", &["10.0.0.1"]), "10.0.0.1", "");
    assert_eq!(route.place(), "me@10.0.0.1:22");
    assert_eq!(route.names.groups, [["10.0.0.1"]]);
    assert_eq!(route.entry, "10.0.0.1");
    assert_eq!(
        route.known_hosts,
        paths(&["/home/me/.ssh/known_hosts", "/home/me/.ssh/known_hosts2", "/etc/ssh/ssh_known_hosts"])
    );
    assert!(route.login.files.is_empty());
    assert_eq!(route.login.defaults[0], Path::new("/home/me/.ssh/id_ed25519"));
    assert_eq!(route.login.agent.as_deref(), Some(Path::new("/run/agent")));
    assert_eq!((route.timeout.as_secs(), route.keepalive.map(|k| k.as_secs())), (10, Some(15)));
    assert_eq!(route.kind, DIRECT);
    assert_eq!(route.forwarded_agent, None);
}

#[test]
fn only_what_is_typed_counts() {
    let config = "Host nas\n Port 99\n User theirs\nHost 10.0.0.1\n User right";
    let route = to(&endpoint("nas", &["10.0.0.1"]), "10.0.0.1", config);
    assert_eq!(route.place(), "right@10.0.0.1:22", "the inventory's name is no name that ssh knows");
    assert_eq!(to(&endpoint("nas", &["nas"]), "nas", config).place(), "theirs@nas:99");
}

#[test]
fn a_machine_that_moved_keeps_its_settings() {
    let mut host = endpoint("inventory-name", &["10.0.0.9", "nas"]);
    host.later = LaterAddresses { first: "nas".to_owned(), addresses: vec!["10.0.0.9".to_owned()] };
    let config = "Host nas\n HostName 10.0.0.1\n User admin\n ProxyJump gate";
    assert_eq!(to(&host, "nas", config).place(), "admin@10.0.0.1:22");
    let moved = to(&host, "10.0.0.9", config);
    assert_eq!(moved.place(), "admin@10.0.0.9:22");
    assert_eq!(jump(moved).name, "gate");
}

#[test]
fn a_command_leads_to_a_new_address_where_it_can_be_told() {
    let mut host = endpoint("inventory-name", &["10.0.0.9", "nas"]);
    host.later = LaterAddresses { first: "nas".to_owned(), addresses: vec!["10.0.0.9".to_owned()] };
    let config = "Host nas\n HostName 10.0.0.1\n ProxyCommand nc %h %p";
    for (address, command) in [("nas", "nc 10.0.0.1 22"), ("10.0.0.9", "nc 10.0.0.9 22")] {
        assert_eq!(to(&host, address, config).kind, RouteKind::Command(command.to_owned()));
    }
    host.later.addresses.push("$(reboot)".to_owned());
    assert!(tried(&host, "$(reboot)", config).is_err(), "a shell would read it");
    let config = "Host nas\n HostName 10.0.0.1\n ProxyCommand nc 10.0.0.1 %p %%h";
    let error = tried(&host, "10.0.0.9", config).unwrap_err();
    assert!(!error.is_final(), "its other addresses are tried: {error}");
    assert!(error.to_string().contains("leads to 10.0.0.1, not to the new address 10.0.0.9"), "{error}");
    // By now, somebody has written the new address into ssh_config.
    let kind = to(&host, "10.0.0.9", &config.replace("10.0.0.1", "10.0.0.9")).kind;
    assert_eq!(kind, RouteKind::Command("nc 10.0.0.9 22 %h".to_owned()));
    host.jump = Some(Box::new(endpoint("gate", &["10.0.0.254"])));
    assert_eq!(jump(to(&host, "10.0.0.9", config)).name, "gate");
}

#[test]
fn the_inventory_wins_over_ssh_config() {
    let config = "Host 10.0.0.1\nUser theirs\nPort 99\nIdentityFile ~/.ssh/%r\nUserKnownHostsFile \
        ~/kh\nGlobalKnownHostsFile none\nConnectTimeout 3\nServerAliveInterval 240\nIdentityAgent none\nIdentitiesOnly \
        yes\nProxyJump bastion\nForwardAgent yes";
    let mut host = endpoint("nas", &["10.0.0.1"]);
    let theirs = to(&host, "10.0.0.1", config);
    assert_eq!(theirs.place(), "theirs@10.0.0.1:99");
    assert_eq!(theirs.login.files, paths(&["/home/me/.ssh/theirs"]));
    assert_eq!(theirs.known_hosts, paths(&["/home/me/kh"]));
    assert_eq!((theirs.timeout.as_secs(), theirs.keepalive.map(|k| k.as_secs())), (3, Some(240)));
    assert_eq!((&theirs.login.agent, theirs.login.identities_only), (&None, true));
    assert_eq!(theirs.forwarded_agent.as_deref(), Some(Path::new("/run/agent")));
    assert_eq!(jump(theirs).name, "bastion");

    host.user = Some("mine".to_owned());
    host.port = Some(2222);
    host.identity_file = Some(PathBuf::from("~/mine 100%"));
    host.known_hosts = Some(PathBuf::from("/inventory/kh"));
    host.jump = Some(Box::new(endpoint("gate", &["10.0.0.254"])));
    let mine = to(&host, "10.0.0.1", config);
    assert_eq!(mine.place(), "mine@10.0.0.1:2222");
    assert_eq!(mine.login.files, paths(&["/home/me/mine 100%", "/home/me/.ssh/mine"]));
    assert_eq!(mine.known_hosts, paths(&["/inventory/kh", "/home/me/kh"]));
    assert_eq!(jump(mine).name, "gate");
}

#[test]
fn names_for_host_keys() {
    let mut host = endpoint("nas", &["alias", "10.0.0.9"]);
    host.port = Some(2222);
    let found = to(&host, "alias", "Host alias\nHostName real.lan");
    assert_eq!(found.names.groups, [["[real.lan]:2222"]], "what ssh looks up can say that a key has changed");
    assert_eq!(found.names.also, ["[nas]:2222", "nas", "real.lan", "[alias]:2222", "[alias]:2222", "[10.0.0.9]:2222"]);

    let found = to(&host, "alias", "HostName 127.0.0.1\nHostKeyAlias nas-key");
    assert_eq!(found.names.groups, [["nas-key"]]);
    assert_eq!(found.names.also, ["[nas]:2222", "nas"], "the end of a tunnel is no name");
    assert_eq!(found.entry, "nas-key");
}

#[test]
fn addresses_of_version_six() {
    let mut host = endpoint("nas", &["[fe80::1]"]);
    host.port = Some(2222);
    let found = to(&host, "[fe80::1]", "");
    assert_eq!((found.host.as_str(), found.entry.as_str()), ("fe80::1", "[fe80::1]:2222"));
    assert_eq!(found.place(), "me@[fe80::1]:2222");
}

#[test]
fn ways() {
    let host = endpoint("nas", &["10.0.0.1"]);
    let chain = jump(to(&host, "10.0.0.1", "ProxyJump u@outer:2200,inner"));
    assert_eq!(chain.name, "inner");
    let outer = chain.jump.unwrap();
    assert_eq!((outer.name.as_str(), outer.user.as_deref(), outer.port), ("outer", Some("u"), Some(2200)));
    assert_eq!(to(&host, "10.0.0.1", "ProxyJump none").kind, DIRECT);
    assert_eq!(to(&host, "10.0.0.1", "ProxyCommand nc %h %p").kind, RouteKind::Command("nc 10.0.0.1 22".to_owned()));
    assert_eq!(jump(to(&host, "10.0.0.1", "ProxyCommand ssh -W %h:%p gate")).name, "gate");
}
