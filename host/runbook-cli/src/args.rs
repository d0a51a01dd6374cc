//! The command line. The doc comments of commands and fields are the text of `--help`.
//!
//! xtask includes this module by its path to generate man pages and completions, so it may only use clap and jiff.

mod authoring;
mod backups;
mod history;
mod pack;
mod plugin;
mod readiness;
mod registry;
mod run;
mod serve;
mod sharing;

use clap::{Parser, Subcommand};

pub(crate) use authoring::*;
pub(crate) use backups::*;
pub(crate) use history::*;
pub(crate) use pack::*;
pub(crate) use plugin::*;
pub(crate) use readiness::*;
pub(crate) use registry::*;
pub(crate) use run::*;
pub(crate) use serve::*;
pub(crate) use sharing::*;

/// Disaster recovery for homelabs: runs TOML files whose steps bring hosts and clusters back.
#[derive(Debug, Parser)]
#[command(
    name = "runbook",
    version,
    bin_name = "runbook",
    max_term_width = 100,
    help_template = "{about}\n\n{usage-heading} {usage}{after-help}",
    after_help = "Every day:
  status      show whether you could recover today
  backup      save now, such as before an update
  snapshots   list the nights, or the versions of a file
  restore     bring back a file, a database, a stack or a PVC
  serve       the same in a browser

After a disaster:
  recover     bring machines back, from only a repository and its password
  inspect     recover from a backup of another tool
  plan        show what a runbook would change: runbook plan dr.toml
  exec, run   run it; a second run finds nothing to do

When a run has stopped halfway:
  next        show where, and which command continues it
  resume      continue there
  undo        undo what it did
  done        say that you did a step by hand
  resolve     record the outcome of a change that runbook can't determine

Before you need it:
  init        find your machines, and set up their nightly backup
  new         copy a recovery that comes with runbook
  update      update such a copy
  schedule    run a runbook every night
  ready       check everything that a recovery needs
  rehearse    practise on throw-away machines
  drift       show what no longer matches a runbook
  print       write a recovery for paper
  bundle      copy it to a USB stick

Past runs:
  runs, show, report, replay

Writing runbooks and plugins:
  validate, explain, schema, plugin, pack, grant

`runbook COMMAND --help` explains each, and `runbook --version` names this one.

Exit codes:
  0 success                          5 stuck: a person is needed
  1 a step failed                    6 cancelled
  2 usage                            7 internal error
  3 runbook or input invalid        10 differences (drift, replay, plan), or
                                       something is missing (ready, status)
  4 plugin or grant refused; nothing ran"
)]
pub(crate) struct Args {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Find your machines, and set up their nightly backup
    ///
    /// Takes hosts from ~/.ssh/config and from an Ansible inventory, and clusters from your kubeconfig. Logs in, labels
    /// what runs there, and lists the recoveries that fit. For Docker hosts, whole servers and clusters, it offers a
    /// first backup and a test restore, and schedules both. Nothing is changed on a host before you have agreed.
    #[command(after_help = "Examples:
  runbook init                                  start in an empty folder
  runbook init --ansible inventory/hosts.yml    include this inventory
  runbook init --backups                        go on with the backup
  runbook init --access                         let a new machine reach the backup")]
    Init(Init),
    /// Save now, without removing old backups
    #[command(after_help = "Examples:
  runbook backup           everything
  runbook backup immich    the host of this stack, before an update")]
    Backup(SaveNow),
    /// List the nights, the versions of a file, or the contents of a night
    #[command(after_help = "Examples:
  runbook snapshots
  runbook snapshots /srv/wiki/pages/home.md
  runbook snapshots /srv/wiki yesterday
  runbook snapshots --night tuesday")]
    Snapshots(ListNights),
    /// Bring back a file, a folder, a database, a stack or a PVC
    ///
    /// Shows the plan, and asks. What is replaced is kept, and `runbook undo` returns to it.
    #[command(after_help = "Examples:
  runbook restore /srv/wiki/pages/home.md    from the last night that has it
  runbook restore immich yesterday           with its images and databases
  runbook restore wiki_data/uploads tuesday --beside")]
    Restore(RestoreItem),
    /// Bring lost machines back, from only a repository and its password
    ///
    /// Shows the home, asks which machines are lost and where the new ones are, recovers them, and starts the nightly
    /// jobs again.
    #[command(after_help = "Examples:
  runbook recover                     in the folder with your hosts.toml
  runbook recover sftp:ann@192.168.1.20:restic --signer SHA256:...
  runbook recover /srv/runbook-copy/main --via ann@192.168.1.30")]
    Recover(RecoverHome),
    /// Look into a backup of another tool, and write the runbook that restores it
    ///
    /// Reads restic, borg, tarballs, copied folders, an old disk and the backups of Home Assistant.
    /// Lists their series, the stacks, volumes and
    /// databases in them, and what they lack. The backup is never written to.
    #[command(after_help = "Examples:
  runbook inspect /mnt/usb/borg --to root@192.168.1.30
  runbook inspect config.json --to nas                       as Backrest has it
  runbook inspect /mnt/usb/tars --to nas --key-file key.txt")]
    Inspect(InspectBackup),
    /// Copy a recovery that comes with runbook, to read and adapt
    #[command(after_help = "Examples:
  runbook new                             list them
  runbook new --from microk8s-recover     write it, and hosts.toml for your machines")]
    New(NewRecovery),
    /// Run a runbook
    ///
    /// Each step checks its hosts and changes only what differs, then checks again that nothing is left to do. A
    /// journal records every change (`runbook runs`, `runbook show`).
    #[command(after_help = "Examples:
  runbook exec dr.toml
  runbook exec dr.toml --var primary_ip=192.168.1.12 --only registry,home_apps
  runbook exec dr.toml --from storage --approve storage
  runbook exec dr.toml --yes --json | jq .event.kind")]
    #[command(alias = "run")]
    Exec(Exec),
    /// Show what a run would change, without changing anything
    ///
    /// The steps check the real hosts. "may change" marks what can't be checked before an earlier step has run.
    #[command(after_help = "Examples:
  runbook plan dr.toml
  runbook plan dr.toml --only registry --detailed-exitcode")]
    Plan(Plan),
    /// Continue an unfinished run
    ///
    /// Finished steps aren't repeated. If a change was interrupted, runbook checks on the host whether it was made. You
    /// can correct the runbook first; the differences are shown.
    #[command(after_help = "Examples:
  runbook resume             the newest unfinished run
  runbook resume 20261121    the run whose name begins with this
  runbook resume --file /media/stick/dr.toml    with a copy of the runbook, on another computer")]
    Resume(Resume),
    /// Undo what a run changed, the last change first
    ///
    /// A change is undone only if its target is still as the run left it. Otherwise runbook shows the conflict and
    /// overwrites nothing.
    #[command(after_help = "Examples:
  runbook undo                     the last run, or the newest unfinished one
  runbook undo --step registry     one of its steps
  runbook undo --redo              revert the last undo")]
    Undo(Undo),
    /// Show where a run stopped, and which command continues it
    Next(Next),
    /// Tell runbook that you did a step by hand; the step itself checks that
    Done(Done),
    /// Record the outcome of a change that runbook can't determine
    #[command(after_help = "Examples:
  runbook resolve 20261121 pool --done --because \"zpool status shows it\"
  runbook resolve 20261121 pool --not-done --because \"the disk is empty\"
  runbook resolve 20261121 maintenance --release    run what a held block left for its end")]
    Resolve(Resolve),
    /// Check a runbook for mistakes, and for plugins that aren't granted yet
    #[command(after_help = "Examples:
  runbook validate dr.toml
  runbook validate --json dr.toml | jq -r .message")]
    Validate(Validate),
    /// Update your copy of a recovery, keeping your answers and edits
    ///
    /// Merges the copy with the version that comes with this program, and shows the difference. The old files are kept
    /// in a folder next to it. If an edit of yours conflicts with the new version, nothing is changed.
    #[command(after_help = "Examples:
  runbook update dr.toml --diff              only show what would change
  runbook update dr.toml                     update it
  runbook update dr.toml --prefer shipped    in conflicts, take the new text")]
    Update(UpdateCopy),
    /// Explain an action: an example to paste, its inputs, and what an undo does
    #[command(after_help = "Examples:
  runbook explain               all actions
  runbook explain core/copy     one of them
  runbook explain copy          the same, if no other plugin has one")]
    Explain(Explain),
    /// Print the JSON Schema of runbooks, for editors
    #[command(after_help = "Example for an editor that reads `#:schema` comments in TOML:
  runbook schema > ~/.config/runbook.schema.json
  First line of the runbook:  #:schema ~/.config/runbook.schema.json")]
    Schema(Schema),
    /// List the runs of this computer
    Runs(Runs),
    /// Show what a run did: its steps, changes and diffs
    #[command(after_help = "Examples:
  runbook show            the last run
  runbook show 20261121   the last run whose name begins with this")]
    Show(Show),
    /// Repeat a run's plugins with the recorded answers, without any network
    ///
    /// Shows where a plugin that you changed since would act differently; the exit code is 10 then.
    #[command(after_help = "Examples:
  runbook replay                            the last run
  runbook replay 20261121 --step registry   one step of a run
  runbook replay --trace                    with every call, its grant and its time")]
    Replay(Replay),
    /// Write a report of a run for others, as Markdown or as an HTML page
    ///
    /// It has a timeline, the changes with their diffs, what was undone, and the recovery time compared with the
    /// runbook's target (`targets = { rto = "30m" }`). The page is a single file without scripts.
    #[command(after_help = "Examples:
  runbook report                               the last run, as Markdown
  runbook report 20261121 > dr-drill.md        the last run whose name begins with this
  runbook report --html dr-drill.html          the last run, as a page")]
    Report(Report),
    /// Check everything that a recovery needs, and say what to do first
    ///
    /// Logs in to each host, reads each secret, and runs each read-only step that can run today, which opens the
    /// backups. Lists what it couldn't check. Changes nothing.
    #[command(after_help = "Examples:
  runbook ready dr.toml")]
    Ready(Ready),
    /// Show whether you could recover today, for all runbooks in a folder
    ///
    /// Lists backups, test restores, recovery times, the last 30 nights, drift and unfinished runs, and says what to do
    /// next. Reads only stored results, unless --refresh is given. Exits with 10 if something needs attention.
    #[command(after_help = "Examples:
  runbook status
  runbook status ~/homelab --refresh --html status.html")]
    Status(Status),
    /// Practise a runbook on throw-away machines
    ///
    /// Each host gets a machine with its name and address, in a network of its own from which nothing else can be
    /// reached. They're deleted afterwards. Needs root, systemd-container, Podman or Incus, and, the first time,
    /// debootstrap.
    #[command(after_help = "Examples:
  runbook rehearse dr.toml
  runbook rehearse dr.toml --html rehearsal.html --keep")]
    Rehearse(Rehearse),
    /// Report what no longer matches the runbook, each difference once
    ///
    /// Makes a plan. If something new differs, the exit code is 10 and there is a short message; otherwise it is 0,
    /// without output.
    #[command(after_help = "Examples:
  runbook drift dr.toml
  runbook drift dr.toml --all                                    also what was reported before
  runbook drift dr.toml --accept registry --until 2027-01-31     don't report it until then
  runbook drift dr.toml --notify https://ntfy.sh/your-topic")]
    Drift(Drift),
    /// Write a systemd timer or a Kubernetes CronJob that checks for drift, or runs the runbook
    #[command(after_help = "Examples:
  runbook schedule dr.toml                                 check for drift every night
  runbook schedule backup.toml --exec --at 'sun 03:30'     run it every Sunday
  runbook schedule backup.toml --exec --on nas --ping URL  on a host that is always on
  runbook schedule --update                                after an edit, for such jobs
  runbook schedule dr.toml --kubernetes registry.lan/runbook:0.1.0 | kubectl apply -f -")]
    Schedule(Schedule),
    /// Print a recovery for paper: the order, the machines, and the commands to type by hand
    ///
    /// Only contacts a host to see what a backup holds. Prints no secrets, only where to find them.
    #[command(after_help = "Examples:
  runbook print dr.toml > dr.md
  runbook print dr.toml --html dr.html")]
    Print(Print),
    /// Copy a runbook with everything it needs into a folder, for a USB stick
    ///
    /// The folder works on any Linux computer without a network: `sh run exec`.
    #[command(after_help = "Examples:
  runbook bundle dr.toml /media/stick/dr
  runbook bundle dr.toml /media/stick/dr --secrets --program runbook-x86_64 --program runbook-aarch64")]
    Bundle(Bundle),
    /// Open the secrets of a bundle
    #[command(hide = true)]
    Unseal(Unseal),
    /// Inspect, write and test plugins
    #[command(subcommand)]
    Plugin(Plugin),
    /// Find, install and publish signed packs of plugins and recoveries
    #[command(subcommand)]
    Pack(Pack),
    /// Show what a runbook's plugins from others ask for, and grant it
    ///
    /// Writes runbook.lock beside the runbook, with the digests of its packs and plugins and what they may do. Without
    /// it, they don't run.
    #[command(after_help = "Examples:
  runbook grant dr.toml
  runbook grant dr.toml --yes              for scripts
  runbook grant --unused 20261121          what a run was granted but didn't use")]
    Grant(Grant),
    /// Show the status in a browser, and plan, run, resume and undo from there
    ///
    /// Prints a link with a random token, and listens only on this computer unless you say otherwise. Closing the
    /// browser or the server doesn't stop a run.
    #[command(after_help = "Examples:
  runbook serve
  runbook serve ~/runbooks --read-only
  runbook serve --behind-proxy --url https://runbook.home.example
  runbook serve --listen 192.168.1.5:8787 --tls-cert cert.pem --tls-key key.pem")]
    Serve(Serve),
    /// Carry out a task of `serve`
    #[command(hide = true)]
    ServeTask(ServeTask),
}

fn name_and_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("it must look like NAME=VALUE".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_help_lists_each_command() {
        let mut program = <super::Args as clap::CommandFactory>::command();
        let help = program.render_help().to_string();
        let names =
            help.lines().filter_map(|it| it.strip_prefix("  ")?.split("  ").next()).flat_map(|it| it.split(", "));
        let names = Vec::from_iter(names.chain(["help"]));
        for command in program.get_subcommands().filter(|it| !it.is_hide_set()) {
            assert!(names.contains(&command.get_name()), "{}", command.get_name());
        }
    }

    use clap::{CommandFactory as _, Parser as _};

    #[test]
    fn the_command_line_is_consistent() {
        super::Args::command().debug_assert();
    }

    /// Returns the commands in a page's code blocks: the lines that start with `runbook`, without comments.
    fn commands(page: &str) -> Vec<String> {
        let blocks = page
            .split("```")
            .skip(1)
            .step_by(2)
            .filter(|block| ["sh\n", "console\n"].iter().any(|language| block.starts_with(language)));
        let lines = blocks.flat_map(str::lines).map(|line| line.trim_start_matches("$ ").trim());
        let lines = lines.filter(|line| line.starts_with("runbook "));
        let bare = |line: &str| {
            line.split(" #").next().and_then(|line| line.split([';', '>', '|']).next()).unwrap_or_default().to_owned()
        };
        lines.map(bare).collect()
    }

    /// Splits a command into words, as a shell would if only quotes mattered.
    fn words(command: &str) -> Vec<String> {
        let (mut words, mut quote) = (vec![String::new()], None);
        for c in command.chars() {
            match (c, quote) {
                ('"' | '\'', None) => quote = Some(c),
                (c, Some(open)) if c == open => quote = None,
                (c, None) if c.is_whitespace() => words.push(String::new()),
                (c, _) => words.last_mut().expect("there is one").push(c),
            }
        }
        words.retain(|word| !word.is_empty());
        words
    }

    #[test]
    fn each_command_of_the_manual_exists() {
        let here = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let root = here.ancestors().find(|folder| folder.join("docs/guides").exists()).expect("the manual is there");
        let docs = ["getting-started", "guides", "reference", "internals"]
            .into_iter()
            .flat_map(|part| std::fs::read_dir(root.join("docs").join(part)).expect("the manual is there"));
        let pages = docs.map(|entry| entry.expect("it can be listed").path());
        let pages = pages.chain(["README.md", "plugins/README.md"].map(|name| root.join(name)));
        let mut tried = 0;
        for path in pages {
            let text = std::fs::read_to_string(&path).expect("it can be read");
            for command in commands(&text) {
                let words = words(&command).into_iter();
                let words = words.map(|word| if word == "RECORD" { "7".to_owned() } else { word });
                if let Err(error) = super::Args::try_parse_from(words) {
                    assert!(!error.use_stderr(), "{}: {command}: {error}", path.display());
                }
                tried += 1;
            }
        }
        assert!(tried > 50, "{tried}");
    }
}
