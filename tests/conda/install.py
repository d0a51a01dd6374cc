"""install.py SET FOLDER: installs a set of sets.toml from conda-forge into FOLDER/SET. tests/programs calls this."""

import asyncio
import os
import sys
import tomllib
from pathlib import Path

import rattler


async def install(name: str, top: Path) -> None:
    specs = tomllib.loads(Path(__file__).with_name("sets.toml").read_text())[name]
    gateway = rattler.Gateway(cache_dir=top / "index")
    system = rattler.VirtualPackage.detect()
    records = await rattler.solve(["conda-forge"], specs, gateway=gateway, virtual_packages=system)
    await rattler.install(records, top / name, cache_dir=top / "packages", show_progress=False)


if __name__ == "__main__":
    asyncio.run(install(sys.argv[1], Path(sys.argv[2])))
    # rattler's threads sometimes crash an interpreter that is shutting down.
    os._exit(0)
