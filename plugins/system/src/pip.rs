//! `pip`: packages of Python.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::undo;

/// What stands under `with`.
#[derive(Input)]
#[input(any_of("names", "requirements"))]
pub(crate) struct Wanted {
    /// The packages, as for pip, such as ["borgmatic", "ansible-core~=2.17"].
    names: Option<Vec<String>>,
    /// File on the host that lists the packages, such as "/srv/app/requirements.txt".
    requirements: Option<TargetPath>,
    /// Whether they should be installed.
    #[input(default = "present")]
    state: State,
    /// Folder of the virtual environment. It's created if it doesn't exist. By default, packages go into the system's own Python, which newer
    /// systems refuse.
    venv: Option<TargetPath>,
    /// Programs of the environment that everybody can start by name, such as ["borgmatic"]. They get links in /usr/local/bin.
    #[input(default)]
    programs: Vec<String>,
    /// More options for `pip install`, such as ["--index-url=https://pypi.home/simple"].
    #[input(default)]
    options: Vec<String>,
}

/// Called as what it is to do.
pub(crate) const PIP: &str = include_str!("../scripts/pip.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let names = wanted.names.unwrap_or_default();
    let wrong = names.iter().find(|name| name.is_empty() || name.starts_with('-'));
    if let Some(wrong) = wrong.or_else(|| wanted.options.iter().find(|option| !option.starts_with("--"))) {
        invalid!("{wrong:?} is neither a package under `names` nor an option such as \"--pre\" under `options`");
    }
    if let Some(place) = names.iter().find(|name| name.split('@').next().is_some_and(|name| name.contains('/'))) {
        invalid!("names: say what the package is called, too: \"NAME @ {place}\"");
    }
    let venv = wanted.venv.as_deref().unwrap_or_default();
    let file = wanted.requirements.as_deref().unwrap_or_default();
    if venv.is_empty() && !wanted.programs.is_empty() {
        invalid!("`programs` needs `venv`");
    }
    if let Some(wrong) = wanted.programs.iter().find(|name| name.is_empty() || name.contains('/')) {
        invalid!("programs: {wrong:?} isn't the name of a program");
    }
    let files = machine.files();
    let link = |name: &String| format!("/usr/local/bin/{name}");
    let facets = match venv {
        "" => ["package".to_owned(), format!("path:{file}")],
        venv => [format!("path:{venv}"), format!("path:{file}")],
    };
    let pip = |what: &str, file: &str| machine.cmd(["sh", "-c", PIP, what, venv, file]).privileged();
    if wanted.state == State::Absent {
        ensure!(file.is_empty(), "`state = \"absent\"` needs `names`, not `requirements`");
        // pip takes no version here.
        let bare = |name: &String| name.split(|c| "<>=!~[;@ ".contains(c)).next().unwrap_or_default().to_owned();
        let names: Vec<String> = names.iter().map(bare).collect();
        let remove = pip("remove", "").args(&names).follow().change(format!("uninstall {} with pip", names.join(", ")));
        let remove = remove.done_when(pip("gone", "").args(&names).reads(&facets)).alters([&facets[0]]);
        remove
            .undo(pip("install", "").args(&wanted.options).args(&names))
            .checked_by(pip("gone", "").args(&names))
            .undo_loses(format!("the versions of {} that were uninstalled: pip has chosen anew", names.join(", ")))
            .run()?;
        for name in &wanted.programs {
            let target = files.stat(&link(name)).if_known()?.flatten().and_then(|stat| stat.link_target);
            if target.is_some_and(|target| target == format!("{venv}/bin/{name}")) {
                files.absent(link(name)).ensure()?;
            }
        }
        return Ok(());
    }
    for path in wanted.programs.iter().map(link) {
        if files.stat(&path).if_known()?.flatten().is_some_and(|stat| stat.link_target.is_none()) {
            conflict!("{path} on {} is another program, which a link would replace: remove it first", machine.name());
        }
    }
    let is_there = |path: &str| files.exists(path).if_known().map(Option::unwrap_or_default);
    let is_new = !venv.is_empty() && !is_there(venv)?;
    let there = pip("there", file).args(&names).reads(&facets);
    let mut all = names.clone();
    all.extend((!file.is_empty()).then(|| file.to_owned()));
    let install = pip("install", file).args(&wanted.options).args(&names).follow();
    let change = install.change(format!("install {} with pip", all.join(", "))).done_when(there);
    let change = if is_new {
        change
            .undo(machine.cmd(["rm", "-rf", venv]).privileged())
            .guarded_by(undo::tree(&machine, "python", &[venv]))
            .or_aside(undo::aside(&machine, &[venv]))
    } else {
        change.undo_by_hand(format!("bring back the earlier versions of {} on {}", all.join(", "), machine.name()))
    };
    change.alters([&facets[0]]).run()?;
    for name in &wanted.programs {
        let program = format!("{venv}/bin/{name}");
        ensure!(files.exists(&program).if_known()? != Some(false), "programs: the packages have brought no {program}");
        files.link(link(name), program).ensure()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_package_without_a_name_cannot_be_found_again() {
        let plan = |name: &str| {
            let node = fake::Machine::new("n1").answers(["sh", "-c", PIP, "there", "", "", name], "");
            World::new().machine(node).plan(converge, json!({ "names": [name] }))
        };
        assert!(plan("tool[x] @ git+https://git.home/ann/tool@v1").is_converged());
        let error = plan("git+https://git.home/ann/tool@v1").outputs.unwrap_err();
        assert!(error.message().contains("\"NAME @ git+https://"), "{error}");
    }
}
