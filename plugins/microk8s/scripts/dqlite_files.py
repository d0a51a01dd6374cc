"""Reads the files of dqlite, in format 1. python.sh puts this code before datastore.py and stage.py."""

from __future__ import annotations

import glob
import hashlib
import os
import re
import struct
import zlib
from typing import NamedTuple

FORMAT = struct.pack("<Q", 1)
SEGMENT = re.compile(r"(corrupt-\d+-)?(\d{16}-\d{16}|open-\d+)")
SNAPSHOT = re.compile(r"snapshot-\d+-\d+-\d+")
# The number of entries in a batch, and the term and type of the first one.
BATCH_START = re.compile(rb"(?=[^\0].\0{6}.{4}\0{4}[\1-\3])", re.DOTALL)
REVERSED_BITS = bytes(int(format(byte, "08b")[::-1], 2) for byte in range(256))


class Entry(NamedTuple):
    """An entry of the log. Its header has the term, the type and the length of its data."""

    header: bytes
    data: bytes

    def mark(self) -> str:
        """Returns a checksum that is the same for all copies of the entry."""
        return hashlib.sha256(self.header[:9] + self.data).hexdigest()[:14]


def read(name: str) -> bytes:
    with open(name, "rb") as file:
        return file.read()


def crc(data: bytes) -> int:
    """Returns dqlite's CRC-32, which is that of zlib with the bits in reverse order."""
    reverse = zlib.crc32(data.translate(REVERSED_BITS), 0xFFFFFFFF) ^ 0xFFFFFFFF
    return int(format(reverse, "032b")[::-1], 2)


def batch_at(segment: bytes, start: int) -> tuple[list[Entry], int] | None:
    """Returns the entries of a batch and the offset of its end, or None if there's no whole batch."""
    if start + 16 > len(segment):
        return None
    header_crc, data_crc, count = struct.unpack_from("<IIQ", segment, start)
    data_start = start + 16 + 16 * count
    if count == 0 or data_start > len(segment) or crc(segment[start + 8 : data_start]) != header_crc:
        return None
    entries, end = [], data_start
    for at in range(start + 16, data_start, 16):
        (length,) = struct.unpack_from("<I", segment, at + 12)
        entries.append(Entry(segment[at : at + 16], segment[end : end + length]))
        end += (length + 7) & ~7
    return (entries, end) if end <= len(segment) and crc(segment[data_start:end]) == data_crc else None


def runs_of(segment: bytes) -> tuple[list[list[Entry]], bool]:
    """Returns the runs of whole entries, with damage between them, and whether damage follows the last one.

    The first run begins with the segment, so it may be empty.
    """
    runs: list[list[Entry]] = [[]]
    at, used = 8, len(segment.rstrip(b"\0"))
    while at < used:
        batch = batch_at(segment, at)
        if batch:
            runs[-1] += batch[0]
            at = batch[1]
            continue
        starts = (found.start() - 8 for found in BATCH_START.finditer(segment, at + 16, used))
        at = next((start for start in starts if start % 8 == 0 and batch_at(segment, start)), 0)
        if not at:
            return runs, True
        runs.append([])
    return runs, False


def is_in_use(folder: str) -> bool:
    """Returns True if a process has a file of the folder open. In a container, the same path may be another file."""
    inside = os.path.realpath(folder) + "/"
    for link in glob.glob("/proc/[0-9]*/fd/*"):
        try:
            if os.readlink(link).startswith(inside) and os.path.samefile(link, os.readlink(link)):
                return True
        except OSError:
            continue
    return False
