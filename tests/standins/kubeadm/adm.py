"""Stand-in for kubeadm: real certificates, the manifest of a real etcd, and the errors of kubeadm_errors.txt."""

from __future__ import annotations

import hashlib
import json
import os
import re
import secrets
import shutil
import subprocess
import time
from pathlib import Path

from machine import K8S, MANIFESTS, ME, PKI, VERSION, call, endpoint, fail, options_of, own_address

DATA = Path("/var/lib/etcd")
SHARED = ["ca.crt", "ca.key", "etcd/ca.crt", "etcd/ca.key"]


def recorded(start: str) -> str:
    lines = (Path(__file__).resolve().parent / "kubeadm_errors.txt").read_text().splitlines()
    return next(line for line in lines if start in line)


def certificate(name: str, subject: str, names: list[str], authority: str) -> None:
    """A key and its certificate below PKI; one without an authority is its own."""
    path = PKI / name
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o750)
    config = path.with_suffix(".cnf")
    usage = "basicConstraints=critical,CA:true\nkeyUsage=critical,digitalSignature,keyEncipherment,keyCertSign"
    signer: list[str] = []
    if authority:
        usage = f"extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName={','.join(names)}"
        signer = ["-CA", str(PKI / f"{authority}.crt"), "-CAkey", str(PKI / f"{authority}.key")]
    config.write_text(f"[req]\ndistinguished_name=dn\nx509_extensions=x\n[dn]\n[x]\n{usage}\n")
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    command += ["-config", str(config), "-subj", f"/CN={subject}", "-days", "365" if authority else "3650"]
    command += ["-keyout", f"{path}.key", "-out", f"{path}.crt", *signer]
    subprocess.run(command, check=True, capture_output=True)
    config.unlink()


def own_certificates(shared: str) -> None:
    own = ["DNS:localhost", f"DNS:{ME}", "IP:127.0.0.1", f"IP:{own_address()}"]
    certificate("etcd/server", ME, own, "etcd/ca")
    certificate("etcd/peer", ME, own, "etcd/ca")
    certificate(
        "apiserver", "kube-apiserver", ["DNS:kubernetes", f"DNS:{ME}", f"IP:{own_address()}", f"IP:{shared}"], "ca"
    )


def etcd_manifest(members: str, state: str) -> str:
    address = own_address()
    flags = [
        f"--advertise-client-urls=https://{address}:2379",
        "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
        "--client-cert-auth=true",
        f"--data-dir={DATA}",
        "--experimental-initial-corrupt-check=true",
        f"--initial-advertise-peer-urls=https://{address}:2380",
        f"--initial-cluster={members}",
        *([f"--initial-cluster-state={state}"] if state else []),
        "--key-file=/etc/kubernetes/pki/etcd/server.key",
        f"--listen-client-urls=https://127.0.0.1:2379,https://{address}:2379",
        "--listen-metrics-urls=http://127.0.0.1:2381",
        f"--listen-peer-urls=https://{address}:2380",
        f"--name={ME}",
        "--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt",
        "--peer-client-cert-auth=true",
        "--peer-key-file=/etc/kubernetes/pki/etcd/peer.key",
        "--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
        "--snapshot-count=10000",
        "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
    ]
    return (
        f"apiVersion: v1\nkind: Pod\nmetadata:\n  annotations:\n    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://{address}:2379\n"
        "  labels:\n    component: etcd\n    tier: control-plane\n  name: etcd\n  namespace: kube-system\nspec:\n  containers:\n  - command:\n"
        "    - etcd\n"
        + "".join(f"    - {flag}\n" for flag in flags)
        + "    image: registry.k8s.io/etcd:3.6.5-0\n    name: etcd\n  hostNetwork: true\n"
        + f"  volumes:\n  - hostPath:\n      path: {DATA}\n      type: DirectoryOrCreate\n    name: etcd-data\n"
    )


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}")
    new.write_text(text)
    new.chmod(0o600)
    new.rename(path)


def wait_for(address: str, path: str = "/readyz") -> None:
    end = time.monotonic() + 120
    while call(address, "GET", path, timeout=3)[0] != 200:
        if time.monotonic() > end:
            fail(
                "error execution phase wait-control-plane: failed while waiting for the control plane to start: context deadline exceeded"
            )
        time.sleep(0.3)


def check_machine() -> None:
    files = [K8S / name for name in ("manifests/kube-apiserver.yaml", "kubelet.conf", "pki/ca.crt")]
    text = recorded("kubelet.conf already")
    wrong = [text.replace("/etc/kubernetes/kubelet.conf", str(file)) for file in files if file.exists()]
    if DATA.exists() and any(DATA.iterdir()):
        wrong.append("[ERROR DirAvailable--var-lib-etcd]: /var/lib/etcd is not empty")
    if wrong:
        fail(
            "error execution phase preflight: [preflight] Some fatal errors occurred:\n"
            + "\n".join(f"\t{one}" for one in wrong)
        )


def check_name(shared: str) -> None:
    status, text = call(shared, "GET", f"/nodes/{ME}")
    if status == 200 and time.time() - json.loads(text)["beat"] < 12:
        fail(recorded("already exists in the cluster").replace("h3", ME))


def register(shared: str, control: bool) -> None:
    node = {"name": ME, "beat": time.time(), "control": control, "address": own_address()}
    if call(shared, "PUT", f"/nodes/{ME}", node)[0] != 200:
        fail("error execution phase kubelet-start: the node cannot be registered")
    write(K8S / "kubelet.conf", f"clusters:\n- cluster:\n    server: https://{shared}\n")


def init(options: dict[str, str]) -> None:
    check_machine()
    shared = options["--control-plane-endpoint"]
    print(
        f"[init] Using Kubernetes version: {options['--kubernetes-version']}\n[preflight] Running pre-flight checks",
        flush=True,
    )
    certificate("ca", "kubernetes", [], "")
    certificate("etcd/ca", "etcd-ca", [], "")
    own_certificates(shared.split(":")[0])
    start_kubelet()
    write(K8S / "admin.conf", f"clusters:\n- cluster:\n    server: https://{shared}\n")
    write(MANIFESTS / "etcd.yaml", etcd_manifest(f"{ME}=https://{own_address()}:2380", ""))
    write(MANIFESTS / "kube-apiserver.yaml", "kind: Pod\n")
    print("[wait-control-plane] Waiting for the kubelet to boot up the control plane as static Pods", flush=True)
    # By the shared address: where it leads elsewhere, this never ends well.
    wait_for(shared)
    call(shared, "PUT", "/kube-public/configmap/cluster-info", {"ca": (PKI / "ca.crt").read_text()})
    register(shared, control=True)
    call(shared, "PUT", "/kube-system/deployment/coredns", {})
    print("\nYour Kubernetes control-plane has initialized successfully!")
    if "--skip-token-print" not in options:
        print(new_token())


def ca_hash() -> str:
    public = subprocess.run(
        ["openssl", "x509", "-in", PKI / "ca.crt", "-pubkey", "-noout"], check=True, capture_output=True
    ).stdout
    der = subprocess.run(
        ["openssl", "pkey", "-pubin", "-outform", "der"], input=public, check=True, capture_output=True
    ).stdout
    return f"sha256:{hashlib.sha256(der).hexdigest()}"


def note(secret: str) -> str:
    """For the tests, which look for it where it must not be."""
    with open("/var/log/kube-secrets", "a") as secrets_made:
        secrets_made.write(f"{secret}\n")
    return secret


def new_token() -> str:
    shared, token = endpoint("admin.conf"), note(f"{secrets.token_hex(3)}.{secrets.token_hex(8)}")
    call(shared, "PUT", f"/tokens/{token}", {})
    return f"kubeadm join {shared} --token {token} --discovery-token-ca-cert-hash {ca_hash()} "


def upload() -> None:
    key = note(secrets.token_hex(32))
    files = {name: (PKI / name).read_text() for name in SHARED}
    secret = {"key": hashlib.sha256(key.encode()).hexdigest(), "files": files}
    call(endpoint("admin.conf"), "PUT", "/kube-system/secret/kubeadm-certs", secret)
    print('[upload-certs] Storing the certificates in Secret "kubeadm-certs" in the "kube-system" Namespace')
    print(f"[upload-certs] Using certificate key:\n{key}")


def ctl(endpoints: str, *words: str) -> str:
    tls = [
        f"--{flag}={PKI}/etcd/{name}"
        for flag, name in (("cacert", "ca.crt"), ("cert", "server.crt"), ("key", "server.key"))
    ]
    command = ["etcdctl", f"--endpoints={endpoints}", *tls, *words]
    for _ in range(60):
        done = subprocess.run(command, capture_output=True, text=True, env=os.environ | {"ETCDCTL_API": "3"})
        if done.returncode == 0:
            return done.stdout
        # It comes for some seconds after each start, and kubeadm tries again, too.
        if not re.search("unhealthy cluster|in sync with leader", done.stderr):
            break
        time.sleep(1)
    raise OSError(done.stderr.strip())


def join_etcd(shared: str) -> None:
    peers = [node["address"] for node in json.loads(call(shared, "GET", "/nodes/")[1]) if node["control"]]
    endpoints = ",".join(f"https://{address}:2379" for address in peers)
    peer = f"https://{own_address()}:2380"
    try:
        if peer not in ctl(endpoints, "member", "list"):
            ctl(endpoints, "member", "add", ME, "--learner", f"--peer-urls={peer}")
        listed = [line.split(", ") for line in ctl(endpoints, "member", "list").splitlines()]
        members = ",".join(f"{one[2] or ME}={one[3]}" for one in listed)
        write(MANIFESTS / "etcd.yaml", etcd_manifest(members, "existing"))
        print("[etcd] Waiting for the new etcd member to join the cluster", flush=True)
        ctl(endpoints, "member", "promote", next(one[0] for one in listed if one[3] == peer))
    except OSError as error:
        fail(
            f"error execution phase control-plane-join/etcd: error creating local etcd static pod manifest file: {error}"
        )


def join(config: str) -> None:
    check_machine()
    given = dict(re.findall(r"(apiServerEndpoint|token|certificateKey): \"(\S+)\"", config))
    shared, token = given["apiServerEndpoint"], given["token"]
    if not config.startswith("apiVersion: kubeadm.k8s.io/v1beta4\nkind: JoinConfiguration\n"):
        fail("no kind and apiVersion in the configuration")
    wait_for(shared)
    if call(shared, "GET", f"/tokens/{token}")[0] != 200:
        fail(recorded("JWS signature").replace("xbtcem", token.split(".")[0]))
    start_kubelet()
    PKI.mkdir(parents=True, exist_ok=True)
    (PKI / "ca.crt").write_text(json.loads(call(shared, "GET", "/kube-public/configmap/cluster-info")[1])["ca"])
    if f'"{ca_hash()}"' not in config:
        fail(
            "error execution phase preflight: couldn't validate the identity of the API Server: cluster CA found in cluster-info ConfigMap is invalid"
        )
    key = given.get("certificateKey")
    if key:
        status, text = call(shared, "GET", "/kube-system/secret/kubeadm-certs")
        if status != 200:
            fail(recorded('"kubeadm-certs" was not found'))
        secret = json.loads(text)
        if secret["key"] != hashlib.sha256(key.encode()).hexdigest():
            fail(
                "error execution phase control-plane-prepare/download-certs: error downloading certs: cipher: message authentication failed"
            )
        for name, content in secret["files"].items():
            write(PKI / name, content)
        own_certificates(shared.split(":")[0])
        write(K8S / "admin.conf", f"clusters:\n- cluster:\n    server: https://{shared}\n")
    check_name(shared)
    # Since 1.33, the kubelet asks the API server of its own machine, so the cluster knows the node only after etcd does.
    is_old = Path("/srv/old-kubeadm").exists()
    if is_old or not key:
        register(shared, control=False)
    if key:
        join_etcd(shared)
        write(MANIFESTS / "kube-apiserver.yaml", "kind: Pod\n")
        wait_for(f"{own_address()}:6443")
        register(shared, control=True)
    print("\nThis node has joined the cluster.")


def reset() -> None:
    # kubeadm finds its member only through the node. The data go in any case.
    is_known = (K8S / "admin.conf").exists() and call(endpoint("admin.conf"), "GET", f"/nodes/{ME}")[0] == 200
    if is_known and (MANIFESTS / "etcd.yaml").exists():
        try:
            own = f"https://{own_address()}:2380"
            listed = [line.split(", ") for line in ctl("https://127.0.0.1:2379", "member", "list").splitlines()]
            others = ",".join(one[4] for one in listed if one[3] != own and len(one) > 4 and one[4])
            if others:
                ctl(others, "member", "remove", next(one[0] for one in listed if one[3] == own))
        except (OSError, StopIteration) as error:
            print(
                f"W [reset] Failed to remove etcd member: {error}, please manually remove this etcd member using etcdctl"
            )
    shutil.rmtree(MANIFESTS, ignore_errors=True)
    time.sleep(2)
    for name in ("admin.conf", "kubelet.conf"):
        (K8S / name).unlink(missing_ok=True)
    shutil.rmtree(PKI, ignore_errors=True)
    shutil.rmtree(DATA, ignore_errors=True)


def start_kubelet() -> None:
    subprocess.run(["systemctl", "enable", "--now", "kubelet"], check=True, capture_output=True)


def kubeadm(words: list[str]) -> int:
    options, rest = options_of(
        words, {"--control-plane-endpoint", "--kubernetes-version", "--config", "--ttl", "--output"}
    )
    match rest:
        case ["version"]:
            print(VERSION)
        case ["config", "print", "join-defaults"]:
            print("apiVersion: kubeadm.k8s.io/v1beta4\ncaCertPath: /etc/kubernetes/pki/ca.crt\nkind: JoinConfiguration")
        case ["init"]:
            init(options)
        case ["init", "phase", "upload-certs"]:
            upload()
        case ["token", "create"]:
            print(new_token())
        case ["join"]:
            join(Path(options["--config"]).read_text())
        case ["reset"]:
            reset()
        case _:
            fail(f"the stand-in has no kubeadm {' '.join(words)}", 64)
    return 0
