"""Backup and recovery of Compose stacks: many small ones against a script, and a large one against restic alone."""

import shutil
import statistics
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import cpu
import docker_host
import measure
import peers
import tables
from docker_host import BACKUP, FOLDER, PASSWORD, DockerHost
from measure import Sample
from places import SMOKE, Argv, Wrong, ours, program, settle
from stacks import AWAIT, START, Stacks

BOOKS = FOLDER / "runbooks"
PHASES = ("backup", "recovery")
RUNBOOKS = {"backup": "compose-save", "recovery": "compose-host"}
SCRIPTS = {
    "script": {
        "backup": """
            mkdir -p /tmp/dumps
            for stack in /srv/*; do sqlite3 "$stack/data/app.db" ".backup /tmp/dumps/${stack##*/}"; done
            restic backup /srv /tmp/dumps""",
        "recovery": f"""
            restic restore latest --target /
            for stack in /srv/*; do cp "/tmp/dumps/${{stack##*/}}" "$stack/data/app.db"; done
            {START}""",
    },
    "restic": {"backup": "restic backup /srv", "recovery": "restic restore latest --target /"},
}
# As runbook does, it flushes the data, and waits until the applications listen.
SCRIPTS["careful"] = SCRIPTS["script"] | {
    "recovery": SCRIPTS["script"]["recovery"].replace(START, f"sync -f /srv; {START}{AWAIT}")
}


@dataclass
class Tool:
    """A tool, and its samples and restic starts in each phase of one workload."""

    name: str
    samples: dict[str, list[Sample]] = field(default_factory=lambda: {phase: [] for phase in PHASES})
    starts: dict[str, list[int]] = field(default_factory=lambda: {phase: [] for phase in PHASES})
    wrong: bool = False

    def empty_repository(self) -> None:
        """Gives the tool a copy of the empty repository, so that all tools pay the same for its key."""
        shutil.copytree(BACKUP / "empty", BACKUP / self.name)

    def command(self, phase: str, host: DockerHost, verb: str) -> Argv:
        repository = f"/backup/{self.name}"
        if self.name == "runbook":
            file = BOOKS / f"{RUNBOOKS[phase]}.toml"
            return host.beside([program(), verb, file, "--var", f"repository={repository}"])
        return host.script(f"export RESTIC_REPOSITORY={repository}\n{SCRIPTS[self.name][phase]}")

    def run(self, phase: str, host: DockerHost, verb: str = "exec") -> Sample:
        env = ours() | {"RESTIC_PASSWORD": PASSWORD}
        return measure.run(f"compose-{self.name}-{phase}", self.command(phase, host, verb), [], env)

    def warm_up(self, host: DockerHost) -> None:
        """Makes the first backup, and has runbook compile the plugins of the recovery, too."""
        self.run("backup", host)
        if self.name == "runbook":
            with suppress(Wrong):
                self.run("recovery", host, "plan")

    def record(self, phase: str, host: DockerHost) -> None:
        host.restic_starts()
        settle()
        self.samples[phase].append(self.run(phase, host))
        self.starts[phase].append(host.restic_starts())
        print(f"  {phase}: {self.name}, {self.samples[phase][-1].wall:.1f} s", file=sys.stderr, flush=True)

    def recover(self, stacks: Stacks, host: DockerHost) -> None:
        """Measures a recovery, and checks its result. restic alone starts no containers."""
        self.record("recovery", host)
        stacks.check_data(host.root / "srv")
        if self.name != "restic":
            stacks.check_running(host)

    @contextmanager
    def on_trial(self) -> Iterator[None]:
        """Takes all figures of the workload from the tool if something goes wrong: a backup counts once it's restored."""
        try:
            yield
        except Wrong as error:
            self.wrong = True
            print(f"{self.name}: {error}\n", file=sys.stderr)

    def seconds(self, phase: str) -> float:
        return statistics.median(sample.wall for sample in self.samples[phase])


def run(runs: int, gigabytes: int, wanted: str | None) -> bool:
    """Measures and prints. False where a tool went wrong."""
    if gigabytes < 0:
        raise Wrong("--gigabytes takes 0 or more")
    names = list(peers.pick(wanted, dict.fromkeys(["runbook", *SCRIPTS])))
    counts = [1] if SMOKE else [10, 2]
    sizes = [1_000_000] if SMOKE else [n * 10**9 for n in sorted({1, gigabytes}) if gigabytes]
    shutil.rmtree(FOLDER, ignore_errors=True)
    try:
        prepare(max(sizes, default=10**9))
        small = {str(n): small_stacks(n, runs, [Tool(t) for t in names if t != "restic"]) for n in counts}
        report(f"Stacks with 5 MB and an SQLite file each, nightly backup and recovery, {runs} runs", "stacks", small)
        # runbook does the same in both workloads, so a smoke run needs it only once.
        names = ["restic"] if SMOKE else [name for name in names if name in ("runbook", "restic")]
        many_files(100 if SMOKE else 200_000, runs, [Tool(name) for name in names])
        large = {f"{n / 1e9:g}": large_stack(n, runs, [Tool(name) for name in names]) for n in sizes}
        if large:
            report(f"One large stack, first backup and recovery, {runs} runs", "GB", large)
    finally:
        shutil.rmtree(FOLDER, ignore_errors=True)
    return not any(tool.wrong for tools in [*small.values(), *large.values()] for tool in tools)


def run_mixed(runs: int, gigabytes: int) -> bool:
    """Measures and prints the recovery of small stacks beside a large one."""
    size = 1_000_000 if SMOKE else gigabytes * 10**9
    shutil.rmtree(FOLDER, ignore_errors=True)
    try:
        prepare(size)
        mixed_stacks(2 if SMOKE else 10, size, runs)
    finally:
        shutil.rmtree(FOLDER, ignore_errors=True)
    return True


def prepare(size: int) -> None:
    """Makes the runbooks and the empty repository, if the disk has room for the large stack and its backup."""
    BACKUP.mkdir(parents=True)
    BOOKS.mkdir()
    if not SMOKE and docker_host.output(["stat", "-f", "-c", "%T", FOLDER]) == "tmpfs":
        raise Wrong(f"{FOLDER} is in memory: set RUNBOOK_BENCH to a folder on a disk")
    if shutil.disk_usage(FOLDER).free < 2.2 * size:
        raise Wrong(f"{FOLDER} needs {2.2 * size / 1e9:.0f} GB: make room, or lower --gigabytes")
    for name in RUNBOOKS.values():
        docker_host.output([program(), "new", "--from", name], ours(), BOOKS)
    docker_host.write_inventory(BOOKS)
    _, restic = docker_host.programs()
    docker_host.output([restic, "--no-cache", "--repo", BACKUP / "empty", "init"], {"RESTIC_PASSWORD": PASSWORD})


def turns(runs: int, tools: list[Tool]) -> Iterator[Tool]:
    """Yields each tool that hasn't gone wrong once for each run, in alternating order."""
    for number in range(runs):
        yield from (tool for tool in (tools[::-1] if number % 2 else tools) if not tool.wrong)


def small_stacks(count: int, runs: int, tools: list[Tool]) -> list[Tool]:
    """Measures nights in which each stack has gained 1 MB and a row, and then recoveries of the last night."""
    stacks = Stacks(count)
    with docker_host.fresh() as host:
        stacks.create(host.root / "srv", 5 << 20)
        stacks.add_row(host.root / "srv")
        host.run(START)
        for tool in tools:
            tool.empty_repository()
            if not SMOKE:
                with tool.on_trial():
                    tool.warm_up(host)
        for number in range(runs):
            stacks.add_files(host.root / "srv", 1 << 20)
            stacks.add_row(host.root / "srv")
            for tool in turns(1, tools[::-1] if number % 2 else tools):
                with tool.on_trial():
                    tool.record("backup", host)
    for tool in turns(runs, tools):
        with docker_host.fresh() as host, tool.on_trial():
            tool.recover(stacks, host)
    for tool in tools:
        shutil.rmtree(BACKUP / tool.name)
    return tools


def mixed_stacks(count: int, size: int, runs: int) -> None:
    """Prints how soon small stacks run again if the last stack is large, and how long a script needs for all."""
    tools = [Tool("runbook"), Tool("careful")]
    seconds: dict[str, list[float]] = {tool.name: [] for tool in tools}
    for tool in tools:
        stacks = Stacks(count)
        with docker_host.fresh() as host:
            stacks.create(host.root / "srv", 5 << 20)
            stacks.add_row(host.root / "srv")
            stacks.add_files(host.root / "srv", size, first=-1)
            host.run(START)
            tool.empty_repository()
            tool.warm_up(host)
        for _ in range(runs):
            with docker_host.fresh() as host:
                settle()
                began = time.time()
                wall = tool.run("recovery", host).wall
                stacks.check_data(host.root / "srv")
                stacks.check_running(host)
                small = " ".join(f"{name}-app-1" for name in stacks.names[:-1])
                starts = host.run(f"docker inspect -f '{{{{.State.StartedAt}}}}' {small} | date -f - +%s.%N")
                seconds[tool.name].append(max(map(float, starts.split())) - began if tool.name == "runbook" else wall)
        shutil.rmtree(BACKUP / tool.name)
    ratio = statistics.median(seconds["runbook"]) / statistics.median(seconds["careful"])
    tables.title(f"{count - 1} small stacks and one of {size / 1e9:g} GB, recovery, {runs} runs")
    tables.table(
        ["seconds until runbook has started the small ones", "seconds until the careful script is done", "ratio"],
        [[*map(tables.spread, seconds.values()), f"{ratio:.2f}"]],
    )


def many_files(count: int, runs: int, tools: list[Tool]) -> None:
    """Prints the CPU time of nights in which a stack with many small files has gained 1 MB."""
    stacks = Stacks(1)
    with docker_host.fresh() as host:
        top = host.root / "srv"
        stacks.create(top, 1 << 20)
        for number in range(count):
            (top / f"s1/data/{number // 100}").mkdir(exist_ok=True)
            stacks.write(top, f"s1/data/{number // 100}/{number}.txt", str(number).encode())
        host.run(START)
        for process in Path(f"/proc/{host.pid}/task/{host.pid}/children").read_text().split():
            cpu.adopt(int(process))
        for tool in tools:
            tool.empty_repository()
            tool.run("backup", host)
        for tool in turns(runs, tools):
            stacks.add_files(top, 1 << 20)
            tool.record("backup", host)
    seconds = {tool.name: [it.client_cpu + it.host_cpu for it in tool.samples["backup"]] for tool in tools}
    alone = statistics.median(seconds.get("restic", [float("nan")]))
    rows = [[name, tables.spread(own), f"{statistics.median(own) / alone:.2f}"] for name, own in seconds.items()]
    tables.title(f"One stack with {count:,} files, nightly backup, {runs} runs")
    tables.table(["tool", "CPU seconds of both machines, median (range)", "ratio"], rows)
    for tool in tools:
        shutil.rmtree(BACKUP / tool.name)


def large_stack(size: int, runs: int, tools: list[Tool]) -> list[Tool]:
    """Measures first backups and their recoveries. The checked data of one turn are the next one's, which saves room."""
    kept, stacks = FOLDER / "kept", Stacks(1)
    for tool in turns(runs, tools):
        if not kept.exists():
            stacks = Stacks(1)
            stacks.create(kept, size)
        tool.empty_repository()
        with tool.on_trial():
            with docker_host.fresh() as host:
                kept.rename(host.root / "srv")
                host.run(START)
                tool.record("backup", host)
            with docker_host.fresh() as host:
                tool.recover(stacks, host)
                kept.mkdir()
                (host.root / "srv/s1").rename(kept / "s1")
        shutil.rmtree(BACKUP / tool.name)
    shutil.rmtree(kept, ignore_errors=True)
    return tools


def report(title: str, unit: str, workloads: dict[str, list[Tool]]) -> None:
    """Prints a table, in which runbook is compared with the other tool of each workload."""
    rows = []
    for workload, tools in workloads.items():
        other = next((tool for tool in tools if tool.name != "runbook" and not tool.wrong), None)
        rows += [[phase, workload, tool.name, *figures(tool, other, phase)] for phase in PHASES for tool in tools]
    tables.title(title)
    tables.table(["what", unit, "tool", "seconds, median (range)", "ratio", "restic starts", "peak MB"], rows)


def figures(tool: Tool, other: Tool | None, phase: str) -> list[str]:
    if tool.wrong:
        return ["WRONG", "-", "-", "-"]
    samples = tool.samples[phase]
    return [
        tables.spread([sample.wall for sample in samples]),
        f"{tool.seconds(phase) / other.seconds(phase):.2f}" if other else "-",
        str(max(tool.starts[phase])),
        f"{max(sample.peak for sample in samples) / 1e6:.0f}" if tool.name == "runbook" else "-",
    ]
