//! `playbook`: a playbook has been run, where its check mode finds something to do.

use std::collections::BTreeMap;

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;
use serde_json::Map;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Path of the playbook in `folder`, such as "site.yml".
    #[input(pattern = "^[^-\\s][^\\r\\n]*$")]
    playbook: String,
    /// Folder with `ansible.cfg`, roles and inventory.
    folder: TargetPath,
    /// Path of the inventory in `folder`. By default, the one in `ansible.cfg`.
    #[input(pattern = "^[^-\\s][^\\r\\n]*$")]
    inventory: Option<String>,
    /// Only these hosts, as for `--limit`.
    #[input(pattern = "^[^-\\s][^\\r\\n]*$")]
    limit: Option<String>,
    /// Only tasks with these tags.
    #[input(default)]
    tags: Vec<String>,
    /// Variables for the playbook. They may contain secrets.
    #[input(default, secret)]
    vars: BTreeMap<String, Value>,
    /// More options for `ansible-playbook`, such as ["--forks=20"].
    #[input(default)]
    options: Vec<String>,
    /// Shows the changes in files. They're stored in the journal, so don't use this for playbooks that write passwords without `no_log`.
    #[input(default = true)]
    diff: bool,
    /// Only runs the playbook if check mode finds something to do. Otherwise, tasks that it can't check, such as commands, are also a reason to
    /// run it.
    #[input(default = false)]
    trust_check: bool,
    /// The playbook changes something in every run. Otherwise, the step fails if check mode still finds something to do afterwards.
    #[input(default = false)]
    repeats: bool,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Played {
    /// The tasks that changed something, as "TASK on HOST".
    changed: Vec<String>,
}

/// Runs the words that follow the folder.
pub(crate) const PLAYBOOK: &str = include_str!("../scripts/playbook.sh");

/// Makes Ansible tell what it does.
const CALLBACK: &str = include_str!("../scripts/callback.py");

pub(crate) fn converge(wanted: Wanted) -> Result<Played> {
    let machine = Machine::target("host")?;
    if let Some(wrong) = wanted.options.iter().find(|option| !option.starts_with("--")) {
        invalid!("options: {wrong:?} doesn't begin with `--`");
    }
    let playbook = |mode: &str| wanted.run(&machine, mode);
    let checked = playbook("--check").reads([format!("path:{}", &*wanted.folder), "network".to_owned()]).observe()?;
    // On a new machine, check mode fails at the first task that needs what another one makes.
    let checked = Told::read(&machine, &checked, !wanted.trust_check)?;
    for line in &checked.diff {
        info!("{line}");
    }
    if checked.is_for_nobody {
        warn!(
            "{} did nothing, because it has no task for any host: look at its `hosts`, the inventory, `limit` and `tags`",
            wanted.playbook
        );
    }
    let unsure = if wanted.trust_check { &[][..] } else { &checked.unsure };
    if checked.changed.is_empty() && unsure.is_empty() {
        return Ok(Played { changed: Vec::new() });
    }
    let summary = match (checked.changed.as_slice(), unsure) {
        (changed, []) => format!("run {}: {}", wanted.playbook, changed.join(", ")),
        ([], unsure) => format!("run {}: check mode can't tell about {}", wanted.playbook, unsure.join(", ")),
        (changed, unsure) => {
            format!("run {}: {}; can't tell about {}", wanted.playbook, changed.join(", "), unsure.join(", "))
        }
    };
    let change = playbook("--diff").follow().change(summary);
    // What check mode cannot tell about, it cannot tell afterwards, either.
    let change = if wanted.repeats || checked.changed.is_empty() { change.repeats() } else { change };
    let how = format!("Ansible can't undo {} on {}: restore what it changed", wanted.playbook, machine.name());
    let changed = match change.undo_by_hand(how).run_unjudged()? {
        Outcome::Done(output) => Told::read(&machine, &output, false)?.changed,
        _ => checked.changed,
    };
    Ok(Played { changed })
}

impl Wanted {
    fn run<'a>(&self, machine: &'a Machine, mode: &str) -> Cmd<'a> {
        let mut argv = vec![mode.to_owned()];
        argv.extend((self.diff && mode == "--check").then(|| "--diff".to_owned()));
        argv.extend(self.inventory.iter().map(|file| format!("--inventory={file}")));
        argv.extend(self.limit.iter().map(|hosts| format!("--limit={hosts}")));
        if !self.tags.is_empty() {
            argv.push(format!("--tags={}", self.tags.join(",")));
        }
        argv.extend(self.options.iter().cloned());
        // Texts reach it by the environment: arguments are visible to every user of the machine.
        let (mut vars, mut env) = (Map::new(), Vec::new());
        let mut by_env = |text: Text| {
            let variable = format!("RUNBOOK_VAR_{}", env.len());
            let lookup = format!("{{{{ lookup('env', '{variable}') }}}}");
            env.push((variable, text));
            Value::String(lookup)
        };
        for (name, value) in &self.vars {
            let value = match value {
                Value::String(text) => by_env(text.into()),
                other => without_secrets(other, &mut by_env),
            };
            vars.insert(name.clone(), value);
        }
        if !vars.is_empty() {
            argv.push(format!("--extra-vars={}", Value::Object(vars)));
        }
        if !self.diff {
            env.push(("RUNBOOK_VAR_DIFF".to_owned(), Text::plain("no")));
        }
        argv.push(self.playbook.clone());
        let cmd = machine.cmd(["sh", "-c", PLAYBOOK, "playbook", &self.folder]).args(argv);
        cmd.envs(env).stdin(CALLBACK)
    }
}

/// Returns a list or table in which something else stands for each secret, and each text that Ansible would render.
fn without_secrets(value: &Value, instead: &mut impl FnMut(Text) -> Value) -> Value {
    match value {
        Value::Array(all) => Value::Array(all.iter().map(|one| without_secrets(one, instead)).collect()),
        Value::Object(all) => match serde_json::from_value::<Text>(value.clone()) {
            Ok(secret) => instead(secret),
            Err(_) => {
                let all = all.iter().map(|(name, one)| (name.clone(), without_secrets(one, instead)));
                Value::Object(all.collect())
            }
        },
        Value::String(text) if ["{{", "{%", "{#"].iter().any(|start| text.contains(start)) => instead(text.into()),
        other => other.clone(),
    }
}

/// What a run told of itself.
#[derive(Debug, Default, PartialEq)]
struct Told {
    changed: Vec<String>,
    /// Tasks that check mode passes over.
    unsure: Vec<String>,
    diff: Vec<String>,
    /// It ended without a task for any host.
    is_for_nobody: bool,
}

impl Told {
    /// The same, or why it failed. Where tasks may fail, nobody can tell about them.
    fn read(machine: &Machine, output: &Output, may_fail: bool) -> Result<Self> {
        let (mut told, mut failed, mut unreachable, mut ended) = (Self::default(), Vec::new(), Vec::new(), false);
        let text = output.text();
        for line in text.lines() {
            let mut fields = line.splitn(4, '|');
            let word = fields.next().unwrap_or_default();
            if word == "diff" {
                told.diff.push(line.trim_start_matches("diff|").to_owned());
                continue;
            }
            if word == "end" {
                ended = true;
                told.is_for_nobody = fields.next() == Some("0");
                continue;
            }
            let (Some(host), Some(task)) = (fields.next(), fields.next()) else { continue };
            let what = format!("{task} on {host}");
            let why = |why: Option<&str>| format!("{what}: {}", why.filter(|why| !why.is_empty()).unwrap_or(word));
            match word {
                "failed" => failed.push(why(fields.next())),
                "unreachable" => unreachable.push(why(fields.next())),
                "changed" => told.changed.push(what),
                "unsure" => told.unsure.push(what),
                _ => {}
            }
        }
        if output.success() && ended {
            return Ok(told);
        }
        if may_fail && ended && unreachable.is_empty() && !failed.is_empty() {
            told.unsure.append(&mut failed);
            return Ok(told);
        }
        let mut wrong = [unreachable, failed].concat();
        if wrong.is_empty() {
            wrong.push(output.stderr_text().trim().to_owned());
        }
        Err(Error::failed(format!("ansible-playbook on {}: {}", machine.name(), wrong.join("; "))))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use runbook_sdk::fake::{Machine, World};

    use super::*;

    /// Tells the callback that a file has changed, as Ansible would.
    const ANSIBLE: &str = r#"
import sys, types
for name in ("ansible", "ansible.plugins", "ansible.plugins.callback"):
    sys.modules[name] = types.ModuleType(name)
sys.modules[name].CallbackBase = type("CallbackBase", (), {"_get_diff": lambda self, diff: diff})
exec(sys.argv[1])
callback = CallbackModule()
callback._display = types.SimpleNamespace(display=print)
callback.v2_on_file_diff(types.SimpleNamespace(_result={"diff": "+ password", "changed": True}))
"#;

    #[test]
    fn without_diff_nothing_tells_what_is_in_a_file() {
        let told = |diff: &str| {
            let mut python = Command::new("python3");
            let output = python.args(["-c", ANSIBLE, CALLBACK]).env("RUNBOOK_VAR_DIFF", diff).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        assert_eq!((told("").as_str(), told("no").as_str()), ("diff|+ password\n", ""));
    }

    #[test]
    fn secrets_in_tables_stay_out_of_the_arguments() {
        let vars = r#"--extra-vars={"db":{"password":"{{ lookup('env', 'RUNBOOK_VAR_0') }}","port":5432},"place":"{{ lookup('env', 'RUNBOOK_VAR_1') }}"}"#;
        let words = ["sh", "-c", "*", "playbook", "/ansible", "--check", "--diff", vars, "site.yml"];
        let world = World::new().machine(Machine::new("here").answers(words, "end|1\n"));
        let secret = json!({ "$secret": "password" });
        let vars = json!({ "db": { "password": secret, "port": 5432 }, "place": "/srv" });
        let run = world.plan(converge, json!({ "folder": "/ansible", "playbook": "site.yml", "vars": vars }));
        assert_eq!(run.outputs, Ok(json!({ "changed": [] })));
    }
}
