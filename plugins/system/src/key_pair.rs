//! `key-pair`: an SSH key of the machine's own, without a passphrase.

use runbook_sdk::prelude::*;

use crate::undo;

/// Kind of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input)]
pub(crate) enum Kind {
    /// The usual type today.
    #[default]
    Ed25519,
    /// For old devices, with 4096 bits.
    Rsa,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Path of the private key, such as "/root/.ssh/id_ed25519". The public key is next to it, with `.pub` at the end.
    path: TargetPath,
    /// Type of the key.
    #[input(name = "type", default = "ed25519")]
    kind: Kind,
    /// Comment at the end of the public key.
    #[input(default = "", pattern = "^[^-\\r\\n]?[^\\r\\n]*$")]
    comment: String,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Made {
    /// The public key, in the form that `system/ssh-key` needs on other hosts.
    public: String,
}

/// Called as what it is to do.
pub(crate) const PAIR: &str = include_str!("../scripts/key-pair.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Made> {
    let machine = Machine::target("host")?;
    let path = &*wanted.path;
    let public = format!("{path}.pub");
    let facets = [format!("path:{path}"), format!("path:{public}")];
    let kind = match wanted.kind {
        Kind::Ed25519 => ["ed25519", "256"],
        Kind::Rsa => ["rsa", "4096"],
    };
    let script = |what: &str| machine.cmd(["sh", "-c", PAIR, what, path]).privileged();
    let make = script("make").args([kind[0], kind[1], &wanted.comment]);
    let is_there = script("there").reads(&facets);
    let private = script("usable").reads(&facets).observe().if_known()?;
    if let Some(output) = private.as_ref().filter(|output| output.code() == Some(3)) {
        let said = output.stderr_text();
        let lines: Vec<&str> = said.lines().filter(|line| !line.starts_with('@')).collect();
        conflict!("{path} on {} is there, but can't be used: {}", machine.name(), lines.join(" "));
    }
    let has_private = private.is_some_and(|output| output.success());
    let what = if has_private { format!("write {public}") } else { format!("make the SSH key {path}") };
    let change = make.change(what).done_when(is_there);
    let change = match has_private {
        // A private key that was there before isn't ours to remove.
        true => change.harmless(),
        false => change
            .undo(machine.cmd(["rm", "-f", path, &public]).privileged())
            .guarded_by(undo::tree(&machine, "whole", &[path, &public]))
            .or_aside(undo::aside(&machine, &[path, &public])),
    };
    change.alters(&facets).run()?;
    Ok(Made { public: machine.files().read_text(&public)?.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_key_that_is_there_only_gets_its_public_half() {
        let script = |what: &'static str| ["sh", "-c", PAIR, what, "/root/.ssh/backup"];
        let nas = |has_private: bool| {
            let test = script("usable");
            let nas = fake::Machine::new("nas").directory("/root/.ssh").fails(script("there"), 1, "");
            let nas = if has_private { nas.answers(test, "") } else { nas.fails(test, 1, "") };
            nas.changes(["sh", "-c", PAIR, "make", "/root/.ssh/backup", "ed25519", "256", ""], move |nas| {
                let nas = nas.answers(script("there"), "").answers(test, "");
                nas.file("/root/.ssh/backup.pub", "ssh-ed25519 AAAA\n")
            })
        };
        for (has_private, expected) in
            [(false, "make the SSH key /root/.ssh/backup"), (true, "write /root/.ssh/backup.pub")]
        {
            let mut world = World::new().machine(nas(has_private));
            let run = world.converges(converge, json!({ "path": "/root/.ssh/backup" }));
            assert_eq!(run.summaries(), [expected]);
            assert_eq!(run.outputs, Ok(json!({ "public": "ssh-ed25519 AAAA" })));
        }
    }
}
