"""Writes a backup of Home Assistant with its makers' library: home_assistant.py FOLDER FILE VERSION PASSWORD."""

import io
import json
import sys
import tarfile
from datetime import UTC, datetime
from pathlib import Path

import securetar

folder, file, version, password = sys.argv[1:]
about = {
    "slug": "1a2b3c4d",
    "date": datetime.now(UTC).isoformat(),
    "type": "partial",
    "version": 2,
    "compressed": True,
    "protected": bool(password),
    "homeassistant": {"version": "2026.12.1", "exclude_database": False},
}
with securetar.SecureTarArchive(Path(file), "w", password=password or None, create_version=int(version)) as outer:
    for name in ["homeassistant.tar.gz", "core_mosquitto.tar.gz"]:
        with outer.create_tar(f"./{name}") as inner:
            securetar.atomic_contents_add(inner, Path(folder), lambda _: False, "data")
    text = json.dumps(about).encode()
    member = tarfile.TarInfo("./backup.json")
    member.size = len(text)
    outer.tar.addfile(member, io.BytesIO(text))
