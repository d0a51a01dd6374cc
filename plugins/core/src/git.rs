//! `git`: a folder holds this version of a repository.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

use crate::tree;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// URL or path of the repository, as for `git clone`.
    #[input(pattern = "^[^\\s-][^\\s]*$")]
    repo: String,
    /// The folder to clone it into.
    path: TargetPath,
    /// A branch, a tag or a commit. With a branch, each run takes its newest commit.
    #[input(default = "HEAD", pattern = "^[A-Za-z0-9_][A-Za-z0-9_./+-]*$")]
    version: String,
    /// SSH key on the host that gives access to the repository.
    key: Option<TargetPath>,
    /// Trusts a server whose SSH key isn't known yet. A key that has changed is still refused.
    #[input(default = false)]
    accept_new_host: bool,
    /// Clones it only once, and leaves an existing folder as it is.
    #[input(default = false)]
    create_only: bool,
    /// Continues even if somebody has changed files in the folder, or has made commits that are nowhere else. These are lost.
    #[input(default = false)]
    force: bool,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Found {
    /// The commit that's there now.
    commit: String,
    /// The commit that was there before. None if there wasn't one.
    before: Option<String>,
}

/// Takes a commit: of a branch on that branch, else by itself. `$5` is the branch.
pub(crate) const TAKE: &str = include_str!("../scripts/git.sh");

/// Goes back to the earlier branch and commit.
const BACK: &str = include_str!("../scripts/git-back.sh");

/// Prints facts about a clone.
const LOOK: &str = include_str!("../scripts/git-look.sh");

/// Prints whether a clone is damaged.
const DAMAGE: &str = include_str!("../scripts/git-damage.sh");

/// Prints what an undo could destroy.
const STATE: &str = include_str!("../scripts/git-state.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Found> {
    let Wanted { repo, path, version, key, accept_new_host, create_only, force } = wanted;
    let key = key.map(|key| format!(" -i '{}' -o IdentitiesOnly=yes", key.replace('\'', "'\\''")));
    let new = accept_new_host.then_some(" -o StrictHostKeyChecking=accept-new");
    let is_set = key.is_some() || new.is_some();
    let ssh = format!("ssh -o BatchMode=yes{}{}", key.unwrap_or_default(), new.unwrap_or_default());
    let ssh = is_set.then_some(("GIT_SSH_COMMAND", ssh));
    let machine = Machine::target("host")?;
    let facet = [format!("path:{path}")];
    let git = |words: &[&str]| -> Cmd<'_> {
        let safe = format!("safe.directory={path}");
        let cmd = machine.cmd(["git", "-c", &safe, "-C", &path]).args(words.iter().copied());
        // Otherwise, git would take a repository that contains the folder, and `status` would write the index.
        cmd.envs([("GIT_DIR", ".git"), ("GIT_OPTIONAL_LOCKS", "0")]).privileged().reads(&facet)
    };
    let head = git(&["rev-parse", "HEAD"]).observe().if_known()?;
    ensure!(
        head.as_ref().is_none_or(|head| head.code() != Some(127)),
        "{} has no git: install it first",
        machine.name()
    );
    let is_known = head.is_some();
    let before = head.filter(|head| head.success()).map(|head| head.text());
    let is_repair = is_known
        && match damage(&machine, &path)? {
            Damage::None => false,
            Damage::Own => true,
            Damage::Earlier if create_only && before.is_some() => false,
            Damage::Earlier if force && !create_only => true,
            Damage::Earlier => conflict!(
                "git can't read the clone {path} on {}. Move it away, or use `force = true` without `create_only`",
                machine.name()
            ),
        };
    let before = before.filter(|_| !is_repair);
    let look = |branch: &str, commit: &str| -> Result<Checkout> {
        let look = machine.cmd(["sh", "-c", LOOK, "git-look", &path, branch, commit]).privileged().reads(&facet);
        Ok(Checkout::parse(&look.observe()?.ok()?.text()))
    };
    if let Some(before) = before.as_ref().filter(|_| create_only)
        && !look("", before)?.is_unfinished
    {
        return Ok(Found { commit: before.clone(), before: Some(before.clone()) });
    }
    // Whether an undo may remove the folder. Recorded once for a run: a later look sees what this step cloned itself.
    let (is_new, has_folder) = match before {
        Some(_) => (false, true),
        None => {
            let entries = entries(&machine, &path)?;
            (run::baseline("new", &(entries.unwrap_or_default() == 0))?, entries.is_some())
        }
    };
    let is_commit = version.len() == 40 && version.chars().all(|c| c.is_ascii_hexdigit());
    let found = if is_commit { None } else { remote(&machine, &repo, &version, ssh.clone()).if_known()? };
    // In a plan, before git is there to ask, the name stands for its commit.
    let (commit, branch) = found.unwrap_or_else(|| (version.clone(), String::new()));
    let (mut lost, mut checkout) = (String::new(), Checkout::default());
    if let Some(before) = &before {
        let host = machine.name();
        checkout = look(&branch, &commit)?;
        if force && !checkout.hidden.is_empty() {
            warn!("not checked, since they are marked assume-unchanged in {path}: {}", checkout.hidden.join(", "));
        }
        if !checkout.is_unfinished {
            lost = git(&["status", "--porcelain", "--untracked-files=no"]).observe()?.ok()?.text();
        }
        // A short one stands for a commit that only a clone can tell.
        let has_commit = before.starts_with(&commit) && (branch.is_empty() || branch == checkout.branch);
        if has_commit && !checkout.is_unfinished && (lost.is_empty() || !force) {
            if !lost.is_empty() {
                warn!("{path} on {host} has the wanted commit, but somebody has changed files: {lost}");
            }
            checkout.warn_of_submodules(&path);
            return Ok(Found { commit: before.clone(), before: Some(before.clone()) });
        }
        ensure!(
            lost.is_empty() || force,
            "somebody changed files in {path} on {host}: {lost}; `force = true` discards that"
        );
        if !checkout.local_commits.is_empty() {
            let commits =
                format!("{path} on {host} has commits that are nowhere else: {}", checkout.local_commits.join(", "));
            ensure!(force, "{commits}. Push them, or keep them with `git branch NAME`; `force = true` discards them");
            warn!("{commits}. They are discarded");
        }
    }
    let take = |commit: &str| {
        let cmd = machine.cmd(["sh", "-e", "-c", TAKE, "take", &repo, &path, &version, commit, &branch]);
        let cmd = cmd.args(is_repair.then_some("--repair").or(force.then_some("--force"))).envs(ssh.clone());
        cmd.env("GIT_TERMINAL_PROMPT", "0").privileged().follow()
    };
    let short = |commit: &str| commit.chars().take(10).collect::<String>();
    let change = take(&commit).change(match &before {
        Some(before) if before.starts_with(&commit) && !lost.is_empty() => format!("discard the changes in {path}"),
        Some(before) => format!("bring {path} from {} to {} ({version})", short(before), short(&commit)),
        None if is_repair => format!("clone {repo} to {path} anew, and keep what is damaged beside it"),
        None if commit == version => format!("clone {repo} to {path}, at {}", short(&version)),
        None => format!("clone {repo} to {path}, at {} ({version})", short(&commit)),
    });
    let state = |of: &str| machine.cmd(["sh", "-c", STATE, of, &path]).privileged();
    let change = match &before {
        Some(_) if !lost.is_empty() => {
            change.undo_by_hand(format!("what was changed in {path} on {} is lost: {lost}", machine.name()))
        }
        Some(before) => {
            let back = machine.cmd(["sh", "-e", "-c", BACK, "git-back", &path, before, &checkout.branch]).privileged();
            change.undo(back).guarded_by(state("checkout"))
        }
        None if is_new => {
            // An empty folder that was there before stays.
            let remove = match has_folder {
                true => machine.cmd(["find", &format!("{path}/"), "-mindepth", "1", "-delete"]),
                false => machine.cmd(["rm", "-rf", &path]),
            };
            change.undo(remove.privileged()).guarded_by(state("clone")).or_aside(tree::aside(&machine, &path))
        }
        None if is_repair => {
            change.undo_by_hand(format!("the damaged files are in {path}.damaged-* on {}", machine.name()))
        }
        None => {
            change.undo_by_hand(format!("remove the clone from {path} on {}: files were there before", machine.name()))
        }
    };
    if let Outcome::Done(_) = change.alters(&facet).run()? {
        look("", &commit)?.warn_of_submodules(&path);
    }
    let commit = match git(&["rev-parse", "HEAD"]).observe().if_known()? {
        Some(head) if commit.len() < 40 && head.success() => head.text(),
        _ => commit,
    };
    Ok(Found { commit, before })
}

enum Damage {
    None,
    /// The host has rebooted while this step worked on the clone.
    Own,
    /// Git couldn't read the clone before this step.
    Earlier,
}

fn damage(machine: &Machine, path: &str) -> Result<Damage> {
    let look = machine.cmd(["sh", "-c", DAMAGE, "git-damage", path]).privileged().reads([format!("path:{path}")]);
    let now = (look.observe()?.ok()?.text(), machine.facts().if_known()?.map(|facts| facts.boot_id));
    let (at_first, boot_id) = run::baseline("damage", &now)?;
    Ok(match now.0.as_str() {
        "damaged" | "untidy" if at_first.is_empty() && boot_id != now.1 => Damage::Own,
        "damaged" => Damage::Earlier,
        _ => Damage::None,
    })
}

/// The state of a clone, as `git-look.sh` prints it.
#[derive(Debug, Default)]
struct Checkout {
    /// Empty if it is on no branch.
    branch: String,
    /// True if the clone was cut off before its files were written.
    is_unfinished: bool,
    has_stale_submodules: bool,
    local_commits: Vec<String>,
    /// Files whose changes git has been told to overlook.
    hidden: Vec<String>,
}

impl Checkout {
    fn parse(text: &str) -> Self {
        let values = |key: &'static str| text.lines().filter_map(move |line| line.strip_prefix(key)).map(str::to_owned);
        Self {
            branch: values("branch ").next().unwrap_or_default(),
            is_unfinished: values("unfinished").next().is_some(),
            has_stale_submodules: values("submodules").next().is_some(),
            local_commits: values("local ").collect(),
            hidden: values("hidden ").collect(),
        }
    }

    fn warn_of_submodules(&self, path: &str) {
        if self.has_stale_submodules {
            warn!("the submodules of {path} aren't checked out: run `git submodule update --init` there");
        }
    }
}

/// Counts what is in the folder; none if there's no folder. With a `.git` in it, it's a repository without a commit, or a clone that was cut off.
fn entries(machine: &Machine, path: &str) -> Result<Option<usize>> {
    let Some(entries) = machine.files().list(path).if_found().if_known()?.flatten() else { return Ok(None) };
    if !entries.is_empty() && !entries.iter().any(|entry| entry.name == ".git") {
        conflict!("{path} on {} isn't a git repository, but has files in it: move them away first", machine.name());
    }
    Ok(Some(entries.len()))
}

/// The commit that a name stands for at the repository, and the branch, where it is one.
fn remote(machine: &Machine, repo: &str, version: &str, ssh: Option<(&str, String)>) -> Result<(String, String)> {
    let look = machine.cmd(["git", "ls-remote", "--symref", repo]).envs(ssh);
    let look = look.env("GIT_TERMINAL_PROMPT", "0").privileged();
    let text = look.reads(["network"]).observe()?.ok()?.text();
    let find =
        |name: &str| text.lines().find_map(|line| line.strip_suffix(name)?.strip_suffix('\t').map(str::to_owned));
    let main = text.lines().find_map(|line| line.strip_circumfix("ref: refs/heads/", "\tHEAD"));
    let branch = if version == "HEAD" { main.unwrap_or_default() } else { version };
    if let Some(commit) = find(&format!("refs/heads/{branch}")) {
        return Ok((commit, branch.to_owned()));
    }
    // An annotated tag is an object of its own; behind `^{}` stands the commit.
    let tag = find(&format!("refs/tags/{version}^{{}}")).or_else(|| find(&format!("refs/tags/{version}")));
    match tag.or_else(|| if version == "HEAD" { find("HEAD") } else { None }) {
        Some(commit) => Ok((commit, String::new())),
        None if version.len() >= 7 && version.chars().all(|c| c.is_ascii_hexdigit()) => {
            Ok((version.to_owned(), String::new()))
        }
        None => fail!("{repo} has neither a branch nor a tag {version:?}"),
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    const COMMIT: &str = "1111111111111111111111111111111111111111";

    fn nas() -> fake::Machine {
        let git = ["git", "-c", "safe.directory=/srv/compose", "-C", "/srv/compose", "rev-parse", "HEAD"];
        let [hostname, os_id, os_version, arch, boot_id] = ["nas", "debian", "13", "x86_64", "1"].map(str::to_owned);
        fake::Machine::new("nas")
            .facts(runbook_sdk::Facts { hostname, os_id, os_version, arch, boot_id })
            .directory("/srv")
            .fails(git, 128, "fatal: not a git repository")
            .answers(["git", "ls-remote", "--symref", "/srv/repo"], format!("{COMMIT}\tHEAD\n"))
            .answers(["sh", "-c", DAMAGE, "git-damage", "*"], "")
            .answers(["sh", "-c", LOOK, "git-look", "**"], "")
            .answers(["git", "-c", "*", "-C", "*", "status", "**"], "")
            .changes(["sh", "-e", "-c", "*", "take", "**"], move |nas| nas.answers(git, COMMIT))
    }

    #[test]
    fn a_folder_with_files_of_somebody_else_is_left_alone() {
        let inputs = json!({ "repo": "/srv/repo", "path": "/srv/compose" });
        let run = World::new().machine(nas()).converges(converge, inputs.clone());
        assert_eq!(run.summaries(), ["clone /srv/repo to /srv/compose, at 1111111111 (HEAD)"]);
        let full = nas().directory("/srv/compose").file("/srv/compose/notes", "mine");
        let run = World::new().machine(full).apply(converge, inputs);
        assert!(run.changes.is_empty());
        assert!(run.outputs.unwrap_err().message().contains("has files in it"));
    }
}
