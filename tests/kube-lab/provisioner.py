"""provisioner.py SERVER PKI FOLDER: a stand-in for the provisioners of MicroK8s' hostpath-storage and OpenEBS' local volumes.

It follows the protocol of sig-storage-lib-external-provisioner: a claim gets a volume once the scheduler has chosen its node, and a
released volume with the policy Delete goes with its data. A volume is a folder in FOLDER, or in the one that the annotation `lab/volumes`
of the claim's namespace names.
"""

import json
import shutil
import ssl
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

Object = dict[str, Any]

# The kind of volume that each provisioner makes.
SOURCES = {"microk8s.io/hostpath": "hostPath", "openebs.io/local": "local"}
OURS = "lab/provisioned"

server, pki, default_folder = sys.argv[1:]
tls = ssl.create_default_context(cafile=f"{pki}/ca.crt")
tls.load_cert_chain(f"{pki}/provisioner.crt", f"{pki}/provisioner.key")
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))


def request(path: str, method: str = "GET", body: Object | None = None) -> HTTPResponse:
    data = json.dumps(body).encode() if body else None
    headers = {"Content-Type": "application/json"}
    response: HTTPResponse = opener.open(
        urllib.request.Request(f"{server}/api/v1/{path}", data, headers, method=method)
    )
    return response


def provision(claim: Object) -> None:
    meta, spec = claim["metadata"], claim["spec"]
    notes = meta.get("annotations", {})
    node, provisioner = (
        notes.get("volume.kubernetes.io/selected-node"),
        notes.get("volume.kubernetes.io/storage-provisioner"),
    )
    if not node or provisioner not in SOURCES or spec.get("volumeName") or meta.get("deletionTimestamp"):
        return
    namespace = json.load(request(f"namespaces/{meta['namespace']}"))["metadata"]
    folder = Path(namespace.get("annotations", {}).get("lab/volumes", default_folder), f"pvc-{meta['uid']}")
    if folder.exists():
        return
    folder.mkdir(parents=True)
    folder.chmod(0o777)
    on_the_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    volume = {
        "metadata": {
            "name": folder.name,
            "labels": {OURS: "yes", "test": meta["namespace"]},
            "annotations": {"pv.kubernetes.io/provisioned-by": provisioner},
        },
        "spec": {
            "capacity": spec["resources"]["requests"],
            "accessModes": spec["accessModes"],
            "storageClassName": spec["storageClassName"],
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
            | {key: meta[key] for key in ("namespace", "name", "uid")},
            SOURCES[provisioner]: {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_the_node]}},
        },
    }
    request("persistentvolumes", "POST", volume).close()


def reclaim(volume: Object) -> None:
    meta, spec = volume["metadata"], volume["spec"]
    is_due = volume["status"].get("phase") == "Released" and spec["persistentVolumeReclaimPolicy"] == "Delete"
    if is_due and OURS in meta.get("labels", {}) and not meta.get("deletionTimestamp"):
        shutil.rmtree(spec.get("local", spec.get("hostPath"))["path"], ignore_errors=True)
        request(f"persistentvolumes/{meta['name']}", "DELETE").close()


def follow(kind: str, handle: Callable[[Object], None]) -> None:
    """Handles every object of a kind, and each change of one. A new watch begins with all objects again."""
    while True:
        try:
            with request(f"{kind}?watch=true") as events:
                for event in map(json.loads, events):
                    if event["type"] in ("ADDED", "MODIFIED"):
                        handle(event["object"])
        except OSError as error:
            print(f"{kind}: {error}", flush=True)
            time.sleep(1)


threading.Thread(target=follow, args=("persistentvolumes", reclaim), daemon=True).start()
follow("persistentvolumeclaims", provision)
