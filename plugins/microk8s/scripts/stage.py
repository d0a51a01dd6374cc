# Packs a new datastore from the parts of a folder that standard input names: see `Recipe` in src/datastore/rebuild.rs.
#   FOLDER ARCHIVE
import json
import os
import shutil
import struct
import subprocess
import sys
import tarfile
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dqlite_files import FORMAT, SEGMENT, Entry, crc, read, runs_of


def write(name: str, content: bytes) -> None:
    with open(name, "wb") as file:
        file.write(content)


def find_entries(folder: str, marks: list[str]) -> list[Entry]:
    """Returns the entries with these marks. A running dqlite may rename their segment, so it looks twice."""
    found: dict[str, Entry] = {}
    wanted = set(marks)
    for _ in range(2):
        for name in sorted(filter(SEGMENT.fullmatch, os.listdir(folder)), reverse=True):
            if len(found) < len(wanted) and os.path.exists(f"{folder}/{name}"):
                entries = {entry.mark(): entry for run in runs_of(read(f"{folder}/{name}"))[0] for entry in run}
                found.update((mark, entries[mark]) for mark in wanted & entries.keys())
    if len(found) < len(wanted):
        sys.exit(f"{folder} has changed since it was read")
    return [found[mark] for mark in marks]


def founding_entry(member: dict[str, str]) -> Entry:
    """Returns the first entry of a log: a list of members with one voter."""
    data = struct.pack("<BQQ", 1, 1, int(member["id"])) + member["address"].encode() + b"\0\1"
    data += bytes(-len(data) % 8)
    return Entry(struct.pack("<QB3xI", 1, 3, len(data)), data)


def as_batch(entry: Entry) -> bytes:
    header = struct.pack("<Q", 1) + entry.header
    data = entry.data + bytes(-len(entry.data) % 8)
    return struct.pack("<II", crc(header), crc(data)) + header + data


def reconfigure() -> None:
    """Appends the members of cluster.yaml to the log. The shell demands a server, but doesn't connect to it."""
    command = ["dqlite", "--servers", "file://cluster.yaml", "k8s", ".reconfigure . cluster.yaml"]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if result.returncode != 0 or "OK" not in result.stdout.splitlines():
        sys.exit(f"dqlite's .reconfigure failed: {result.stdout}")


def main(folder: str, archive: str) -> None:
    recipe = json.load(sys.stdin)
    os.umask(0o077)
    work = archive + ".work"
    if os.path.lexists(work):
        shutil.rmtree(work)
    os.mkdir(work)
    os.chdir(work)
    if recipe["snapshot"]:
        for name in (recipe["snapshot"], recipe["snapshot"] + ".meta"):
            shutil.copy2(f"{folder}/{name}", name)
    if recipe["marks"]:
        first = recipe["first"]
        entries = [founding_entry(recipe["founder"])] if recipe["marks"][0] == "founding" else []
        entries += find_entries(folder, recipe["marks"][len(entries) :])
        write(f"{first:016}-{first + len(entries) - 1:016}", FORMAT + b"".join(map(as_batch, entries)))
    write("metadata1", FORMAT + struct.pack("<3Q", 1, recipe["term"], int(recipe["voted_for"])))
    write("cluster.yaml", recipe["cluster"].encode())
    if recipe["reconfigure"]:
        reconfigure()
    names = sorted(set(os.listdir()) - {"dqlite-lock"})
    with open("packed", "wb") as file:
        with tarfile.open(fileobj=file, mode="w:gz", compresslevel=1) as packed:
            for name in names:
                packed.add(name)
        file.flush()
        os.fsync(file.fileno())
    shutil.move("packed", archive)
    shutil.rmtree(work)


main(*sys.argv[1:])
