"""Docker hosts in namespaces of their own: a folder on the disk as `/`, with this machine's /usr and /etc copied on write."""

import functools
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import hosts
from places import PROJECT, STATE, Argv, Wrong

FOLDER = STATE / "compose"
# All hosts see this folder as /backup. It holds the restic repositories and the registry's images.
BACKUP = FOLDER / "backup"
IMAGE = "127.0.0.1:5000/busybox:1"
PASSWORD = "benchmark"
SERVER = hosts.Server("docker", ("127.0.0.1",))
CGROUP = f"runbook-bench-docker-{os.getpid()}"
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# The first process of a host. It ends, and the host with it, when its standard input is closed.
BOOT = r"""
backup=$1 compose=$2 restic=$3 cgroup=$4
mount --bind root root
for name in usr etc bin sbin lib lib64; do
  if [ -L /$name ]; then
    cp -P /$name root/
  elif [ -d /$name ]; then
    mkdir -p $name/upper $name/work root/$name
    mount -t overlay -o lowerdir=/$name,upperdir=$name/upper,workdir=$name/work overlay root/$name
  fi
done
cd root
mkdir -p backup dev proc root run/sshd srv sys var/lib/dpkg var/log usr/local/lib/docker/cli-plugins
mkdir -m 1777 tmp var/tmp
ln -s ../run var/run
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount --rbind /sys/fs/cgroup sys/fs/cgroup
mount --rbind /dev dev
mount -o remount,bind,ro dev
mount --bind -o ro /var/lib/dpkg var/lib/dpkg
mount --bind "$backup" backup
touch bench/compose bench/restic run/restic-starts
mount --bind -o ro "$compose" bench/compose
mount --bind -o ro "$restic" bench/restic
mkdir .below
pivot_root . .below
cd /
umount -l /.below
rmdir /.below
mount --make-rshared /

rm -f /etc/docker/daemon.json /usr/local/bin/restic
ln -sf /bench/compose /usr/local/lib/docker/cli-plugins/docker-compose
printf '#!/bin/sh\necho >> /run/restic-starts\nexec /bench/restic "$@"\n' > /usr/local/bin/restic
chmod 755 /usr/local/bin/restic
ip link set lo up
/usr/sbin/sshd -f /bench/sshd_config -E /var/log/sshd
docker-registry serve /bench/registry.yml &
dockerd --cgroup-parent "/$cgroup" --iptables=false --ip6tables=false &
exec 3<&0
cat <&3 &
wait $!
"""

REGISTRY = """\
version: 0.1
storage: {filesystem: {rootdirectory: /backup/registry}}
http: {addr: "127.0.0.1:5000"}
"""

PUBLISH = f"""
mkdir -p /tmp/image/bin
cp /bin/busybox /tmp/image/bin/
for name in $(busybox --list); do [ -e "/tmp/image/bin/$name" ] || ln -s busybox "/tmp/image/bin/$name"; done
tar -C /tmp/image -c . | docker import -c 'CMD ["/bin/sh", "-c", "trap exit TERM; sleep 1000000 & wait"]' - {IMAGE}
docker push {IMAGE}
"""


@dataclass(frozen=True)
class DockerHost:
    """A running host. Its sshd and its registry listen on its own loopback, and it has no other network."""

    root: Path
    pid: int

    def script(self, text: str) -> Argv:
        """The command that runs a script on the host, as root."""
        settings = [f"PATH={PATH}", "HOME=/root", f"RESTIC_PASSWORD={PASSWORD}"]
        return ["nsenter", "-t", self.pid, "-m", "-n", "-p", "-u", "-i", "env", "-i", *settings, "sh", "-ec", text]

    def beside(self, command: Argv) -> Argv:
        """The command that runs a program of this machine in the host's network."""
        return ["nsenter", "-t", self.pid, "-n", *command]

    def run(self, text: str) -> str:
        """Runs a script on the host, and returns its output."""
        return output(self.script(text))

    def restic_starts(self) -> int:
        """Counts the starts of restic since the last call."""
        return int(self.run("wc -l < /run/restic-starts; : > /run/restic-starts"))


def output(command: Argv, env: dict[str, str] | None = None, cwd: Path | None = None) -> str:
    """Runs a command that isn't measured, and returns its output."""
    argv = [str(word) for word in command]
    done = subprocess.run(
        argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=os.environ | (env or {}), cwd=cwd
    )
    if done.returncode:
        raise Wrong(f"`{argv[-1].strip()}` failed: {done.stdout}{done.stderr}")
    return done.stdout.strip()


@functools.cache
def programs() -> tuple[Path, Path]:
    """Installs what is missing, and returns Compose and restic. Debian's restic is only there for the step that installs it."""
    output([PROJECT / "tests/install", "docker.io", "docker-registry", "busybox-static", "sqlite3", "restic"])
    compose, restic = (Path(output([PROJECT / "tests/programs", name])) for name in ("compose", "restic"))
    return compose / "bin/docker-compose", restic / "bin/restic"


def write_inventory(folder: Path) -> None:
    """Writes the hosts.toml that is right for each host, since all have the same address and key."""
    hosts.key(hosts.CLIENT_KEY)
    hosts.key(SERVER.dir / "key")
    hosts.write_inventories(folder, [hosts.Host("nas", 1, "127.0.0.1", hosts.PORT, SERVER, Path("/"))], "docker")


@contextmanager
def fresh() -> Iterator[DockerHost]:
    """A host with Docker and nothing else, whose processes and files are gone at the end. There is one at a time."""
    folder = FOLDER / "host"
    write_settings(folder / "root/bench")
    namespaces = ["--mount", "--net", "--pid", "--uts", "--ipc", "--fork", "--kill-child"]
    with open(folder / "log", "wb") as log:
        boot = subprocess.Popen(
            ["unshare", *namespaces, "sh", "-euc", BOOT, "boot", BACKUP, *programs(), CGROUP],
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=log,
            env={"PATH": PATH},
            cwd=folder,
            umask=0o022,
        )
    try:
        host = DockerHost(folder / "root", wait_for_boot(boot, folder / "log"))
        if not (BACKUP / "registry").exists():
            host.run(PUBLISH)
        yield host
    finally:
        boot.communicate()
        remove_cgroups()
        shutil.rmtree(folder)


def write_settings(folder: Path) -> None:
    """Writes the keys and settings of a host's sshd and registry."""
    folder.mkdir(parents=True)
    shutil.copy(SERVER.dir / "key", folder / "key")
    shutil.copy(f"{hosts.CLIENT_KEY}.pub", folder / "client.pub")
    config = hosts.SSHD_CONFIG.format(dir="/bench", client="/bench/client")
    (folder / "sshd_config").write_text(f"ListenAddress 127.0.0.1:{hosts.PORT}\n{config}")
    (folder / "registry.yml").write_text(REGISTRY)


def wait_for_boot(boot: subprocess.Popen[bytes], log: Path) -> int:
    """Waits for Docker and the registry, and returns the id of the host's first process."""
    deadline = time.monotonic() + 120
    while not all(line in log.read_text() for line in ("API listen on", "listening on 127.0.0.1:5000")):
        if boot.poll() is not None or time.monotonic() > deadline:
            raise Wrong("a Docker host did not start:\n" + "\n".join(log.read_text().splitlines()[-8:]))
        time.sleep(0.02)
    return int(Path(f"/proc/{boot.pid}/task/{boot.pid}/children").read_text())


def remove_cgroups() -> None:
    """Removes the cgroups of a host's containers, which are empty by now."""
    top = Path("/sys/fs/cgroup")
    for group in [top / CGROUP, *top.glob(f"*/{CGROUP}")]:
        for path, _, _ in os.walk(group, topdown=False):
            with suppress(OSError):
                os.rmdir(path)
