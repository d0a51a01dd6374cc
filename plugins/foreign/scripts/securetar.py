"""Decrypts an archive inside a backup of Home Assistant, from standard input to standard output.

The password is $BACKUP_PASSWORD. Versions 1 and 2 of the format are AES-CBC, and version 3 is libsodium's secretstream.
"""

import hashlib
import os
import sys

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from nacl import bindings
from nacl.exceptions import CryptoError
from nacl.pwhash import argon2id

PIECE = 1 << 20
WRONG_KEY = "wrong password: it is the encryption key in the emergency kit, with its dashes"
read, write = sys.stdin.buffer.read, sys.stdout.buffer.write


def stretch(data: bytes) -> bytes:
    for _ in range(100):
        data = hashlib.sha256(data).digest()
    return data[:16]


def decrypt_cbc(password: bytes, salt: bytes) -> None:
    key = stretch(password)
    cipher = Cipher(algorithms.AES(key), modes.CBC(stretch(key + salt))).decryptor()
    plain = cipher.update(read(PIECE))
    if not plain.startswith(b"\x1f\x8b\x08") and plain[257:262] != b"ustar":
        sys.exit(WRONG_KEY)
    while more := cipher.update(read(PIECE)):
        write(plain)
        plain = more
    write(plain[: -plain[-1]])


def decrypt_stream(password: bytes) -> None:
    root_salt, check_salt, check, stream_salt, header = (read(size) for size in (16, 16, 32, 16, 24))
    root = argon2id.kdf(32, password, root_salt, opslimit=8, memlimit=16 << 20)

    def derive(salt: bytes) -> bytes:
        return hashlib.blake2b(digest_size=32, key=root, salt=salt, person=b"SecureTarv3").digest()

    if derive(check_salt) != check:
        sys.exit(WRONG_KEY)
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    bindings.crypto_secretstream_xchacha20poly1305_init_pull(state, header, derive(stream_salt))
    tag = None
    while tag != bindings.crypto_secretstream_xchacha20poly1305_TAG_FINAL:
        piece = read(PIECE + bindings.crypto_secretstream_xchacha20poly1305_ABYTES)
        plain, tag = bindings.crypto_secretstream_xchacha20poly1305_pull(state, piece)
        write(plain)


def main() -> None:
    password = os.environb[b"BACKUP_PASSWORD"]
    start = read(16)
    if not start.startswith(b"SecureTar"):
        decrypt_cbc(password, start)
        return
    version = start[9]
    read(16)  # The plain size.
    if version == 2:
        decrypt_cbc(password, read(16))
    elif version == 3:
        decrypt_stream(password)
    else:
        sys.exit(f"version {version} of Home Assistant's encryption is unknown: update runbook")


try:
    main()
except (CryptoError, ValueError):
    sys.exit("the encrypted archive is damaged or cut short")
