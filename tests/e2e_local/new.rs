//! `runbook new`: each recovery that comes with the program, as a file that is valid where it is written.

use runbook_tests::TestEnv;

#[test]
fn recoveries_are_copied_beside_their_inventory_with_a_paragraph_of_the_manual() {
    let env = TestEnv::new();
    let listed = env.run(&["new"]).ok().stdout;
    let names: Vec<&str> = listed.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert!(names.contains(&"microk8s-recover"), "{listed}");
    for name in &names {
        // Each has its own machines.
        let _ = std::fs::remove_file(env.work().join("hosts.toml"));
        let out = env.run(&["new", "--from", name]).ok().stdout_has("next: runbook plan");
        let tested = out.stdout.lines().find_map(|line| line.strip_prefix("tested against: ")).unwrap_or_default();
        let is_plain_text = tested.ends_with('.') && !tested.contains("](") && tested.len() < 500;
        assert!(is_plain_text, "{name}'s page needs a short paragraph without links below \"Tested against\": {out}");
        if ["microk8s-recover", "rolling-upgrade", "quickstart"].contains(name) {
            env.run(&["validate", &format!("{name}.toml")]).ok();
        }
    }
    // Machines that are written down already may lack the label.
    std::fs::remove_file(env.work().join("compose-host.toml")).expect("it was written");
    env.write("hosts.toml", "[hosts.nas]\naddress = \"192.168.1.5\"\n");
    env.run(&["new", "--from", "compose-host"]).ok().stdout_has("give the machines for it the label \"docker\"");
    // What somebody has changed since stays.
    env.run(&["new", "--from", "quickstart"]).code(2).stderr_has("is there already");
    env.run(&["new", "--from", "microk8s"]).code(2).stderr_has("microk8s-recover");
}

#[test]
fn answers_and_hosts_are_shared_between_recoveries() {
    let env = TestEnv::new();
    let written = |name: &str| std::fs::read_to_string(env.work().join(name)).expect("it was written");
    env.write("hosts.toml", "# Mine.\n[hosts.nas]\naddress = \"192.0.2.5\"\n\n[hosts.pi]\naddress = \"192.0.2.6\"\n");
    let answers = [("/srv/restic]: ", "/mnt/usb"), ("[]: ", ""), ("between them: ", "nas")];
    env.at_a_terminal(&["new", "--from", "compose-save"], &answers).ok().stdout_has("added the label");
    assert!(written("hosts.toml").starts_with("# Mine.\n[hosts.nas]\nlabels = [\"docker\"]\naddress"));
    env.run(&["new", "--from", "compose-host"]).ok();
    assert!(written("compose-host.toml").contains("default = \"/mnt/usb\""));

    let with_answer = |answer: &str| {
        env.write(
            "hosts.toml",
            format!(
                "{}[answers]\n{answer}\nof_another_runbook = 1\n",
                written("hosts.toml").split("[answers]").next().unwrap_or_default()
            ),
        );
        env.run(&["print", "compose-host.toml", "--offline"])
    };
    with_answer("repository = \"/mnt/other\"").ok().stdout_has("/mnt/other").nowhere("/mnt/usb");
    with_answer("repository = 7").code(3).stderr_has("hosts.toml");
    with_answer("password = \"hunter2\"").code(3).stderr_has("the secret `password` has an answer");
}

#[test]
fn a_person_is_asked_for_machines_and_inputs() {
    let env = TestEnv::new();
    let ask = |name: &str, answers: &[(&str, &str)]| env.at_a_terminal(&["new", "--from", name], answers).ok();
    let written = |name: &str| std::fs::read_to_string(env.work().join(name)).expect("it was written");
    let machines = ("between them: ", "192.168.1.5 192.168.1.6");
    let _ = ask("microk8s-recover", &[("[]: ", ""), ("12-slim]: ", ""), machines, ("[ubuntu]: ", "ann")]);
    let hosts = written("hosts.toml");
    assert!(hosts.contains("[hosts.node2]\naddress = \"192.168.1.6\"\nuser = \"ann\""), "{hosts}");
    std::fs::remove_file(env.work().join("hosts.toml")).expect("it was written");
    // Each label has its machines; the same one may have both.
    let inputs =
        ["[/srv/backup/k3s]: ", "[]: ", "[false]: ", "12-slim]: ", "[https://get.k3s.io]: "].map(|asked| (asked, ""));
    let backup = ("the backup machines, with blanks between them: ", "192.168.1.7 192.168.1.8");
    let server = ("the server machines, with blanks between them: ", "192.168.1.7");
    let _ = ask("k3s-restore", &[&inputs[..], &[backup, server, ("[ubuntu]: ", "")]].concat());
    let hosts = written("hosts.toml");
    assert!(hosts.contains("labels = [\"server\", \"backup\"]") && hosts.contains("192.168.1.8"), "{hosts}");
    let _ = ask("quickstart", &[("[/tmp/runbook-quickstart]: ", ""), ("[good evening]: ", "good \"morning\"")]);
    let text = written("quickstart.toml");
    assert!(text.contains("= \"/tmp/runbook-quickstart\"") && text.contains("morning"), "{text}");
    env.run(&["validate", "quickstart.toml"]).ok();
}
