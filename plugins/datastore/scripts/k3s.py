# Copies the SQLite database of a running k3s, writes all of its settings into one config.yaml, and adds the files that
# they name to keys.tar.
#   FOLDER STORE
from __future__ import annotations

import glob
import json
import os
import re
import shlex
import sqlite3
import sys
import tarfile

# The options of `k3s server` that have a short name, and the variables that stand for settings.
NAMES = {"d": "data-dir", "t": "token", "s": "server", "i": "node-ip", "o": "write-kubeconfig", "c": "config"}
VARIABLES = ("K3S_NODE_NAME", "K3S_CLUSTER_INIT", "K3S_KUBECONFIG_MODE", "K3S_AGENT_TOKEN", "K3S_RESOLV_CONF")


def read(name: str) -> str:
    with open(name, encoding="utf-8-sig") as file:
        return file.read()


def options() -> dict[str, list[str]]:
    """Returns the settings that the installer has written into the unit. They take precedence over the files."""
    found: dict[str, list[str]] = {}
    unit, variables = (
        "".join(map(read, glob.glob(f"/etc/systemd/system/k3s.service{end}"))).replace("\\\n", " ")
        for end in ("", ".env")
    )
    for variable, _, value in (word.partition("=") for word in shlex.split(variables, comments=True)):
        if variable in VARIABLES:
            found[variable[4:].lower().replace("_", "-").replace("kubeconfig", "write-kubeconfig")] = [value]
    words = shlex.split(" ".join(re.findall(r"^ExecStart=(.*)", unit, re.MULTILINE)))
    for at, word in enumerate(words):
        if word.startswith("-"):
            after = [*words, "-"][at + 1]
            name, sign, value = word.lstrip("-").partition("=")
            value = value if sign else "true" if after.startswith("-") else after
            found.setdefault(NAMES.get(name, name), []).append(value)
    return found


def settings() -> str:
    """A later file replaces a setting, unless its name ends with `+`."""
    given = options()
    path = given.pop("config", ["/etc/rancher/k3s/config.yaml"])[0]
    blocks: list[tuple[str, str]] = []
    texts = [read(name) for name in [*glob.glob(path), *sorted(glob.glob(f"{path}.d/*.y*ml"))]]
    texts += [f"{name}: {json.dumps(values if values[1:] else values[0])}" for name, values in given.items()]
    for block in re.findall(
        r"^[^\s#-].*\n(?:[ \t#-].*\n|\n)*", "\n".join(texts).replace("---\n", "") + "\n", re.MULTILINE
    ):
        name = block.partition(":")[0].strip("\"' ")
        blocks = [(other, text) for other, text in blocks if name.endswith("+") or other.rstrip("+") != name]
        blocks.append((name, block))
    return "".join(text for _, text in blocks)


def named_files(text: str) -> list[str]:
    """Returns the files in settings, such as `encryption-provider-config=/etc/keys.yaml`, except those that k3s writes."""
    found = re.findall(r"""(?:([\w-]+)["']?(?:=|: *\[?["']?)|[\s"'])(/[^\s"',\]]+)""", re.sub(r"(?m)^\s*#.*", "", text))
    read_only = {path for name, path in found if not re.search(r"^write-|(^|-)log(-path|-file)?$", name)}
    return sorted(filter(os.path.isfile, read_only))


def main(folder: str, store: str) -> None:
    os.umask(0o077)
    if text := settings():
        with open(f"{folder}/config.yaml", "w", encoding="utf-8") as file:
            file.write(text)
    with tarfile.open(f"{folder}/../keys.tar", "a", dereference=True) as keys:
        for name in named_files(text + "".join(map(read, glob.glob(f"{folder}/registries.yaml")))):
            keys.add(name)
    if store == "sqlite":
        live = sqlite3.connect("file:/var/lib/rancher/k3s/server/db/state.db?mode=ro", timeout=60, uri=True)
        copy = sqlite3.connect(f"{folder}/state.db")
        live.backup(copy)
        copy.close()


main(*sys.argv[1:])
