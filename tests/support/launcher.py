"""Configures, starts and queries servers of either kind, for the applications' tests and the benchmarks."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from http.client import HTTPException
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
# `tests/run --install` downloads Apache and other tools. Debian's jars are the fallback.
TOOLS = REPOSITORY / "target/tools"
APACHE_JARS = f"{TOOLS}/apache/lib/*:/usr/share/java/zookeeper.jar:/usr/share/java/zookeeper-jute.jar"
APACHE_JARS = ":".join(filter(None, [os.environ.get("ZKFAST_APACHE_CLASS_PATH"), APACHE_JARS]))
APACHE_MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
FAILURES = (OSError, HTTPException)
# The servers end with the first process of their PID namespace.
UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]

os.environ["PATH"] = f"{TOOLS}/bin:{os.environ['PATH']}:/usr/sbin"


def zkfast(program: str, cores: int = 2) -> list[str]:
    return [program, "--cores", str(cores), "--overprovisioned"]


def apache(*java: str) -> list[str]:
    return [*java, "-cp", APACHE_JARS, APACHE_MAIN]


def write_properties(path: str, properties: dict[str, object]) -> str:
    Path(path).write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    return path


def configure(home: Path, id: int, members: Sequence[str], keys: dict[str, object]) -> str:
    """Writes a zoo.cfg with the timing of Apache's sample into the data directory `home`, and returns its path."""
    if members:
        (home / "myid").write_text(f"{id}\n")
    servers = {f"server.{number}": member for number, member in enumerate(members, 1)}
    return write_properties(f"{home}/zoo.cfg", {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "dataDir": home, **keys, **servers})


def launch(stack: ExitStack, words: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
    """Starts a process that is killed when the stack ends."""
    with open(log, "wb") as output:
        process = stack.enter_context(subprocess.Popen(words, stdout=output, stderr=output))
    stack.callback(process.kill)
    return process


def four_letter(host: str, port: int, word: str, seconds: float) -> str:
    with socket.create_connection((host, port), timeout=seconds) as connection:
        connection.sendall(word.encode())
        return connection.makefile().read()


def mode(host: str) -> str:
    """Empty while the server on port 2181 is not serving."""
    return four_letter(host, 2181, "srvr", 1).partition("Mode: ")[2].partition("\n")[0]


def await_that(what: str, holds: Callable[[], bool], seconds: int = 120) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(*FAILURES):
            if holds():
                return
        # Polled: servers do not announce their roles.
        time.sleep(0.02)
    sys.exit(f"not within {seconds} s: {what}")
