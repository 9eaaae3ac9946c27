"""Runs SQL in an embedded ClickHouse. Usage: run_sql.py DIRECTORY CONFIG_FILE

Reads a statement from each line of stdin, and answers with one line of JSON: {"rows": TEXT} or {"error": TEXT}.
"""

import json
import os
import sys

from chdb.session import Session


def answer(session: Session, statement: str) -> dict[str, str]:
    try:
        return {"rows": str(session.query(statement, "TSV")).strip()}
    except RuntimeError as error:
        return {"error": str(error)}


def main() -> None:
    directory, config = sys.argv[1:]
    session = Session(f"{directory}?config-file={config}")
    for statement in sys.stdin:
        print(json.dumps(answer(session, statement)), flush=True)
    # An orderly shutdown would wait for servers that the test has stopped.
    os._exit(0)


if __name__ == "__main__":
    main()
