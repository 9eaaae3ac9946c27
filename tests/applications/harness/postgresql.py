"""Debian's PostgreSQL, installed or unpacked by `tests/tools/install --long`."""

import platform
from pathlib import Path

from launcher import TOOLS

from .processes import run

UNPACKED = TOOLS / "root"


def postgresql() -> list[str]:
    """The words before a command that runs PostgreSQL's programs, which refuse to run as root."""
    found = [program.parent for root in (UNPACKED, Path("/")) for program in root.glob("usr/lib/postgresql/*/bin/initdb")]
    if not found:
        print("PostgreSQL is missing: run tests/tools/install --long")
        raise SystemExit(127)
    variables = [f"PATH={found[0]}:/usr/bin", f"LD_LIBRARY_PATH={UNPACKED}/usr/lib/{platform.machine()}-linux-gnu"]
    return ["unshare", "--map-user=nobody", "env", *variables]


def sql(statement: str) -> str:
    """Runs a statement on the primary, which has port 5431 or 5432."""
    primary = "postgresql://postgres@127.0.0.1:5431,127.0.0.1:5432/postgres?target_session_attrs=primary"
    return run(*postgresql(), "psql", "--no-align", "--tuples-only", "--command", statement, primary).strip()
