//! `runbook init`: an inventory and a runbook from what a person has.

use runbook_tests::TestEnv;

const SSH: &str = "Host github.com\n  User git\n\nHost nas\n  HostName 192.0.2.5\n\nHost pi-4\n  HostName 192.0.2.6\n\nHost *\n  ConnectTimeout 1\n";

const KUBECONFIG: &str = "apiVersion: v1\nkind: Config\nclusters: [{name: c, cluster: {server: \"https://127.0.0.1:1\"}}]\n\
                          contexts: [{name: home, context: {cluster: c, user: u}}, {name: work, context: {cluster: c, user: u}}]\nusers: [{name: u, user: {}}]\n";

#[test]
fn a_person_picks_what_is_taken() {
    let env = TestEnv::new();
    std::fs::create_dir_all(env.home().join(".ssh")).expect("a home of our own");
    std::fs::create_dir_all(env.home().join(".kube")).expect("a home of our own");
    std::fs::write(env.home().join(".ssh/config"), SSH).expect("a home of our own");
    std::fs::write(env.home().join(".kube/config"), KUBECONFIG).expect("a home of our own");
    let answers =
        [("or none [nas pi-4]: ", "none"), ("with blanks between them: ", ""), ("or none [home work]: ", "home")];
    let _ = env.at_a_terminal(&["init"], &answers);
    let written = |name: &str| std::fs::read_to_string(env.work().join(name)).expect("it was written");
    let hosts = written("hosts.toml");
    assert!(hosts.contains("[hosts.here]") && !hosts.contains("nas"), "{hosts}");
    assert!(hosts.contains("context = \"home\"") && !hosts.contains("work"), "{hosts}");
    env.run(&["validate", "home.toml"]).ok();
}

#[test]
fn without_anything_this_computer_is_looked_at() {
    let env = TestEnv::new();
    env.run(&["init", "--yes"]).ok().stdout_has("wrote home.toml").stdout_has(" 0 would change,");
    env.run(&["exec", "home.toml"]).ok().stdout_has(" 0 changed,");
}
