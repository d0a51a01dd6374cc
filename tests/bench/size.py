"""How long `exec` takes to start a very long runbook, and how long commands take with many old runs."""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import measure
import tables
from places import SMOKE, STATE, Wrong, ours, program

STEPS = [20, 40] if SMOKE else [5_000, 10_000, 20_000, 50_000]
OLD_RUNS = 5 if SMOKE else 2_000
FOLDER = STATE / "sets/size"


def run(runs: int) -> bool:
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    old_runs(runs)
    long_runbooks(runs)
    shutil.rmtree(FOLDER)
    return True


def runbook(steps: int) -> Path:
    """A runbook that writes one file on this machine for each step."""
    text = 'schema = 1\nname = "size"\n\n[hosts.here]\ntransport = "local"\n\n' + "".join(
        f'[[step]]\nid = "s{i}"\nuses = "core/file"\non = "here"\nwith = {{ path = "{FOLDER}/f{i}", content = "{i}" }}\n\n'
        for i in range(steps)
    )
    file = FOLDER / f"{steps}.toml"
    file.write_text(text)
    return file


def long_runbooks(runs: int) -> None:
    rows = []
    for steps in STEPS:
        file = runbook(steps)
        samples = [until_first_step(file) for _ in range(runs)]
        rows.append([steps, tables.spread([wall for wall, _ in samples]), tables.median(cpu for _, cpu in samples)])
    tables.title(f"`exec` until its first step has ended, median (range) of {runs} runs")
    tables.table(["steps", "seconds", "CPU seconds"], rows)


def until_first_step(file: Path) -> tuple[float, float]:
    """Wall time and CPU time. The run is killed then."""
    state = FOLDER / "long"
    shutil.rmtree(state, ignore_errors=True)
    env = os.environ | ours() | {"XDG_STATE_HOME": str(state)}
    start = time.monotonic()
    child = subprocess.Popen([program(), "exec", "--json", file], env=env, stdout=subprocess.PIPE)
    assert child.stdout
    has_started = any(b'"kind":"step_finished"' in line for line in child.stdout)
    wall = time.monotonic() - start
    if not has_started:
        raise Wrong(f"exec of {file} ended with {child.wait()} before its first step")
    os.kill(child.pid, signal.SIGKILL)
    _, child.returncode, usage = os.wait4(child.pid, 0)
    child.stdout.close()
    return wall, usage.ru_utime + usage.ru_stime


def old_runs(runs: int) -> None:
    """The old runs are copies of a real one, with only the files that version 0.2.0 wrote: the first command has to read them all."""
    env = ours() | {"XDG_STATE_HOME": str(FOLDER / "state")}
    file = runbook(40)
    measure.run("size-exec", [program(), "exec", file], [], env)
    root = FOLDER / "state/runbook/runs"
    [first] = root.iterdir()
    for number in range(OLD_RUNS - 1):
        copy = root / f"20200101-{number:09}-size-0000"
        copy.mkdir()
        for name in ("journal.jsonl", "runbook.json"):
            shutil.copy(first / name, copy)
    megabytes = sum(path.stat().st_size for path in root.glob("*/*")) / 1e6
    # The newest run changes nothing, so `undo` has nothing to do but to find it.
    commands: list[tuple[str, list[str | Path], int]] = [
        ("exec", ["exec", file], runs),
        ("runs, the first time", ["runs"], 1),
        ("runs", ["runs"], runs),
        ("next", ["next"], runs),
        ("undo", ["undo"], runs),
    ]
    rows = []
    for title, arguments, times in commands:
        samples = [measure.run("size", [program(), *arguments], [], env) for _ in range(times)]
        if arguments == ["runs"] and samples[-1].output.count("succeeded") != OLD_RUNS + runs:
            raise Wrong(f"`runs` didn't list {OLD_RUNS + runs} successful runs")
        rows.append(
            [title, tables.spread([s.wall for s in samples], 3), tables.median((s.client_cpu for s in samples), 3)]
        )
    tables.title(f"With {OLD_RUNS} old runs of 40 steps ({megabytes:.0f} MB), median (range) of {runs} runs")
    tables.table(["command", "seconds", "CPU seconds"], rows)
