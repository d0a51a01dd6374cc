"""The state of the mock Talos nodes, and the rules by which it changes. `cluster.py VERSION` upgrades their Kubernetes.

The rules and error texts follow siderolabs/talos v1.12.6: internal/app/machined/internal/server/v1alpha1/v1alpha1_server.go and
internal/pkg/etcd/etcd.go. Members count as in the real etcd: without more than half of them there is no leader. A node that is reset while its vote is
needed does what write-ups tell of: the command fails, and the node is wiped all the same. A node that restarts doesn't answer the next call.

/srv/talos/state.json has:

  nodes        by address: version, kubelet, image (its installer), role ("controlplane", "worker"), type (in its configuration, if that differs),
               etcd (a file of /srv/talos/data; null: no data),
               index (how far they go), off, down (calls to come), disk (of a volume that only etcd has), alone (cut off from the others),
               late (calls to come until it is ready), installed_from (the installer of its last upgrade), extensions (versions, by name),
               waits (the latest event of an etcd that doesn't run), fresh (in maintenance mode)
  members      addresses of etcd's members, by id
  done         the upgrades so far
  no_snapshot  without a leader, etcd gives no snapshot
  gone         addresses that discovery still lists, of nodes that are off; `health` fails for them
  cancelled    the node cancels `health` after its first check
  starts_with  the data that etcd has after a bootstrap, whatever it was given
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

FOLDER = Path("/srv/talos")
FILE = FOLDER / "state.json"


class Refused(Exception):
    """A node's error, with the name of its gRPC status."""

    def __init__(self, text: str, status: str = "UNKNOWN") -> None:
        super().__init__(text)
        self.status = status


def minor(version: str) -> int:
    """1.x comes after 0.14."""
    major, number, *_ = version.removeprefix("v").split(".")
    return int(number) + 15 * int(major)


class Cluster:
    def __init__(self, state: dict[str, Any]) -> None:
        self.state = state
        self.nodes: dict[str, dict[str, Any]] = state["nodes"]
        self.members: dict[str, str] = state["members"]

    def healthy(self) -> list[str]:
        up = [address for address, node in self.nodes.items() if not node.get("off") and not node.get("down")]
        return [address for address in self.members.values() if address in up and self.runs_etcd(address)]

    def runs_etcd(self, address: str) -> bool:
        return bool(self.nodes[address]["etcd"]) and not self.nodes[address].get("waits")

    def has_leader(self) -> bool:
        return len(self.healthy()) * 2 > len(self.members)

    def knows_leader(self, address: str) -> bool:
        return self.runs_etcd(address) and self.has_leader() and not self.nodes[address].get("alone")

    def control_plane(self) -> dict[str, dict[str, Any]]:
        """Gives the control-plane nodes that are on."""
        return {at: node for at, node in self.nodes.items() if node["role"] == "controlplane" and not node.get("off")}

    def member_id(self, address: str) -> str:
        return next((number for number, member in self.members.items() if member == address), "0")

    def file(self, address: str) -> bytes:
        return (FOLDER / "data" / str(self.nodes[address]["etcd"])).read_bytes()

    def data(self, address: str) -> bytes:
        if not self.runs_etcd(address):
            raise Refused("failed to create etcd client: connection refused")
        return self.file(address)

    def require_leader(self, address: str) -> None:
        self.data(address)
        if not self.knows_leader(address):
            raise Refused("etcdserver: no leader")

    def machine_config(self, address: str) -> str:
        """Gives the text that `talosctl gen config` wrote, with the node's own images."""
        node = self.nodes[address]
        text = (FOLDER / f"{node['role']}.yaml").read_text()
        text = re.sub(r"(?m)^    type: \w+", f"    type: {node.get('type', node['role'])}", text)
        text = re.sub(r"/kubelet:v[0-9.]+", f"/kubelet:v{node['kubelet']}", text)
        return re.sub(r"\S+/installer:\S+", f"{node.get('image', 'ghcr.io/siderolabs/installer')}:v1.0.0", text)

    def configure(self, address: str, text: str) -> None:
        """Installs Talos, if the text is the configuration that the node of this address had."""
        if text.strip() != self.machine_config(address).strip():
            raise Refused("failed to parse config", "INVALID_ARGUMENT")
        self.nodes[address] |= {"fresh": False, "down": 2}

    def leave(self, address: str) -> None:
        self.require_leader(address)
        del self.members[self.member_id(address)]
        self.nodes[address]["etcd"] = None

    def reset(self, address: str, graceful: bool, reboot: bool, labels: list[str]) -> str:
        """Returns the error with which the reset ends after the node has accepted it, if any."""
        node, leaves = self.nodes[address], graceful and address in self.members.values()
        if "ETCD" in labels and not node.get("disk"):
            raise Refused('failed to reset: volume "ETCD" is not located')
        fails = leaves and len(self.healthy()) - 1 <= len(self.members) // 2
        if leaves and not fails:
            self.leave(address)
        if not labels or ("ETCD" if node.get("disk") else "EPHEMERAL") in labels:
            node |= {"etcd": None, "index": 0, "waits": None}
        node |= {"down": 1} if reboot or fails else {"off": True}
        if not any(other["etcd"] for other in self.control_plane().values()):
            self.members.clear()
        return "failed to leave cluster: etcdserver: re-configuration failed due to not enough started members" * fails

    def bootstrap(self, address: str, raw: bytes, skip_hash_check: bool) -> None:
        if self.nodes[address]["etcd"]:
            raise Refused("etcd data directory is not empty", "ALREADY_EXISTS")
        if hashlib.sha256(raw[:-32]).digest() == raw[-32:]:
            raw = raw[:-32]
        elif not skip_hash_check:
            raise Refused("snapshot missing hash but --skip-hash-check=false")
        name = next((file.name for file in (FOLDER / "data").iterdir() if file.read_bytes() == raw), "other data")
        # The others join by themselves.
        for number, (other, node) in enumerate(self.control_plane().items(), 1):
            if node["etcd"]:
                raise Refused(f"{other} still has data: two clusters")
            node |= {"etcd": self.state.get("starts_with", name), "index": 1}
            self.members[f"{number}" * 16] = other

    def upgrade(self, address: str, image: str, preserve: bool) -> None:
        node, (installer, to) = self.nodes[address], image.rsplit(":", 1)
        # A real node doesn't check these two, but they would go wrong there.
        if (client := (FOLDER / "client").read_text().strip()) != node["version"]:
            raise Refused(f"the node has {node['version']}, and talosctl is {client}")
        if any(other.get("late") for other in self.nodes.values()):
            raise Refused("the node before isn't ready yet")
        if installer == "ghcr.io/siderolabs/installer" and minor(to) >= minor("1.14"):
            raise Refused(f'error validating installer image "{image}": not found')
        if minor(to) > minor(node["version"]) + 1:
            raise Refused(f'error validating installer image "{image}": {node["version"]} is too old')
        if node["role"] == "controlplane" and minor(node["version"]) < minor("1.13"):
            if len(self.members) == 2:
                raise Refused("error validating etcd for upgrade: etcd member count(2) is insufficient")
            if sick := [number for number, member in self.members.items() if member not in self.healthy()]:
                raise Refused(f"error validating etcd for upgrade: etcd member {sick[0]} is not healthy")
        if minor(node["version"]) < minor("1.8") and not preserve:
            node["etcd"] = None
        if not installer.endswith(f"/{node.get('extensions', {}).get('schematic')}"):
            node.pop("extensions", None)
        self.state.setdefault("done", []).append(f"{address} {to}")
        node |= {"version": to, "installed_from": installer, "down": 1, "late": 1}

    def upgrade_kubernetes(self, version: str) -> None:
        for node in self.nodes.values():
            node["kubelet"] = version
        self.state.setdefault("done", []).append(f"kubernetes {version}")


@contextmanager
def opened() -> Iterator[Cluster]:
    """Locks the state, and saves it afterwards if it has changed, also after an error."""
    lock = os.open(FOLDER, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        before = FILE.read_text()
        state = json.loads(before)
        try:
            yield Cluster(state)
        finally:
            if state != json.loads(before):
                FILE.with_suffix(".new").write_text(json.dumps(state, indent=1))
                FILE.with_suffix(".new").rename(FILE)
    finally:
        os.close(lock)


if __name__ == "__main__":
    with opened() as cluster:
        cluster.upgrade_kubernetes(sys.argv[1])
