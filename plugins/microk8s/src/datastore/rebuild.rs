//! `rebuild`: gives stopped nodes a new datastore, made of what can be recovered from one node.
//!
//! All of them get the same files, so it doesn't matter which one wins the election.

use runbook_sdk::prelude::*;

use super::diagnose::Plan;
use super::facts::{Facts, Member, Role, python};
use super::loss::Loss;
use super::service::{folder, has_archive};
use super::survey::{Survey, read_all};

const STAGE: &str = include_str!("../../scripts/stage.py");
const CERTIFICATE: &str = include_str!("../../scripts/certificate.sh");
const CHECKSUMS: &str = include_str!("../../scripts/checksums.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the datastore.
    #[input(default = "/var/snap/microk8s/current/var/kubernetes/backend")]
    path: TargetPath,
    /// The archive that `microk8s/keep` has written on each of the stopped nodes.
    #[input(pattern = "^/.*\\.tgz$")]
    copy: TargetPath,
    /// The output `plan` of `microk8s/diagnose`.
    plan: Plan,
    /// The input `backup` of `microk8s/diagnose`.
    #[input(default = "", pattern = "^(/.*)?$")]
    backup: String,
}

/// The parts of a new datastore, for `scripts/stage.py`.
#[derive(Debug, Serialize)]
pub(super) struct Recipe {
    #[serde(skip)]
    pub(super) source: String,
    pub(super) snapshot: Option<String>,
    /// The index of the first entry after the snapshot.
    pub(super) first: u64,
    /// The marks of the entries.
    pub(super) marks: Vec<String>,
    /// The member for the first entry, if that has to be made anew.
    #[serde(skip_serializing_if = "Option::is_none")]
    founder: Option<Member>,
    term: u64,
    /// Counts as each node's vote in that term, so that none votes twice.
    voted_for: String,
    /// The text of cluster.yaml.
    cluster: String,
    reconfigure: bool,
}

pub(crate) fn converge(Wanted { path, copy, plan, backup }: Wanted) -> Result<()> {
    let machines = Machine::targets("nodes");
    let archive = format!("{}.new", &*copy);
    let mut waiting = Vec::new();
    for name in &plan.stop {
        let member = plan.members.iter().find(|member| member.host == *name);
        let Some((machine, member)) = named(&machines, name).ok().zip(member) else {
            invalid!("plan: {name} isn't one of the step's hosts, or no member")
        };
        if !is_replaced(machine, &path, &copy).observe()?.success() {
            waiting.push((machine, member));
        }
    }
    let mut holder = None;
    for machine in &machines {
        if has_archive(machine, &archive).observe()?.success() {
            holder = Some(machine);
        }
    }
    if !waiting.is_empty() {
        let facts = read_all(&machines, &path, &backup)?;
        // After an interruption, the folders may be half replaced, so only the archive counts.
        let source = match holder {
            Some(machine) => machine,
            None => {
                stage(&machines, &recipe(&facts, &plan)?, if backup.is_empty() { &path } else { &backup }, &archive)?
            }
        };
        holder = Some(source);
        let certified = Vec::from_iter(facts.iter().filter(|it| it.has_certificate()).map(|it| it.node.as_str()));
        let donor = match certified.first() {
            Some(name) => named(&machines, name)?,
            None => make_certificate(named(&machines, &plan.source)?, &path)?,
        };
        let lacks_it = |machine: &Machine| machine.name() != donor.name() && !certified.contains(&&*machine.name());
        for (machine, _) in waiting.iter().filter(|(machine, _)| lacks_it(machine)) {
            copy_certificate(donor, machine, &path)?;
        }
        let content = source.files().source(&archive).if_known()?;
        for (machine, member) in waiting {
            let replace = folder(machine, "replace", &path, &copy).arg(as_yaml(member, "", ""));
            let replace = match &content {
                Some(content) => replace.stdin_from(content),
                None => replace,
            };
            let checksums = machine.cmd(["sh", "-c", CHECKSUMS, "checksums", &path]).privileged();
            let origin = if backup.is_empty() { source.name() } else { "the backup".to_owned() };
            replace
                .change(format!("replace the datastore of {} with the data of {origin}", member.host))
                .done_when(is_replaced(machine, &path, &copy))
                .undo(folder(machine, "restore", &path, &copy))
                .checked_by(checksums)
                .alters([format!("path:{}", &*path)])
                .run()?;
        }
    }
    if let Some(machine) = holder {
        let remove = machine.cmd(["rm", "-f", &archive]).privileged().change(format!("remove {archive}"));
        remove.harmless().alters([format!("path:{archive}")]).run()?;
    }
    Ok(())
}

fn named<'m>(machines: &'m [Machine], name: &str) -> Result<&'m Machine> {
    let found = machines.iter().find(|machine| machine.name() == name);
    found.ok_or_else(|| Error::invalid(format!("plan: {name} isn't one of the step's hosts")))
}

fn is_replaced<'a>(machine: &'a Machine, path: &str, copy: &str) -> Cmd<'a> {
    let marker = format!("{path}/recovered");
    machine.cmd(["grep", "-qsxF", copy, &marker]).privileged().reads([format!("path:{marker}")])
}

/// Judges the data once more, since nodes may have written between the question and their stop.
pub(super) fn recipe(facts: &[Facts], plan: &Plan) -> Result<Recipe> {
    let survey = Survey::new(facts)?;
    let Some(mut source) = survey.node(&plan.source) else {
        invalid!("plan: {} isn't a control-plane node", plan.source)
    };
    if !plan.is_repair() && !plan.is_chosen {
        let newest = survey.newest()?;
        if source.data.writes_beyond(&newest.data) == 0 && newest.data.writes_beyond(&source.data) > 0 {
            source = newest;
        }
    }
    let data = if plan.is_repair() { &source.loadable } else { &source.data };
    let has_lost_more = plan.lost.is_some_and(|lost| Loss::of(source, &survey).count > lost);
    if has_lost_more || data.end() < plan.last_index.max(1) {
        conflict!(
            "the datastores have changed since they were judged, and more would be lost. Undo this run, and start a new one"
        );
    }
    // A higher term would depose the leader of a cluster that serves.
    let voters = survey.nodes.iter().filter(|node| !plan.is_repair() || node.name() == source.name());
    let member = plan.members.iter().find(|member| member.host == source.name());
    Ok(Recipe {
        source: source.name().to_owned(),
        snapshot: data.snapshot.map(|one| one.name.clone()),
        first: data.base() + 1,
        marks: data.entries.range(data.base() + 1..).map(|(_, (entry, _))| entry.mark.clone()).collect(),
        founder: super::founding::founder(&source.facts.folder).cloned(),
        term: voters.map(|node| node.facts.folder.highest_term()).max().unwrap_or_default(),
        voted_for: member.map_or("0".to_owned(), |member| member.id.clone()),
        cluster: plan.members.iter().map(|member| as_yaml(member, "- ", "  ")).collect(),
        reconfigure: plan.reconfigure,
    })
}

fn stage<'m>(machines: &'m [Machine], recipe: &Recipe, path: &str, archive: &str) -> Result<&'m Machine> {
    let source = named(machines, &recipe.source)?;
    let members = if recipe.reconfigure { ", with the new members," } else { "" };
    let pack = python(source, "stage", STAGE).args([path, archive]).stdin(serde_json::to_string(recipe)?);
    let pack = pack.change(format!("pack the whole entries{members} into {archive}"));
    pack.done_when(has_archive(source, archive)).harmless().alters([format!("path:{archive}")]).run()?;
    Ok(source)
}

/// Makes a new certificate on a node, and returns that node. The members only use it among themselves.
fn make_certificate<'m>(machine: &'m Machine, path: &str) -> Result<&'m Machine> {
    let script = |verb: &str| machine.cmd(["sh", "-c", CERTIFICATE, verb, path]).privileged();
    let files = ["cluster.crt", "cluster.key"].map(|name| format!("path:{path}/{name}"));
    let make = script("make").change(format!("make a new certificate in {path}"));
    make.done_when(script("is-whole").reads(&files)).harmless().alters(&files).run()?;
    Ok(machine)
}

/// Gives a node the cluster's certificate and key.
fn copy_certificate(donor: &Machine, machine: &Machine, path: &str) -> Result<()> {
    machine.files().directory(path).ensure()?;
    for file in ["cluster.crt", "cluster.key"].map(|name| format!("{path}/{name}")) {
        let content = donor.files().source(&file)?;
        let group = donor.files().stat(&file)?.map(|stat| stat.group);
        let summary = format!("copy {file} from {} to {}", donor.name(), machine.name());
        machine.files().file(file).copy_of(&content).mode(0o660).group(group).summary(summary).ensure()?;
    }
    Ok(())
}

/// Formats a member as go-dqlite does, with a prefix for the first line and one for the others.
fn as_yaml(member: &Member, first: &str, rest: &str) -> String {
    let role = match member.role {
        Role::Voter => 0,
        Role::Standby => 1,
        Role::Spare => 2,
    };
    let quote = if member.address.starts_with('[') { "'" } else { "" };
    format!("{first}Address: {quote}{}{quote}\n{rest}ID: {}\n{rest}Role: {role}\n", member.address, member.id)
}
