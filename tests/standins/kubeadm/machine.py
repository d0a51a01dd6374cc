"""Gives the stand-ins the facts about their machine, and a way to ask an API server."""

from __future__ import annotations

import http.client
import json
import os
import re
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any, NoReturn

K8S = Path("/etc/kubernetes")
PKI = K8S / "pki"
MANIFESTS = K8S / "manifests"
ME = os.uname().nodename.lower()
VERSION = "v1.34.2"


def fail(text: str, code: int = 1) -> NoReturn:
    print(text, file=sys.stderr)
    sys.exit(code)


def own_address() -> str:
    out = subprocess.run(["ip", "-4", "-o", "addr", "show", "scope", "global"], capture_output=True, text=True).stdout
    return next(word.split("/")[0] for word in out.split() if "/" in word and not word.endswith("/32"))


def call(address: str, method: str, path: str, body: Any = None, timeout: float = 5) -> tuple[int, str]:
    """Asks an API server. Whoever reaches it may do anything: who may do what is not what is tried here."""
    connection = http.client.HTTPSConnection(address, timeout=timeout, context=ssl._create_unverified_context())
    try:
        connection.request(method, path, None if body is None else json.dumps(body))
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, ""
    finally:
        connection.close()


def endpoint(conf: str) -> str:
    found = re.search(r"server: https://(\S+)", (K8S / conf).read_text())
    return found[1] if found else ""


def options_of(words: list[str], valued: set[str]) -> tuple[dict[str, str], list[str]]:
    """Options, with their values, and the other words."""
    options: dict[str, str] = {}
    rest: list[str] = []
    words = list(words)
    while words:
        word = words.pop(0)
        if not word.startswith("-"):
            rest.append(word)
        elif "=" in word:
            name, _, value = word.partition("=")
            options[name] = value
        else:
            options[word] = words.pop(0) if word in valued else ""
    return options, rest
