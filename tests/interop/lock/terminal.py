"""Types `zkfast lock` commands into an interactive bash on a pseudo-terminal."""

import os
import pty
import re
import select
import signal
import sys
import time
from pathlib import Path

# Prints the sender of the first SIGINT, and then whether a second one came before a SIGUSR1.
COUNTER = """
import os, signal
wanted = {signal.SIGINT, signal.SIGUSR1}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
print("counting", flush=True)
print("sender", signal.sigwaitinfo(wanted).si_pid, flush=True)
os.kill(os.getpgrp(), signal.SIGUSR1)
print("then", signal.Signals(signal.sigwait(wanted)).name)
"""
SLEEPER = 'import select; print("sleeping", flush=True); select.select([], [], [], 100)'
READER = 'echo "$$ is asking"; read -r word </dev/tty; echo "got $word"'

pid, terminal = pty.fork()
if pid == 0:
    for number in (signal.SIGINT, signal.SIGTSTP, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    os.environ.update(PS1="prompt>", HISTFILE="", PYTHON=sys.executable)
    os.environ.update(COUNTER=COUNTER, SLEEPER=SLEEPER, READER=READER)
    os.execvp("bash", ["bash", "--norc", "--noediting", "-i"])


def enter(keys: str, *expected: str) -> str:
    """Types the keys, waits for all expected texts, and returns the output."""
    os.write(terminal, keys.encode())
    seen = ""
    while not all(text in seen for text in expected):
        assert select.select([terminal], [], [], 30)[0], f"expected {expected} after {keys!r}: {seen!r}"
        seen += os.read(terminal, 4096).decode()
    return seen


def await_stop(process: str) -> None:
    """Bash waits only for its own children. A reader that has not stopped yet would take the next key."""
    deadline = time.monotonic() + 30
    while "T (stopped)" not in Path(f"/proc/{process}/status").read_text():
        assert time.monotonic() < deadline, "Ctrl-Z did not stop the command"
        # Polled: only a parent is notified of a stop.
        time.sleep(0.01)


enter("", "prompt>")
question = enter('"$ZKFAST" lock /tty -- sh -c "$READER" | cat\n', "asking")
enter("\x1a", "Stopped", "prompt>")
await_stop(re.findall(r"(\d+) is asking", question)[0])
enter('"$ZKFAST" lock /tty -w 0 -- true; echo "code $?"\n', "code 124", "prompt>")
enter('"$ZKFAST" lock /tty -- true\n', "holds the lock /tty. Waiting.")
enter("\x03", "prompt>")
enter("fg\n", "READER")
enter("hello\n", "got hello", "prompt>")

enter('"$ZKFAST" lock /tty -- "$PYTHON" -c "$COUNTER"\n', "counting")
enter("\x03", "sender 0", "then SIGUSR1", "prompt>")

enter('"$ZKFAST" lock /tty -- timeout 100 "$PYTHON" -c "$SLEEPER"\n', "sleeping")
enter("\x03", "prompt>")

enter("""bash -c 'for i in 1 2; do "$ZKFAST" lock /tty -- sh -c "$READER"; done'\n""", "asking")
enter("\x03", "prompt>")
enter('echo "code $?"\n', "code 130", "prompt>")
enter('"$ZKFAST" lock /tty -w 0 -- true; echo "code $?"\n', "code 0")
print("ok")
