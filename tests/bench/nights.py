"""Lists a year of nights, and fetches one file of it, with runbook and with restic."""

import os
import shutil
import subprocess
import time

import hosts
import measure
import tables
import w20
import workload
from measure import Sample
from places import SMOKE, STATE, Wrong, ours, program

NIGHTS = 4 if SMOKE else 365
# A host remembers its repositories, and refuses to begin one anew.
TOP = STATE / "nights" / str(int(time.time()))
ENV = {
    "RESTIC_PASSWORD": "benchmark",
    "RESTIC_REPOSITORY": str(TOP / "repository"),
    "RESTIC_CACHE_DIR": str(TOP / "cache"),
}
RUNBOOK = f"""schema = 1
name = "save"
inventory = "hosts.toml"
inputs.key = {{ type = "secret", from.env = "RESTIC_PASSWORD" }}

[[step]]
id = "save"
uses = "backup/save"
on = "h1"
with.repository = "{TOP}/repository"
with.password = "{{{{ inputs.key }}}}"
with.name = "bench"
with.create = true
with.paths = ["{TOP}/data"]
"""


def restic(*words: str) -> list[str]:
    return subprocess.run(
        ["restic", *words], env=os.environ | ENV, check=True, capture_output=True, text=True
    ).stdout.split()


def multiply() -> None:
    """Doubles the snapshots until there are enough. All have the same files."""
    for number in range(NIGHTS):
        before = {it: it.read_bytes() for it in (TOP / "repository/snapshots").iterdir()}
        if len(before) >= NIGHTS:
            return
        # A new tag makes a new snapshot, and removes the old one.
        restic("tag", "--add", f"copy-{number}", *[it.name for it in before][: NIGHTS - len(before)])
        for path, content in before.items():
            if not path.exists():
                path.write_bytes(content)


def run(runs: int) -> bool:
    """Measures and prints."""
    shutil.rmtree(TOP.parent, ignore_errors=True)
    (TOP / "data").mkdir(parents=True)
    for number in range(1000):
        (TOP / "data" / str(number)).write_bytes(os.urandom(10_000))
    file, rows = TOP / "data/999", []
    saved = file.read_bytes()
    pairs = {
        "list": (["snapshots"], ["snapshots"]),
        "one file": (["restore", str(file), "--yes"], ["restore", "latest", "--include", str(file), "--target", "/"]),
    }
    with hosts.up(1) as (host,):
        folder = workload.prepare("nights", [host])
        (folder / "save.toml").write_text(RUNBOOK)
        for verb in ("backup", "snapshots"):
            measure.run("nights", [program(), verb], [host], ours() | ENV, folder)
        multiply()
        for name, (own, theirs) in pairs.items():
            seen: list[list[Sample]] = [[], []]
            for samples, command in list(zip(seen, [[str(program()), *own], ["restic", *theirs]], strict=True)) * runs:
                file.unlink(missing_ok=True)
                samples.append(measure.run("nights", [*command], [host], ours() | ENV, folder))
                if name != "list" and file.read_bytes() != saved:
                    raise Wrong(f"{command}: what came back is not what was saved")
            ratio = w20.wall(seen[0]) / (1.5 * w20.wall(seen[1]) + 1)
            rows.append([name, *(tables.spread([it.wall for it in samples]) for samples in seen), f"{ratio:.2f}"])
    shutil.rmtree(TOP)
    tables.title(f"{NIGHTS} nights of a folder: seconds, median (range) of {runs} runs")
    tables.table(["", "runbook", "restic", "runbook / (1.5 x restic + 1 s)"], rows)
    return True
