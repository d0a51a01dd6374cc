"""The Compose stacks that the benchmark saves, and the check that they are back."""

import hashlib
import os
import sqlite3
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from docker_host import IMAGE, DockerHost
from places import Wrong

COMPOSE_FILE = f"""\
services:
  app:
    image: {IMAGE}
    network_mode: none
    command: [sh, -c, "trap exit TERM; httpd -f -h /data & wait"]
    volumes: [./data:/data]
"""

START = 'for stack in /srv/*; do cd "$stack"; docker compose up -d; done'
AWAIT = """
    for stack in /srv/*; do
      until docker exec "${stack##*/}-app-1" nc 127.0.0.1 80 -e true; do sleep 0.1; done
    done"""
FILE_SIZE = 100_000_000


@dataclass
class Stacks:
    """The stacks s1 to sCOUNT, and a record of what was written into them. `top` is the folder that holds them."""

    count: int
    digests: dict[str, str] = field(default_factory=dict)
    rows: int = 0

    @property
    def names(self) -> list[str]:
        return [f"s{number + 1}" for number in range(self.count)]

    def create(self, top: Path, size: int) -> None:
        """Writes each stack's Compose file, and `size` bytes of data."""
        for name in self.names:
            (top / name / "data").mkdir(parents=True)
            self.write(top, f"{name}/compose.yaml", COMPOSE_FILE.encode())
        self.add_files(top, size)

    def add_files(self, top: Path, size: int, first: int = 0) -> None:
        """Adds `size` bytes that can't be compressed to each stack, from the index `first` on."""
        for name in self.names[first:]:
            for start in range(0, size, FILE_SIZE):
                self.write(top, f"{name}/data/{len(self.digests)}.bin", os.urandom(min(FILE_SIZE, size - start)))

    def add_row(self, top: Path) -> None:
        """Adds a row to each stack's SQLite file, and creates that the first time."""
        for name in self.names:
            with closing(sqlite3.connect(top / name / "data/app.db")) as database, database:
                database.execute("create table if not exists nights (stack, night)")
                database.execute("insert into nights values (?, ?)", (name, self.rows))
        self.rows += 1

    def write(self, top: Path, path: str, content: bytes) -> None:
        (top / path).write_bytes(content)
        self.digests[path] = hashlib.sha256(content).hexdigest()

    def check_data(self, top: Path) -> None:
        """Raises unless all files and rows are there."""
        try:
            for path, digest in self.digests.items():
                with open(top / path, "rb") as file:
                    if hashlib.file_digest(file, "sha256").hexdigest() != digest:
                        raise Wrong(f"{path} came back with other content")
            for name in self.names if self.rows else []:
                with closing(sqlite3.connect(f"{(top / name).as_uri()}/data/app.db?mode=ro", uri=True)) as database:
                    rows = database.execute("select stack, night from nights order by night").fetchall()
                if rows != [(name, night) for night in range(self.rows)]:
                    raise Wrong(f"the database of {name} came back with other rows: {rows}")
        except (OSError, sqlite3.Error) as error:
            raise Wrong(f"the data did not come back: {error}") from None

    def check_running(self, host: DockerHost) -> None:
        """Raises unless each stack has its running container."""
        running = host.run("""docker ps --filter status=running --format '{{.Label "com.docker.compose.project"}}'""")
        if sorted(running.split()) != sorted(self.names):
            raise Wrong(f"{self.count} stacks should run, but these do: {running.split()}")
