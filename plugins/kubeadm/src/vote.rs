//! `vote`: a worker gets a member of etcd, so that two control-plane nodes survive the loss of any machine.
//!
//! It joins as a learner: with a vote, it would count before it runs. Its manifest is that of another member, with its own name and address, so
//! that image and options always fit the cluster.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::group::State;
use crate::nodes::{ALTERS, change, etcdctl, look, votes_missing};

/// The `with` of the step, which is empty, since `on` names the machine.
#[derive(Input)]
pub(crate) struct Nothing {}

const AUTHORITY: &str = "/etc/kubernetes/pki/etcd/ca.crt";
const CERTIFICATE: &str = "/etc/kubernetes/pki/etcd/server.crt";
const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

#[derive(Deserialize)]
struct List {
    members: Vec<Member>,
}

/// A member of etcd.
#[derive(Debug, Clone, Deserialize)]
struct Member {
    /// Empty as long as it never ran.
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs", default)]
    peers: Vec<String>,
    #[serde(rename = "isLearner", default)]
    learner: bool,
}

impl Member {
    fn peer(&self) -> &str {
        self.peers.first().map(String::as_str).unwrap_or_default()
    }
}

fn members(member: &Machine) -> Result<Vec<Member>> {
    let list = etcdctl(member, "run", &["member", "list", "-w", "json"]).observe()?;
    Ok(list.ok().context("etcd doesn't list its members, so it has no quorum")?.json::<List>()?.members)
}

pub(crate) fn converge(_: Nothing) -> Result<()> {
    let (machine, member) = (Machine::target("host")?, Machine::target("member")?);
    let state = State::of(&machine, None)?;
    if state.data.iter().any(|path| path.ends_with("/kube-apiserver.yaml")) {
        invalid!("{} is in the control plane, and votes already: name a worker", machine.name());
    }
    let name = machine.facts()?.hostname.to_lowercase();
    let other = member.facts()?.hostname.to_lowercase();
    let list = members(&member)?;
    let Some(peer) = list.iter().find(|one| one.name == other).map(|one| one.peer().to_owned()) else {
        fail!("etcd has no member {other}, which is the host name of {}: name a control-plane node", member.name())
    };
    let address_of = |peer: &str| peer.trim_start_matches("https://").trim_end_matches(":2380").to_owned();
    let old = address_of(&peer);
    let own = look(&machine, "address", &[&old]).observe()?.ok()?.text();
    let url = format!("https://{own}:2380");
    let known = list.iter().find(|one| one.peer() == url);
    if known.is_none_or(|one| one.learner) {
        judge(&state, &member, &list, known.is_some())?;
    }

    let key = change(&machine, "key", &[]).change("make a key for etcd").done_when(look(&machine, "key", &[]));
    key.harmless().alters(["path:/etc/kubernetes/pki/etcd"]).run()?;
    let (files, its) = (machine.files(), member.files());
    files.file(AUTHORITY).text(its.read_text(AUTHORITY)?).mode(0o644).ensure()?;
    if !look(&machine, "valid", &[&own]).observe()?.success() {
        let request = look(&machine, "request", &[&name, &own]).observe()?.ok()?.text();
        let certificate = look(&member, "sign", &[]).stdin(request + "\n").observe()?.ok()?.text();
        files.file(CERTIFICATE).text(certificate + "\n").mode(0o644).ensure()?;
    }

    let listed = || etcdctl(&member, "listed", &[&url]);
    let add = etcdctl(&member, "add", &[&url, &name]).change(format!("let {name} join etcd, without a vote yet"));
    let add = add
        .done_when(listed())
        .undo_if(listed(), etcdctl(&member, "remove", &[&url]))
        .checked_by(listed())
        .alters(["etcd"]);
    let is_planned = add.run()? == Outcome::Planned;
    let made = look(&machine, "room", &[]).reads(["path:/var/lib/etcd"]);
    let room = change(&machine, "room", &[]).change("make a folder for the data of etcd").done_when(made.clone());
    // An undo comes here once the manifest is gone. The next try needs an empty folder.
    room.undo(change(&machine, "aside", &[])).checked_by(made).alters(["path:/var/lib/etcd"]).run()?;
    let model = its.read_text(MANIFEST)?;
    let mine = files.read_text_if_found(MANIFEST)?;
    // Once it has data, the list of members in it counts no more.
    if mine.as_deref().is_none_or(|mine| image(mine) != image(&model)) {
        // It stops for a moment. If it's the only one in trouble, the new manifest may be what it needs.
        let client_url = format!("https://{own}:2379");
        if mine.is_some()
            && let Some(trouble) = votes_missing(&member)?.filter(|trouble| !trouble.is_only(&client_url))
        {
            fail!("{trouble}. Bring it back first, since {name} has to restart its etcd");
        }
        let mut all: Vec<(String, String)> =
            list.iter().filter(|one| one.peer() != url).map(|one| (one.name.clone(), one.peer().to_owned())).collect();
        all.push((name.clone(), url.clone()));
        let manifest = adapted(&model, (&other, &old), (&name, &own), &all);
        files.file(MANIFEST).text(manifest).mode(0o600).ensure()?;
    }
    if !is_planned {
        wait_until(&format!("etcd to run on {name}"), Period::minutes(10), Period::seconds(3), || {
            let is_there = members(&member)?.iter().any(|one| one.peer() == url && !one.name.is_empty());
            Ok(if is_there { Probe::Ready(()) } else { Probe::NotYet("its member has not started".to_owned()) })
        })?;
    }
    let promote = etcdctl(&member, "promote", &[&url]).change(format!("give {name} its vote"));
    // An undo removes the member, and its vote with it.
    let promote = promote.done_when(etcdctl(&member, "voter", &[&url])).harmless().alters(ALTERS);
    if promote.run()? == Outcome::Planned {
        return Ok(());
    }
    wait_until("all members of etcd to be healthy", Period::minutes(3), Period::seconds(3), || {
        Ok(votes_missing(&member)?.map_or(Probe::Ready(()), |trouble| Probe::NotYet(trouble.to_string())))
    })
}

/// Refuses a vote that wouldn't make the cluster stronger, or that would come while a member is down.
fn judge(own: &State, member: &Machine, list: &[Member], is_learner: bool) -> Result<()> {
    let place = &own.host;
    ensure!(own.is_member(), "{place} is in no cluster: let it join with `kubeadm/join` first");
    if !is_learner {
        if let Some(data) = own.data.iter().find(|path| path.contains("/etcd/")) {
            conflict!("{place} has data of a member that was removed, and can't start with them: move {data} away");
        }
        if let Some(why) = useless(list.iter().filter(|one| !one.learner).count()) {
            invalid!("{why}");
        }
    }
    match votes_missing(member)? {
        // A learner that has not started is what is being mended.
        Some(trouble) if !is_learner => fail!("{trouble}. Bring it back before anybody else joins"),
        _ => Ok(()),
    }
}

/// Returns the reason why one more vote wouldn't help.
fn useless(voters: usize) -> Option<String> {
    let survives = |voters: usize| voters.saturating_sub(1) / 2;
    match voters {
        1 => Some(
            "etcd has 1 member. With 2, both would be needed, and the loss of either would stop the cluster: let a second machine join the control \
             plane first"
                .to_owned(),
        ),
        _ if survives(voters + 1) > survives(voters) => None,
        _ => Some(format!(
            "etcd has {voters} members, and survives the loss of {}. With {} it would survive no more, and need one more to agree",
            survives(voters),
            voters + 1
        )),
    }
}

fn image(manifest: &str) -> Option<&str> {
    manifest.lines().find_map(|line| line.trim().strip_prefix("image: "))
}

/// The manifest of another member, for this one.
fn adapted(model: &str, from: (&str, &str), to: (&str, &str), members: &[(String, String)]) -> String {
    let all = members.iter().map(|(name, peer)| format!("{name}={peer}")).collect::<Vec<_>>().join(",");
    let mut text = String::new();
    for line in model.lines() {
        let start = &line[..line.len() - line.trim_start().len()];
        let line = match line.trim_start() {
            flag if flag.starts_with("- --initial-cluster-state=") => continue,
            flag if flag.starts_with("- --initial-cluster=") => {
                format!("{start}- --initial-cluster={all}\n{start}- --initial-cluster-state=existing")
            }
            flag if flag == format!("- --name={}", from.0) => format!("{start}- --name={}", to.0),
            // One certificate for both purposes.
            _ => {
                line.replace(&format!("//{}:", from.1), &format!("//{}:", to.1)).replace("/etcd/peer.", "/etcd/server.")
            }
        };
        text.push_str(&line);
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::nodes::CHANGE;

    #[test]
    fn an_undo_keeps_the_data_and_makes_room() {
        let place = std::env::temp_dir().join(format!("runbook-vote-{}", std::process::id()));
        let script = CHANGE.replace("/var/lib/", &format!("{}/", place.display()));
        let sh = |word: &str| Command::new("sh").args(["-e", "-c", &script, word]).output().unwrap();
        assert!(sh("room").status.success());
        std::fs::write(place.join("etcd/member/db"), "data").unwrap();
        // The second time, there is nothing to move.
        for _ in 0..2 {
            let output = sh("aside");
            assert!(output.status.success(), "{output:?}");
        }
        let left: Vec<_> = std::fs::read_dir(&place).unwrap().map(Result::unwrap).collect();
        assert!(left.len() == 1 && left[0].file_name().to_string_lossy().starts_with("etcd.undone-"), "{left:?}");
        assert_eq!(std::fs::read_to_string(left[0].path().join("member/db")).unwrap(), "data");
        std::fs::remove_dir_all(&place).unwrap();
    }

    #[test]
    fn only_an_odd_number_is_stronger() {
        assert!(useless(1).unwrap().contains("both would be needed"));
        assert_eq!((useless(2), useless(4)), (None, None));
        assert!(useless(3).unwrap().contains("survives the loss of 1. With 4 it would survive no more"));
    }

    #[test]
    fn a_manifest_is_taken_over() {
        let model = "    - --initial-cluster=a=https://10.0.0.1:2380\n    - --listen-peer-urls=https://10.0.0.1:2380\n    - --name=a\n    \
                     - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key\n    image: registry.k8s.io/etcd:3.6.5-0\n";
        let members = [("a", "https://10.0.0.1:2380"), ("c", "https://10.0.0.3:2380")];
        let members = members.map(|(name, peer)| (name.to_owned(), peer.to_owned()));
        let wanted = "    - --initial-cluster=a=https://10.0.0.1:2380,c=https://10.0.0.3:2380\n    - --initial-cluster-state=existing\n    \
                      - --listen-peer-urls=https://10.0.0.3:2380\n    - --name=c\n    - --peer-key-file=/etc/kubernetes/pki/etcd/server.key\n    \
                      image: registry.k8s.io/etcd:3.6.5-0\n";
        assert_eq!(adapted(model, ("a", "10.0.0.1"), ("c", "10.0.0.3"), &members), wanted);
        assert_eq!(image(model), Some("registry.k8s.io/etcd:3.6.5-0"));
    }
}
