"""Mock of the gRPC API of Talos nodes, as far as the real talosctl needs it for the runbooks. The nodes themselves are in cluster.py.

The messages follow siderolabs/talos v1.12.6: api/machine/machine.proto, api/common/common.proto and api/cluster/cluster.proto. Resources are those of
COSI's `State` service, as cmd/talosctl/cmd/talos/output reads them. Events are those that cmd/talosctl/pkg/talos/action waits for. Their fields follow
pkg/machinery/resources, and the events of services internal/app/machined/pkg/system/service_runner.go and runner/restart/restart.go.
"""

from __future__ import annotations

import hashlib
import io
import json
import queue
import tarfile
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

import grpc
from cluster import FOLDER, Cluster, Refused, minor, opened
from wire import Field, decode, encode

METHODS = {
    "machine.MachineService": "ApplyConfiguration Bootstrap Copy EtcdForfeitLeadership EtcdLeaveCluster EtcdMemberList EtcdRecover "
    "EtcdRemoveMemberByID EtcdSnapshot EtcdStatus Events Kubeconfig List Read Reset ServiceList Upgrade Version",
    "cluster.ClusterService": "HealthCheck",
    "cosi.resource.State": "Get List",
}
STREAMS = ("Copy", "EtcdSnapshot", "Kubeconfig", "List", "Read")
DATABASE = "/var/lib/etcd/member/snap/db"
# By the word that users type: the first Talos that has it, its type, its namespace, and its columns with their fields.
RESOURCES: dict[str, tuple[str, str, str, dict[str, str]]] = {
    "machineconfig": ("0.14", "MachineConfigs.config.talos.dev", "config", {}),
    "extensions": ("1.0", "ExtensionStatuses.runtime.talos.dev", "runtime", {}),
    "kubeletspec": ("0.14", "KubeletSpecs.kubernetes.talos.dev", "k8s", {}),
    "securitystate": ("1.5", "SecurityStates.talos.dev", "runtime", {}),
    "machinestatus": ("1.2", "MachineStatuses.runtime.talos.dev", "runtime", {}),
    "members": (
        "0.14",
        "Members.cluster.talos.dev",
        "cluster",
        {"Hostname": "hostname", "Machine Type": "machineType", "OS": "operatingSystem", "Addresses": "addresses"},
    ),
    "volumestatus": (
        "1.8",
        "VolumeStatuses.block.talos.dev",
        "runtime",
        {"Type": "type", "Phase": "phase", "Location": "location"},
    ),
}
DEFINITIONS = "ResourceDefinitions.meta.cosi.dev"

events: dict[str, queue.Queue[bytes]] = defaultdict(queue.Queue)
boots: dict[str, int] = defaultdict(int)
uploads: dict[str, bytes] = defaultdict(bytes)


def resource(namespace: str, kind: str, name: str, spec: Field) -> bytes:
    time = encode((1, 1))
    metadata = encode((1, namespace), (2, kind), (3, name), (4, "1"), (6, "running"), (7, time), (8, time))
    return encode((1, encode((1, metadata), (2, encode(spec)))))


def definitions(version: str) -> Iterator[bytes]:
    for word, (since, kind, namespace, columns) in RESOURCES.items():
        if minor(version) >= minor(since):
            printed = [(6, encode((1, title), (2, f"{{.{field}}}"))) for title, field in columns.items()]
            shown = kind.split(".")[0].replace("Statuses", "Status").replace("Members", "Member")
            yield resource(
                "meta",
                DEFINITIONS,
                kind.lower(),
                (1, encode((1, kind), (2, shown), (3, namespace), (5, word), *printed)),
            )


def specs(cluster: Cluster, address: str, kind: str) -> dict[str, str]:
    """Gives the resources of a type as YAML, by their names."""
    node = cluster.nodes[address]
    match kind.split(".")[0]:
        case "MachineConfigs":
            return {"v1alpha1": cluster.machine_config(address)}
        case "ExtensionStatuses":
            author = "Image Factory (https://factory.example/)"
            return {
                str(number): json.dumps({"metadata": {"name": name, "version": version, "author": author}})
                for number, (name, version) in enumerate(node.get("extensions", {}).items())
            }
        case "KubeletSpecs":
            return {"kubelet": f"image: ghcr.io/siderolabs/kubelet:v{node['kubelet']}\n"}
        case "SecurityStates":
            return {"securitystate": "secureBoot: false\n"}
        case "MachineStatuses" if node.get("fresh"):
            return {"machine": "stage: maintenance\nstatus:\n    ready: true\n"}
        case "MachineStatuses":
            return {"machine": f"stage: running\nstatus:\n    ready: {json.dumps(not node.pop('late', 0))}\n"}
        case "VolumeStatuses":
            volume = {"type": "partition", "location": node["disk"]} if node.get("disk") else {"type": "directory"}
            return {"ETCD": json.dumps(volume | {"phase": "ready"})}
        case _:
            return {
                f"cp-{number}": json.dumps(
                    {
                        "hostname": f"cp-{number}",
                        "machineType": its["role"],
                        "operatingSystem": f"Talos ({its['version']})",
                        "addresses": [other, f"fd00::{number}"],
                    }
                )
                for number, (other, its) in enumerate(cluster.nodes.items(), 1)
            }


def resources(cluster: Cluster, address: str, request: bytes) -> list[bytes]:
    namespace, kind = (decode(request)[tag][0].decode() for tag in (1, 2))
    if kind == DEFINITIONS:
        return list(definitions(cluster.nodes[address]["version"]))
    return [resource(namespace, kind, name, (2, text)) for name, text in specs(cluster, address, kind).items()]


def restart(address: str, event: str, *fields: Field) -> None:
    boots[address] += 1
    events[address].put(encode((1, f"talos/runtime/machine.{event}"), (2, encode(*fields))))


def etcd(cluster: Cluster, address: str, method: str, request: bytes) -> list[Field]:
    data = cluster.data(address)
    if method == "EtcdStatus":
        leader = cluster.member_id(cluster.healthy()[0]) if cluster.knows_leader(address) else "0"
        index = cluster.nodes[address]["index"]
        sizes = encode((1, "3.6.8"), (11, "3.6.0"), (2, len(data)), (3, len(data) // 2))
        raft = encode((10, int(cluster.member_id(address), 16)), (4, int(leader, 16)), (5, index), (6, 12), (7, index))
        return [(2, sizes + raft)]
    if method == "EtcdSnapshot":
        if cluster.state.get("no_snapshot") and not cluster.has_leader():
            raise Refused("failed reading etcd snapshot: context deadline exceeded")
        return [(2, data + hashlib.sha256(data).digest())]
    cluster.require_leader(address)
    match method:
        case "EtcdMemberList":
            return [
                (
                    3,
                    encode(
                        (2, int(number, 16)),
                        (3, f"cp-{number[0]}"),
                        (4, f"https://{at}:2380"),
                        (5, f"https://{at}:2379"),
                    ),
                )
                for number, at in cluster.members.items()
            ]
        case "EtcdForfeitLeadership" if len(cluster.members) == 1:
            raise Refused("failed to forfeit leadership: cannot forfeit leadership, only one member")
        case "EtcdRemoveMemberByID" if not cluster.members.pop(f"{decode(request)[1][0]:016x}", None):
            raise Refused("etcdserver: member not found", "NOT_FOUND")
        case "EtcdLeaveCluster":
            cluster.leave(address)
    return []


def service_info(name: str, state: str, is_healthy: bool, event: str) -> Field:
    latest = encode((1, encode((1, event), (2, state), (3, encode((1, 1))))))
    return (2, encode((1, name), (2, state), (3, latest), (4, encode((1, state != "Running"), (2, is_healthy)))))


def services(cluster: Cluster, address: str) -> Iterator[Field]:
    node = cluster.nodes[address]
    yield service_info("kubelet", "Running", not node.pop("late", 0), "Started task kubelet")
    if node.get("waits"):
        yield service_info("etcd", "Waiting", False, node["waits"])
    elif node["etcd"]:
        yield service_info("etcd", "Running", cluster.knows_leader(address), "Started task etcd")
    elif node["role"] == "controlplane":
        yield service_info("etcd", "Preparing", False, "Running pre state")


def archive(name: str, data: bytes) -> bytes:
    packed, entry = io.BytesIO(), tarfile.TarInfo(name)
    entry.size = len(data)
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def machine(cluster: Cluster, address: str, method: str, request: bytes) -> list[Field]:
    """Gives the fields of a node's answer, except for its metadata."""
    node, asked = cluster.nodes[address], decode(request)
    match method:
        case "Version":
            return [(2, encode((1, node["version"]), (5, "linux"), (6, "amd64")))]
        case "ServiceList":
            return list(services(cluster, address))
        case "Read" if asked[1] == [b"/proc/cmdline"]:
            return [(2, "talos.platform=metal siderolink.api=https://omni.example?jointoken=hush-link\n")]
        case "Read":
            return [(2, f"boot-{boots[address]}")]
        case "Copy" | "List" if asked[1] != [DATABASE.encode()] or not node["etcd"]:
            raise Refused(f"lstat {asked[1][0].decode()}: no such file or directory")
        case "List":
            return [(2, DATABASE), (9, "db")]
        case "Copy":
            return [(2, archive("db", cluster.file(address)))]
        case "Kubeconfig":
            return [(2, archive("kubeconfig", (FOLDER / "kubeconfig").read_bytes()))]
        case "ApplyConfiguration":
            cluster.configure(address, asked[1][0].decode())
            return []
        case "Reset":
            labels = [decode(partition)[1][0].decode() for partition in asked[3]]
            if error := cluster.reset(address, bool(asked[1]), bool(asked[2]), labels):
                restart(address, "SequenceEvent", (1, "reset"), (3, encode((2, error))))
            else:
                restart(address, "TaskEvent", (1, "stopAllServices"))
            return [(2, "actor")]
        case "Upgrade":
            cluster.upgrade(address, asked[1][0].decode(), bool(asked[2]))
            restart(address, "MachineStatusEvent", (1, 4), (2, encode((1, True))))
            return [(2, "Upgrade request received"), (3, "actor")]
        case "EtcdRecover":
            uploads[address] = b"".join(asked[2])
            return []
        case "Bootstrap":
            cluster.bootstrap(address, uploads[address] if asked[1] else b"", bool(asked[2]))
            return []
        case _:
            return etcd(cluster, address, method, request)


def watch(address: str, context: Any) -> Iterator[bytes]:
    """Sends an empty event, and then the one with which the node's reset or upgrade ends."""
    yield b""
    while context.is_active():
        with suppress(queue.Empty):
            yield encode((2, events[address].get(timeout=0.1)), (3, "1"), (4, "actor"))
            return


def health(cluster: Cluster, address: str, context: Any) -> Iterator[bytes]:
    """Follows `HealthCheck` in internal/app/machined/internal/server/v1alpha1/v1alpha1_cluster.go, and pkg/cluster/check/default.go."""
    node, gone = encode((1, address)), cluster.state.get("gone", [])
    addresses = " ".join(map(json.dumps, [*cluster.nodes, *gone]))
    yield encode((1, node), (2, f"discovered nodes: [{addresses}]"))
    if gone or not cluster.has_leader():
        yield encode((1, encode((1, address), (2, "context deadline exceeded"))))
        return
    yield encode((1, node), (2, "waiting for etcd to be healthy: OK"))
    if cluster.state.get("cancelled"):
        context.abort(grpc.StatusCode.CANCELLED, "context canceled")
    yield encode((1, node), (2, "waiting for all k8s nodes to report schedulable: OK"))


def call(endpoint: str, service: str, method: str, requests: Iterator[bytes], context: Any) -> Iterator[bytes]:
    headers, request = dict(context.invocation_metadata()), b"".join(requests)
    address = headers.get("node") or headers.get("nodes") or endpoint
    if method == "Events":
        return watch(address, context)
    with opened() as cluster:
        node = cluster.nodes.get(address, {"off": True})
        # talosctl's own wait for the new boot id doesn't count, so that the runbooks meet nodes that are down, too.
        is_down = node.get("down") and method != "Read"
        if is_down:
            node["down"] -= 1
        if is_down or node.get("off"):
            context.abort(grpc.StatusCode.UNAVAILABLE, f"dial tcp {address}:50000: connect: connection refused")
        # A machine in maintenance mode has a certificate of its own, and is the only one that asks its caller for none.
        if bool(node.get("fresh")) == bool(headers.get("node") or headers.get("nodes")):
            context.abort(grpc.StatusCode.UNAVAILABLE, "connection error: authentication handshake failed")
        if service == "cosi.resource.State":
            return iter(resources(cluster, address, request))
        if method == "HealthCheck":
            return health(cluster, address, context)
        try:
            answer = encode((1, encode((1, address))), *machine(cluster, address, method, request))
        except Refused as error:
            status = grpc.StatusCode[error.status]
            if "node" in headers:
                context.abort(status, str(error))
            # A call for a list of nodes succeeds, and has each node's error in its metadata.
            text = f"rpc error: code = {error.status.title().replace('_', '')} desc = {error}"
            answer = encode((1, encode((1, address), (2, text), (3, encode((1, status.value[0]), (2, str(error)))))))
        return iter([answer if method in STREAMS else encode((1, answer))])


def serve(address: str) -> Any:
    server = grpc.server(ThreadPoolExecutor(8))
    for service, methods in METHODS.items():
        handlers = {
            name: grpc.stream_stream_rpc_method_handler(partial(call, address, service, name))
            for name in methods.split()
        }
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, handlers)])
    key, certificate = ((FOLDER / name).read_bytes() for name in ("node.key", "node.crt"))
    server.add_secure_port(f"{address}:50000", grpc.ssl_server_credentials([(key, certificate)]))
    server.start()
    return server


def main() -> None:
    servers = [serve(f"10.0.0.{last}") for last in range(11, 30)]
    print("listens", flush=True)
    servers[0].wait_for_termination()


main()
