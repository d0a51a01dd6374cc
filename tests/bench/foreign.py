"""Restores the backups of other tools with the runbook that `runbook inspect` writes, and with each tool alone."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import hosts
import measure
import tables
import w20
import workload
from measure import Sample
from places import SMOKE, STATE, Call, Wrong, ours, program, settle

FILES = 10 if SMOKE else 500
FILE_SIZE = 100_000 if SMOKE else 10_000_000
NOTES = Path("/var/lib/runbook-foreign")
PASSWORD = dict.fromkeys(("RESTIC_PASSWORD", "BORG_PASSPHRASE"), "benchmark")

# For each tool: how it saves $DATA to $BACKUP, and how it restores that.
TOOLS = {
    "restic": (
        'restic -q --no-cache -r "$BACKUP" init && restic -q --no-cache -r "$BACKUP" backup --host bench "$DATA"',
        'restic -q --no-cache -r "$BACKUP" restore latest --target /',
    ),
    "borg": (
        'borg init -e repokey "$BACKUP" && borg create "$BACKUP::bench-1" "$DATA"',
        'cd / && borg extract --numeric-ids "$BACKUP::bench-1"',
    ),
    "tar+age": (
        'mkdir "$BACKUP" && tar -cf - "$DATA" | age -e -i "$KEY" > "$BACKUP/bench.tar.age"',
        'age -d -i "$KEY" "$BACKUP/bench.tar.age" | tar --numeric-owner -C / -xf -',
    ),
}


def run(runs: int, wanted: str | None) -> bool:
    """Measures and prints."""
    had_notes, rows = NOTES.exists(), []
    try:
        with hosts.up(1) as (host,):
            for tool in wanted.split(",") if wanted else TOOLS:
                small = compare(tool, host, FILES // 10, 1)["runbook"]
                seen = compare(tool, host, FILES, runs)
                times = [tables.spread([sample.wall for sample in samples]) for samples in seen.values()]
                ratio = w20.wall(seen["runbook"]) / w20.wall(seen["alone"])
                peaks = [f"{max(sample.peak for sample in samples) / 1e6:.0f}" for samples in (small, seen["runbook"])]
                rows.append([tool, *times, f"{ratio:.2f}", " / ".join(peaks)])
    finally:
        shutil.rmtree(STATE / "foreign", ignore_errors=True)
        if not had_notes:
            shutil.rmtree(NOTES, ignore_errors=True)
    tables.title(f"Restore of {FILES * FILE_SIZE / 1e9:.1f} GB: seconds, median (range) of {runs} runs")
    tables.table(["backup", "runbook", "the tool alone", "ratio", "runbook's peak MB, for a tenth / all"], rows)
    return True


def compare(tool: str, host: hosts.Host, files: int, runs: int) -> dict[str, list[Sample]]:
    """Saves this many files with a tool, and restores them in both ways."""
    top = STATE / "foreign"
    shutil.rmtree(top, ignore_errors=True)
    data, backup, key = top / "data", top / "backup", top / "key"
    data.mkdir(parents=True)
    for number in range(files):
        (data / str(number)).write_bytes(os.urandom(FILE_SIZE))
    saved = digest(data)
    env = PASSWORD | {"DATA": str(data), "BACKUP": str(backup), "KEY": str(key), "BORG_BASE_DIR": str(top / "borg")}
    save, restore = TOOLS[tool]
    subprocess.run(
        ["sh", "-c", f'age-keygen -o "$KEY" && {save}'], env=os.environ | env, check=True, capture_output=True
    )

    folder = workload.prepare("foreign", [host])
    for old in folder.glob("*-restore.toml"):
        old.unlink()
    opener = ["--key-file", str(key)] if "age" in tool else []
    measure.run("foreign-inspect", [program(), "inspect", backup, "--to", "h1", *opener], [host], ours() | env, folder)
    commands: dict[str, Call] = {
        "runbook": ([program(), "exec", next(folder.glob("*-restore.toml"))], ours() | env),
        # runbook has the data written to the disk before it renames them.
        "alone": (["sh", "-c", f'{restore} && sync -f "$DATA"'], env),
    }
    seen: dict[str, list[Sample]] = {name: [] for name in commands}
    for number in range(runs):
        for name, (command, settings) in commands.items():
            shutil.rmtree(data)
            settle()
            seen[name].append(measure.run(f"foreign-{name}", command, [host], settings))
            if digest(data) != saved:
                raise Wrong(f"{tool}, {name}: what came back is not what was saved")
            print(
                f"  run {number + 1} of {runs}, {tool}: {name} {seen[name][-1].wall:.1f} s", file=sys.stderr, flush=True
            )
    return seen


def digest(folder: Path) -> dict[str, bytes]:
    return {file.name: hashlib.sha256(file.read_bytes()).digest() for file in folder.iterdir()}
