"""How long `status` and the first page of `serve` take from stored results, with many stacks and runs."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable
from typing import Any

import measure
import tables
from places import SMOKE, STATE, Wrong, ours, program

HOSTS = 5
STACKS = 50
RUNS = 5 if SMOKE else 2_000
FOLDER = STATE / "sets/status"
RUNBOOKS = FOLDER / "runbooks"
DAYS = 35


def environment() -> dict[str, str]:
    return ours() | {"XDG_STATE_HOME": str(FOLDER / "state")}


def run(runs: int) -> bool:
    shutil.rmtree(FOLDER, ignore_errors=True)
    RUNBOOKS.mkdir(parents=True)
    make_history()
    # Each row has a title, a function that returns the seconds of one try, and the number of tries.
    rows: list[tuple[str, Callable[[], float], int]] = [
        ("status, the first time", status, 1),
        ("status", status, runs),
        ("status --html", lambda: status("--html", str(FOLDER / "status.html")), runs),
        ("the first page of serve", first_page, runs),
    ]
    measured = [[title, tables.spread([once() for _ in range(times)], 3)] for title, once, times in rows]
    tables.title(f"With {STACKS} stacks on {HOSTS} hosts and {RUNS} runs, median (range) of {runs} runs")
    tables.table(["command", "seconds"], measured)
    shutil.rmtree(FOLDER)
    return True


def status(*options: str) -> float:
    """Nothing has had a test restore, so the exit code is 10."""
    command = ["sh", "-c", '"$@"; [ $? = 10 ]', "sh", str(program()), "status", str(RUNBOOKS), *options]
    sample = measure.run("status", command, [], environment())
    if sample.output.count("stack app") != STACKS or "can't be read" in sample.output:
        raise Wrong(f"`status` didn't list {STACKS} stacks from whole journals")
    return sample.wall


def first_page() -> float:
    """The time from opening the link of a new server to the end of the page."""
    command = [str(program()), "serve", str(RUNBOOKS), "--listen", "127.0.0.1:0"]
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    env = os.environ | environment()
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as server:
        try:
            link = server.stdout.readline() if server.stdout else ""
            began = time.monotonic()
            page = browser.open(link.strip(), timeout=60).read().decode()
            seconds = time.monotonic() - began
        finally:
            server.kill()
    if len(re.findall(r">app\d+<", page)) != STACKS:
        raise Wrong(f"the first page doesn't list {STACKS} stacks")
    return seconds


def make_history() -> None:
    """The runs are copies of a real one that issues a receipt on each host, with other times and with lists of stacks."""
    (FOLDER / "backup").write_text("data")
    hosts = "".join(f'[hosts.h{n}]\ntransport = "local"\nlabels = ["docker"]\n' for n in range(HOSTS))
    file = RUNBOOKS / "save.toml"
    file.write_text(
        f'schema = 1\nname = "save"\n{hosts}[[step]]\nid = "saved"\nuses = "core/receipt"\non = "docker"\n'
        f'with = {{ kind = "backup", subject = "{{{{ host.name }}}}", path = "{FOLDER}/backup" }}\n'
    )
    measure.run("status-exec", [program(), "exec", file], [], environment())
    schedule = ["schedule", str(file), "--exec", "--output", str(FOLDER / "units")]
    measure.run("status-schedule", [program(), *schedule], [], environment())
    state = FOLDER / "state/runbook"
    [record] = state.glob("status/job-*.json")
    record.write_text(json.dumps(json.loads(record.read_text()) | {"since": int(time.time() - DAYS * 86_400) * 1000}))
    (state / "receipts.jsonl").write_text((state / "receipts.jsonl").read_text() * RUNS)

    [first] = (state / "runs").iterdir()
    lines = (first / "journal.jsonl").read_text().splitlines()
    for number in range(RUNS):
        copy = state / f"runs/20200101-{number:09}-save-0000"
        copy.mkdir()
        shutil.copy(first / "runbook.json", copy)
        age = DAYS * 86_400_000 * number // RUNS
        (copy / "journal.jsonl").write_text("".join(aged(json.loads(line)["record"], age) for line in lines))
    shutil.rmtree(first)


def aged(record: dict[str, Any], age: int) -> str:
    """A line of a journal, moved into the past."""
    record["at"] -= age
    event = record["event"]
    if event["kind"] == "receipt":
        event["receipt"]["made_at"] -= age
    if event["kind"] == "step_finished" and "host" in event["instance"]:
        event["outputs"] = {"stacks": [f"app{n}" for n in range(STACKS // HOSTS)]}
    text = json.dumps(record, separators=(",", ":"))
    return f'{{"sum":"{hashlib.sha256(text.encode()).hexdigest()[:16]}","record":{text}}}\n'
