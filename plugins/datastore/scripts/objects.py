# Opens the datastore in a folder, and prints the number of its objects of each kind as JSON. It starts no server.
#   FOLDER
import collections
import hashlib
import json
import mmap
import os
import re
import sqlite3
import struct
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from dqlite_files import SEGMENT, SNAPSHOT, after_name, pages_of, read, read_snapshot, runs_of

# The UID of this namespace tells one cluster from another.
IDENTITY = "/registry/namespaces/kube-system"


class Content(NamedTuple):
    """What a datastore has."""

    names: "set[str]"
    revision: int
    identity: bytes  # The value of IDENTITY.
    entry: int = 0  # The index of the last write in dqlite's log.
    has_alarm: bool = False


def leaves(file: mmap.mmap, size: int, start: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the keys and values below the page of a bbolt file at an offset."""
    kind, count = struct.unpack_from("<HH", file, start + 8)
    for element in range(start + 16, start + 16 + 16 * count, 16):
        if kind == 1:
            yield from leaves(file, size, size * struct.unpack_from("<Q", file, element + 8)[0])
        elif kind == 2:
            distance, key, value = struct.unpack_from("<3I", file, element + 4)
            at = element + distance
            yield file[at : at + key], file[at + key : at + key + value]
        else:
            raise ValueError("a page is unreadable")


def first_field(message: bytes) -> bytes:
    """Returns the key of etcd's protobuf message `KeyValue`."""
    length, at = 0, 0
    while at == 0 or message[at] & 0x80:
        at += 1
        length |= (message[at] & 0x7F) << (7 * (at - 1))
    return message[at + 1 : at + 1 + length]


def open_etcd(name: str) -> Content:
    with open(name, "rb") as opened:
        file = mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)
    if hashlib.sha256(memoryview(file)[:-32]).digest() != file[-32:]:
        raise ValueError("it doesn't match its checksum")
    (size,) = struct.unpack_from("<I", file, 24)
    meta = max(0, size, key=lambda start: struct.unpack_from("<Q", file, start + 64))
    buckets = dict(leaves(file, size, size * struct.unpack_from("<Q", file, meta + 32)[0]))
    bucket, alarms = buckets[b"key"], buckets.get(b"alarm", b"")
    (root,) = struct.unpack_from("<Q", bucket)
    if root == 0:  # A small bucket has its only page after its own header.
        file = mmap.mmap(-1, len(bucket))
        file.write(bucket)
    names, revision, identity = set(), 0, b""
    for key, message in leaves(file, size, size * root or 16):
        revision, own = int.from_bytes(key[:8], "big"), first_field(message).decode(errors="replace")
        names.add(own)
        if key[17:] == b"t":
            names.remove(own)
        identity = message if own == IDENTITY else identity
    return Content(names, revision, identity, has_alarm=len(alarms) > 32)


def open_sqlite(name: str) -> Content:
    base = sqlite3.connect(f"file:{name}?immutable=1", uri=True)
    (verdict,) = base.execute("PRAGMA quick_check").fetchone()
    if verdict != "ok":
        raise ValueError(verdict)
    newest = "FROM kine WHERE id IN (SELECT max(id) FROM kine GROUP BY name) AND NOT deleted"
    names = {name for (name,) in base.execute(f"SELECT name {newest}")}
    identity = base.execute(f"SELECT CAST(value AS BLOB) {newest} AND name = ?", [IDENTITY]).fetchone()
    return Content(names, base.execute("SELECT max(id) FROM kine").fetchone()[0] or 0, identity[0] if identity else b"")


def saved_pages(name: str) -> Iterator[tuple[int, bytes]]:
    """Yields the pages of the database in a snapshot of dqlite, and then those of its write-ahead log."""
    snapshot = read_snapshot(name)
    start = after_name(snapshot, 16) + 16
    main, wal = struct.unpack_from("<QQ", snapshot, start - 16)
    (size,) = struct.unpack_from(">H", snapshot, start + 16)
    for at in range(0, main, size):
        yield at // size + 1, snapshot[start + at : start + at + size]
    for at in range(start + main + 32, start + main + wal, size + 24):
        yield struct.unpack_from(">I", snapshot, at)[0], snapshot[at + 24 : at + 24 + size]


def logged_pages() -> Iterator[tuple[int, int, bytes]]:
    """Yields the index, number and content of each page since the newest snapshot. Earlier ones do no harm."""
    names = sorted(os.listdir())
    snapshots = {int(name.split("-")[2]): name for name in names if SNAPSHOT.fullmatch(name)}
    last = max(snapshots, default=0)
    if snapshots:
        yield from ((last, *page) for page in saved_pages(snapshots[last]))
    segments = [name for name in names if SEGMENT.fullmatch(name) and name[0].isdigit() and int(name[17:]) > last]
    segments += sorted((name for name in names if name.startswith("open-")), key=lambda name: int(name[5:]))
    for name in segments:
        entries = runs_of(read(name))[0][0]
        if name[0].isdigit():
            if int(name[:16]) > last + 1 or len(entries) != int(name[17:]) - int(name[:16]) + 1:
                raise ValueError(f"entries are missing in or before {name}")
            last = int(name[:16]) - 1
        for index, entry in enumerate(entries, last + 1):
            yield from ((index, *page) for page in pages_of(entry).items())
        last += len(entries)


def open_dqlite() -> Content:
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as base:
        last = 0
        for index, number, page in logged_pages():
            last = index
            base.seek((number - 1) * len(page))
            base.write(page)
        base.flush()
        return open_sqlite(base.name)._replace(entry=last) if base.tell() else Content(set(), 0, b"")


def kind_of(name: str) -> str:
    words = name.split("/")
    if words[1:2] != ["registry"] or len(words) < 4:
        return "other"
    return ".".join(reversed(words[2:4])) if "." in words[2] else words[2]


def fits_token(names: set[str]) -> bool:
    """k3s keeps its certificates under a name with the digest of its token."""
    password = re.sub(rb"^K10.*?::.*?:", b"", read("token").strip())
    return f"/bootstrap/{hashlib.sha256(password).hexdigest()[:12]}" in names


def is_spare() -> bool:
    """A spare member of dqlite gets no entries."""
    texts = [read(name).decode() if os.path.exists(name) else "" for name in ("info.yaml", "cluster.yaml")]
    own = re.findall(r"Address: \S+\n", texts[0])
    return any(own and own[0] in member and "Role: 2" in member for member in texts[1].split("- "))


def key_files() -> list[str]:
    """Returns the names of the files beside the datastore that aren't empty."""
    names = [name for name in os.listdir() if os.path.isfile(name) and os.path.getsize(name) > 0]
    if os.path.exists("../keys.tar"):
        with tarfile.open("../keys.tar") as keys:
            names += [f"/{file.name}" for file in keys if file.size > 0]
    return names


def main(folder: str) -> None:
    os.chdir(folder)
    if os.path.exists("etcd.db"):
        content = open_etcd("etcd.db")
    else:
        content = open_sqlite("state.db") if os.path.exists("state.db") else open_dqlite()
    names, revision, identity, entry, has_alarm = content
    uid = re.search(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", identity)
    facts = {
        "kinds": collections.Counter(kind_of(name) for name in names if name.startswith("/")),
        "revision": revision,
        "entry": entry,
        "has_alarm": has_alarm,
        "cluster": (uid[0].decode() if uid else "") if IDENTITY in names else None,
        "fits_token": fits_token(names) if os.path.exists("token") else None,
        # A newer shell of dqlite prints a heading first.
        "leader": int(read("../leader").split()[-1]) if os.path.exists("../leader") else 0,
        "is_spare": is_spare(),
        "files": key_files(),
    }
    json.dump(facts, sys.stdout)


try:
    main(sys.argv[1])
except (OSError, ValueError, LookupError, RecursionError, struct.error, sqlite3.Error, tarfile.TarError) as error:
    sys.exit(f"the datastore doesn't open: {error}")
