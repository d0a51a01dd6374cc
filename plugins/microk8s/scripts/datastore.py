# Prints the facts about the datastore in a folder, as JSON. It changes and judges nothing: src/datastore/facts.rs reads them.
#   FOLDER
import errno
import hashlib
import json
import os
import re
import shutil
import struct
import subprocess
import sys
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dqlite_files import (
        SEGMENT,
        SNAPSHOT,
        Entry,
        after_name,
        crc,
        is_in_use,
        pages_of,
        read,
        read_snapshot,
        runs_of,
    )


def time_of(name: str) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(os.stat(name).st_mtime))


def members_in(configuration: bytes) -> list[dict[str, object]]:
    """Decodes a list of members. Raft and cluster.yaml have different numbers for the roles."""
    members: list[dict[str, object]] = []
    at = 9
    for _ in range(struct.unpack_from("<Q", configuration, 1)[0]):
        end = configuration.index(b"\0", at + 8)
        (number,) = struct.unpack_from("<Q", configuration, at)
        role = ("standby", "voter", "spare")[configuration[end + 1]]
        address = configuration[at + 8 : end].decode()
        members.append({"id": str(number), "address": address, "role": role, "host": ""})
        at = end + 2
    return members


def pages_in(snapshot: bytes) -> set[int] | None:
    """Returns the hashes of the pages in a snapshot's databases and their WALs, or None if its lengths don't add up."""
    pages: set[int] = set()
    try:
        version, databases = struct.unpack_from("<QQ", snapshot)
        at = 16
        for _ in range(databases):
            at = after_name(snapshot, at) + 16
            main, wal = struct.unpack_from("<QQ", snapshot, at - 16)
            if at + main + wal > len(snapshot) or (main and not snapshot.startswith(b"SQLite format 3\0", at)):
                return None
            size = struct.unpack_from(">H", snapshot, at + 16)[0] if main else 4096
            size = 65536 if size == 1 else size
            starts = [*range(at, at + main, size), *range(at + main + 56, at + main + wal, size + 24)]
            pages.update(hash(snapshot[start : start + size]) for start in starts)
            at += main + wal
    except (struct.error, ValueError):
        return None
    return pages if version == 1 and at == len(snapshot) else None


def growth(pages: dict[int, bytes]) -> tuple[int, int]:
    """Returns how many pages the database had at least before a write, and how many after it, or 0 if it doesn't say."""
    after = int.from_bytes(pages.get(1, b"")[28:32], "big")
    before = after or max(pages, default=0)
    while after and before in pages:
        before -= 1
    return before, after


def describe_segment(name: str, writes: dict[str, int], members: dict[str, object]) -> dict[str, object]:
    """Describes a segment, and adds its writes and its lists of members to those of the folder."""
    modified, content = time_of(name), read(name)
    runs, is_torn = runs_of(content)

    def describe(entry: Entry) -> tuple[int, str, str, int, int]:
        mark, pages = entry.mark(), pages_of(entry)
        if pages:
            writes[mark] = hash(pages[max(pages)])
        if entry.header[8] == 3:
            members[mark] = members_in(entry.data)
        kind = "write" if pages else "members" if entry.header[8] == 3 else "other"
        return (struct.unpack_from("<Q", entry.header)[0], kind, mark, *growth(pages))

    return {
        "name": name,
        "modified": modified,
        "size": len(content.rstrip(b"\0")),
        "format": int.from_bytes(content[:8], "little"),
        "runs": [[describe(entry) for entry in run] for run in runs],
        "is_torn": is_torn,
    }


def describe_snapshot(name: str, writes: dict[str, int]) -> dict[str, object]:
    pages = pages_in(read_snapshot(name))
    meta = (read(name + ".meta") if os.path.exists(name + ".meta") else b"").ljust(32)
    version, checksum, _, length = struct.unpack_from("<4Q", meta)
    is_meta_whole = version == 1 and length > 0 and crc(meta[16 : 32 + length]) == checksum
    return {
        "name": name,
        "modified": time_of(name),
        "size": os.path.getsize(name),
        "holds": None if pages is None else [mark for mark, page in writes.items() if page in pages],
        "members": members_in(meta[32:]) if is_meta_whole else None,
    }


def describe_log(names: list[str]) -> dict[str, object]:
    """Describes all segments and snapshots. A running dqlite may remove some of them meanwhile."""
    writes: dict[str, int] = {}
    members: dict[str, object] = {}
    segments, snapshots = [], []
    for name in sorted(names, key=lambda name: name.startswith("snapshot")):
        try:
            if SEGMENT.fullmatch(name):
                segments.append(describe_segment(name, writes, members))
            elif SNAPSHOT.fullmatch(name):
                snapshots.append(describe_snapshot(name, writes))
        except FileNotFoundError:
            continue
    return {"segments": segments, "snapshots": snapshots, "members": members}


def digest_of_pem(name: str) -> str | None:
    """Returns the checksum of a certificate, or None if it's missing, zeroed or cut off."""
    content = read(name) if os.path.exists(name) else b""
    is_whole = content and b"\0" not in content and content.count(b"-----BEGIN") == content.count(b"-----END")
    return hashlib.sha256(content).hexdigest()[:16] if is_whole else None


def describe_folder(folder: str) -> dict[str, object]:
    os.chdir(folder)
    names = sorted(os.listdir())
    return {
        **describe_log(names),
        "yaml": {name: read(name).decode(errors="replace") for name in ("info.yaml", "cluster.yaml") if name in names},
        "metadata": {name: list(read(name)[:33]) for name in ("metadata1", "metadata2") if name in names},
        "certificate": digest_of_pem("cluster.crt"),
        "has_key": digest_of_pem("cluster.key") is not None,
    }


def is_read_only(folder: str) -> bool:
    """Tries to make a file without a name. After an error, ext4 may refuse writes without saying so in its options."""
    try:
        os.close(os.open(folder, os.O_TMPFILE | os.O_WRONLY, 0o600))
    except OSError as error:
        return error.errno in (errno.EROFS, errno.EIO, errno.EPERM, errno.EACCES)
    return False


def describe_disk(path: str) -> dict[str, int]:
    while not os.path.exists(path):
        path = os.path.dirname(path)
    disk = os.statvfs(path)
    return {"device": os.stat(path).st_dev, "free": disk.f_bavail * disk.f_frsize, "is_read_only": is_read_only(path)}


def addresses() -> list[str]:
    listed = subprocess.run(["ip", "-o", "address"], stdout=subprocess.PIPE, text=True, check=True)
    return re.findall(r" inet6? ([0-9a-f.:]+)", listed.stdout)


def version() -> str:
    about = "/snap/microk8s/current/meta/snap.yaml"
    text = read(about).decode() if os.path.exists(about) else ""
    return "".join(re.findall(r"^version: v?(\S+)", text, re.MULTILINE))


def sudo() -> str:
    asked = subprocess.run(["sudo", "--version"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    return asked.stdout.decode(errors="replace").partition("\n")[0]


def main(folder: str) -> None:
    facts = {
        "is_worker": os.path.exists("/var/snap/microk8s/current/var/lock/clustered.lock"),
        "is_in_use": is_in_use(folder),
        "has_shell": shutil.which("dqlite") is not None,
        "has_openssl": shutil.which("openssl") is not None,
        "version": version(),
        "sudo": sudo() if version() and shutil.which("sudo") else "",
        "addresses": addresses() if shutil.which("ip") else None,
        "disk": describe_disk(folder),
        "disk_of_copies": describe_disk("/var/tmp"),
        "folder": describe_folder(folder) if os.path.isdir(folder) else None,
    }
    json.dump(facts, sys.stdout, separators=(",", ":"))


try:
    main(sys.argv[1])
except OSError as error:
    sys.exit(f"the datastore can't be read: {error}. If this node's disk is failing, switch it off, and leave it out")
