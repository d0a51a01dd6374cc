"""Reads the files of dqlite, in format 1. python.sh puts this code before the scripts that use it."""

from __future__ import annotations

import ctypes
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
LZ4_MAGIC = b"\x04\x22\x4d\x18"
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


def after_name(data: bytes, start: int) -> int:
    """Returns the offset after a string that is padded to eight bytes."""
    return (data.index(b"\0", start) + 8) & ~7


def decompress(packed: bytes) -> bytes:
    """Returns the content of an LZ4 frame, or nothing if the frame is damaged."""
    lz4 = ctypes.CDLL("liblz4.so.1")
    size, context = ctypes.c_size_t, ctypes.c_void_p()
    lz4.LZ4F_decompress.restype = size
    lz4.LZ4F_createDecompressionContext(ctypes.byref(context), 100)
    source, chunk = ctypes.create_string_buffer(packed, len(packed)), ctypes.create_string_buffer(1 << 20)
    chunks, at = [], 0
    while True:
        took, gave = size(len(packed) - at), size(len(chunk))
        rest = ctypes.byref(source, at)
        left = lz4.LZ4F_decompress(context, chunk, ctypes.byref(gave), rest, ctypes.byref(took), None)
        if lz4.LZ4F_isError(size(left)) or took.value + gave.value == 0:
            return b""
        chunks.append(ctypes.string_at(chunk, gave.value))
        at += took.value
        if left == 0:
            return b"".join(chunks) if at == len(packed) else b""


def read_snapshot(name: str) -> bytes:
    content = read(name)
    return decompress(content) if content.startswith(LZ4_MAGIC) else content


def pages_of(entry: Entry) -> dict[int, bytes]:
    """Returns the pages that an entry writes to the database, by their numbers."""
    if entry.header[8] != 1 or entry.data[1:2] != b"\2":
        return {}
    start = after_name(entry.data, 8) + 24
    count, size = struct.unpack_from("<IH", entry.data, start - 8)
    size = size if size > 1 else 65536
    numbers = struct.unpack_from(f"<{count}Q", entry.data, start)
    starts = range(start + 8 * count, len(entry.data), size)
    return {numbers[position]: entry.data[at : at + size] for position, at in enumerate(starts[:count])}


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
