//! `cluster`: gives the disks to Ceph, and waits until each of them runs.

use runbook_sdk::Condition;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::ceph::{CONTROL_PLANE, Ceph, Osd, ROOK, cluster_ref, definition_ref, items, text};
use crate::disk::Disk;
use crate::node::Nodes;
use crate::survey::{ChosenDisk, DiskIds, DiskState, require_machines, survey};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The disks of each host, such as { node1 = ["/dev/disk/by-id/..."] }. They must be empty, or Ceph's own.
    disks: DiskIds,
    /// The number of machines that keep all data. If the pool has more, that stays.
    #[input(default = 2, minimum = 2, maximum = 10)]
    copies: u64,
    /// The image of a new Ceph. One that exists keeps its own.
    #[input(default = "quay.io/ceph/ceph:v19.2.3", image = "name")]
    image: String,
    /// How long Rook may take to start all disks.
    #[input(default = "30m")]
    timeout: Period,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machines, cluster) = (Machine::targets("nodes"), Cluster::target()?);
    cluster
        .wait(&definition_ref(), &Condition::Exists, Period::seconds(30))
        .context("checking that Rook is installed")?;
    let ceph = Ceph::read(&cluster)?;
    let copies = ceph.copies(wanted.copies);
    require_machines(copies, machines.len())?;
    ensure!(
        ceph.cluster.is_some() || ceph.has_key_type || !has_new_keys(&wanted.image),
        "{} has a new type of keys, which this Rook doesn't know. Upgrade Rook to 1.19.10 or 1.20.6 first",
        wanted.image
    );
    let disks = survey(&machines, &wanted.disks, &ceph, None)?;
    let monitors = Nodes::read(&cluster)?.monitors(ceph.cluster.as_ref());

    let spec = changes(&ceph, &disks, copies, monitors);
    let new = disks.iter().filter(|one| one.state == DiskState::Empty);
    let new: Vec<String> = new.map(|one| format!("{} of {}", one.disk.id, one.host)).collect();
    let mut parts = if new.is_empty() { Vec::new() } else { vec![format!("give Ceph {}", new.join(", "))] };
    let others = [
        (new.is_empty() && !spec["storage"].is_null(), "update Ceph's list of disks".to_owned()),
        (!spec["mon"].is_null(), format!("set the number of monitors to {monitors}")),
        (!spec["cephConfig"].is_null(), format!("let new pools keep {copies} copies")),
    ];
    parts.extend(others.into_iter().filter_map(|(applies, part)| applies.then_some(part)));
    let summary = parts.join("; ");
    if ceph.cluster.is_none() {
        cluster.apply(&manifest(spec, &wanted.image))?.summary(summary).run()?;
    } else if spec != json!({}) {
        // A patch keeps the settings that people have made, and doesn't mind who wrote the list of nodes last.
        cluster.patch_merge(&cluster_ref(), &json!({ "spec": spec })).summary(summary).run()?;
    }
    wait_until("Ceph to run all disks", wanted.timeout, Period::seconds(3), || probe(&cluster, &disks))
}

/// True if the tag of an image names a Ceph with keys of the type AES256K.
pub(crate) fn has_new_keys(image: &str) -> bool {
    let tag = image.rsplit_once(":v").map_or("", |(_, tag)| tag);
    let version = Vec::from_iter(tag.split(['.', '-', '@']).map_while(|number| number.parse::<u32>().ok()));
    matches!(version[..], [19, 2, (6..), ..] | [20, 2, (4..), ..] | [(21..), ..])
}

/// Returns the fields of `spec` that depend on the disks and nodes, as far as they have to change.
fn changes(ceph: &Ceph, disks: &[ChosenDisk<'_>], copies: u64, monitors: u64) -> Value {
    let now = ceph.cluster.as_ref().map_or(&Value::Null, |cluster| &cluster["spec"]);
    let machines: Vec<&[ChosenDisk<'_>]> = disks.chunk_by(|one, next| one.host == next.host).collect();
    let mut spec = json!({});

    let named = ceph.nodes().flat_map(|node| items(&node["devices"])).count();
    if named != disks.len() || disks.iter().any(|one| ceph.entry_of(&one.host, &one.disk).is_none()) {
        spec["storage"] = json!({ "nodes": machines.iter().map(|own| node_entry(ceph, own)).collect::<Vec<_>>() });
    }
    if now.is_null() || (now["mon"]["count"] == 1 && monitors > 1) {
        spec["mon"] = json!({ "count": monitors });
    }
    // Kernels before 7.0 can't mount volumes with the newer type.
    if now.is_null() && ceph.has_key_type {
        spec["security"] = json!({ "cephx": { "csi": { "keyType": "aes" } } });
    }
    // Ceph's own pools have 3 copies otherwise, so on two machines it would never be healthy.
    let size: u64 = text(&now["cephConfig"]["global"]["osd_pool_default_size"]).parse().unwrap_or(3);
    if ceph.has_config && (now.is_null() || size < copies || size > machines.len() as u64) {
        spec["cephConfig"] = json!({ "global": { "osd_pool_default_size": copies.to_string() } });
    }
    spec
}

/// Returns the entry for the disks of one node, with the settings that it and they have already.
fn node_entry(ceph: &Ceph, disks: &[ChosenDisk<'_>]) -> Value {
    let host = disks.first().map_or("", |one| one.host.as_str());
    let mut entry = ceph.nodes().find(|node| node["name"] == host).cloned().unwrap_or(json!({ "name": host }));
    let device =
        |one: &ChosenDisk<'_>| ceph.entry_of(host, &one.disk).cloned().unwrap_or(json!({ "name": one.disk.id }));
    entry["devices"] = disks.iter().map(device).collect();
    entry
}

fn manifest(mut spec: Value, image: &str) -> Value {
    spec["cephVersion"] = json!({ "image": image });
    spec["dataDirHostPath"] = json!("/var/lib/rook");
    spec["mon"]["allowMultiplePerNode"] = json!(false);
    spec["mgr"] = json!({ "count": 2 });
    spec["dashboard"] = json!({ "enabled": true, "ssl": true });
    spec["placement"] = json!({ "all": { "tolerations": [{ "key": CONTROL_PLANE, "operator": "Exists" }] } });
    spec["priorityClassNames"] =
        json!({ "mon": "system-node-critical", "osd": "system-node-critical", "mgr": "system-cluster-critical" });
    spec["storage"]["useAllNodes"] = json!(false);
    spec["storage"]["useAllDevices"] = json!(false);
    let metadata = json!({ "name": ROOK, "namespace": ROOK });
    json!({ "apiVersion": "ceph.rook.io/v1", "kind": "CephCluster", "metadata": metadata, "spec": spec })
}

/// Rook skips a disk that it can't use without an error. So the label on each disk must be that of an OSD that runs.
fn probe(cluster: &Cluster, disks: &[ChosenDisk<'_>]) -> Result<Probe<()>> {
    let osds = Osd::list(cluster)?;
    let osd_on = |disk: &Disk| osds.iter().find(|osd| disk.has_osd(&osd.uuid));
    for ChosenDisk { machine, host, disk, .. } in disks {
        let osd = match osd_on(disk) {
            None if !osds.is_empty() => match Disk::read(machine, &disk.id) {
                Ok(now) => osd_on(&now),
                // The disk's id is gone for a moment while udev reads it anew.
                Err(error) if error.kind() == Kind::Failed => return Ok(Probe::NotYet(error.message().to_owned())),
                Err(error) => return Err(error),
            },
            found => found,
        };
        let (missing, source) = match osd {
            Some(osd) if osd.is_ready => continue,
            Some(osd) => ("doesn't run", format!("deployment/{}", osd.name)),
            None => ("has no OSD", format!("job/rook-ceph-osd-prepare-{host}")),
        };
        return Ok(Probe::NotYet(format!("{} of {host} {missing}\nSee `kubectl -n {ROOK} logs {source}`", disk.id)));
    }
    Ok(Probe::Ready(()))
}
