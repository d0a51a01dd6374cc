"""As much of protobuf's encoding as the mock nodes need: numbers, and values with a length."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

Field = tuple[int, int | str | bytes]


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    if data[at] < 128:
        return data[at], at + 1
    rest, end = _read_varint(data, at + 1)
    return data[at] & 127 | rest << 7, end


def encode(*fields: Field) -> bytes:
    """Makes a message from the numbers of its fields, and their values."""
    message = b""
    for tag, value in fields:
        if isinstance(value, int):
            message += _varint(tag << 3) + _varint(value)
        else:
            raw = value.encode() if isinstance(value, str) else value
            message += _varint(tag << 3 | 2) + _varint(len(raw)) + raw
    return message


def decode(message: bytes) -> dict[int, list[Any]]:
    """Gives the values of each field. A field that is left out, such as a false one, has none."""
    fields: dict[int, list[Any]] = defaultdict(list)
    at = 0
    while at < len(message):
        key, at = _read_varint(message, at)
        number, at = _read_varint(message, at)
        if key & 7 == 2:
            fields[key >> 3].append(message[at : at + number])
            at += number
        else:
            fields[key >> 3].append(number)
    return fields
