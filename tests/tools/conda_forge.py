"""Installs packages of conda-forge: conda_forge.py DIRECTORY PACKAGE..."""

import asyncio
import sys

import rattler


async def install(directory: str, packages: list[str]) -> None:
    records = await rattler.solve(["conda-forge"], packages, virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, directory, show_progress=False)


asyncio.run(install(sys.argv[1], sys.argv[2:]))
