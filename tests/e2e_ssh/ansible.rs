//! Playbooks and inventories that people have already, with Debian's ansible-core.

use runbook_tests::TestEnv;

const PLAYBOOK: &str = r#"
- hosts: nas
  gather_facts: false
  tasks:
    - name: settings
      copy: { dest: "{{ place }}/settings", content: "word {{ word }}\n" }
    - name: marker
      command: { cmd: "touch {{ place }}/marker", creates: "{{ place }}/marker" }
    - name: only looks
      command: "true"
      changed_when: false
      check_mode: false
"#;

const INVENTORY: &str = "
servers:
  hosts:
    nas: { ansible_connection: local, ansible_python_interpreter: /usr/bin/python3, pool: tank }
";

#[test]
fn a_playbook_is_a_step() {
    let env = TestEnv::new().var("WORD", "correct \"horse\" {{ battery");
    env.write("ansible/site.yml", PLAYBOOK);
    env.write("ansible/hosts.yml", INVENTORY);
    let place = env.dir().join("place");
    std::fs::create_dir_all(&place).expect("a folder of our own");
    let folder = env.work().join("ansible");
    env.write(
        "x.toml",
        format!(
            r#"schema = 1
name = "x"
[inputs.word]
type = "secret"
from = {{ env = "WORD" }}
[hosts.here]
transport = "local"
[[step]]
id = "site"
uses = "ansible/playbook"
on = "here"
with = {{ folder = "{}", playbook = "site.yml", inventory = "hosts.yml", vars = {{ place = "{}", word = "{{{{ inputs.word }}}}" }} }}
"#,
            folder.display(),
            place.display()
        ),
    );
    let plan = env.run(&["plan", "x.toml"]).ok().stdout_has("settings on nas");
    assert!(!place.join("settings").exists(), "{}", plan.stdout);
    env.run(&["exec", "x.toml"]).ok().nowhere("battery");
    let text = std::fs::read_to_string(place.join("settings")).expect("Ansible wrote it");
    assert_eq!(text, "word correct \"horse\" {{ battery\n");
    assert!(place.join("marker").exists());
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    env.write(
        "ansible/site.yml",
        "- hosts: nas\n  tasks:\n    - name: broken\n      fail: { msg: the pool is gone }\n",
    );
    env.run(&["exec", "x.toml"]).code(1).stderr_has("broken on nas: the pool is gone");
}

#[test]
fn an_inventory_is_taken_over() {
    let env = TestEnv::new();
    env.write("inventory/hosts.yml", INVENTORY);
    env.run(&["init", "--ansible", "inventory/hosts.yml"]).ok().stdout_has(" 0 would change,");
    let hosts = std::fs::read_to_string(env.work().join("hosts.toml")).expect("it was written");
    // Further labels depend on what this computer runs.
    assert!(hosts.contains("[hosts.nas]\ntransport = \"local\"") && hosts.contains("labels = [\"servers\""), "{hosts}");
    env.run(&["init"]).code(2).stderr_has("hosts.toml is there already");
}

#[test]
fn no_value_of_a_vault_is_taken_over() {
    let env = TestEnv::new();
    env.write("password", "correct horse\n");
    env.write("ansible.cfg", "[defaults]\nvault_password_file = password\nplaybook_dir = plays\n");
    env.write("inventory/hosts.yml", INVENTORY);
    let encrypted = [
        ("inventory/group_vars/all/vault.yml", "wifi: hush-1\nports: { web: [hush-2] }\n"),
        ("inventory/host_vars/nas.yml", "ansible_user: hush-3\n"),
        ("inventory/more.yml", "all: { vars: { duckdns: hush-4 } }\n"),
        ("plays/group_vars/servers", "pin: hush-5\n"),
    ];
    for (file, text) in encrypted {
        env.write(file, text);
    }
    env.other(&[&["ansible-vault", "encrypt"][..], &encrypted.map(|(file, _)| file)].concat()).ok();
    let inline = env.other(&["ansible-vault", "encrypt_string", "--name", "inline", "hush-6"]).ok().stdout;
    env.write("inventory/group_vars/all/plain.yml", format!("zone: home.arpa\n{inline}\n"));
    // No host is in this group, so nobody needs its password.
    env.write("inventory/group_vars/work.yml", "$ANSIBLE_VAULT;1.1;AES256\n00\n");
    assert_eq!(env.other(&["ansible-inventory", "-i", "inventory", "--list"]).ok().stdout.matches("hush-").count(), 5);

    env.run(&["init", "--ansible", "inventory"]).ok().nowhere("hush-");
    let hosts = std::fs::read_to_string(env.work().join("hosts.toml")).expect("it was written");
    assert!(!hosts.contains("hush-") && hosts.contains("home.arpa") && hosts.contains("tank"), "{hosts}");
    for name in ["wifi", "ports", "ansible_user", "duckdns", "pin", "inline"] {
        assert!(hosts.contains(&format!("Left out: {name} of nas: it is encrypted")), "{name}: {hosts}");
    }
}
