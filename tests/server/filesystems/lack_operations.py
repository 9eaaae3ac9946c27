"""Becomes the given command, on file systems that lack operations which Apache does not use.

    lack_operations.py LACK,... COMMAND...

Each LACK is one of these:

    mmap    A shared mapping of a file fails with ENODEV, as on a FUSE mount without a page cache.
    flock   flock fails with ENOLCK, as on NFS without a lock daemon.
    fsync   A directory's fsync fails with EINVAL, as on VirtualBox's shared folders.
    chmod   chmod and link fail with EPERM, as on FAT.
"""

import ctypes
import errno
import fcntl
import mmap
import os
import platform
import signal
import struct
import sys

# The numbers of the system calls, each with its variants such as fchmodat.
CALLS = {
    "x86_64": {"seccomp": 317, "mmap": [9], "flock": [73], "fsync": [74], "chmod": [86, 90, 91, 265, 268]},
    "aarch64": {"seccomp": 277, "mmap": [222], "flock": [32], "fsync": [82], "chmod": [37, 52, 53]},
}[platform.machine()]

PR_SET_PDEATHSIG, PR_SET_NO_NEW_PRIVS = 1, 38
SET_MODE_FILTER, NEW_LISTENER, CONTINUE = 1, 8, 1
RECEIVE, SEND = 0xC0502100, 0xC0182101
LOAD, JUMP_IF_EQUAL, JUMP_IF_SET, RETURN = 0x20, 0x15, 0x45, 0x06
ERRNO, NOTIFY, ALLOW = 0x00050000, 0x7FC00000, 0x7FFF0000
FOURTH_ARGUMENT = 40

ACTIONS = {
    "mmap": [
        (LOAD, 0, 0, FOURTH_ARGUMENT),
        (JUMP_IF_SET, 2, 0, mmap.MAP_ANONYMOUS),
        (JUMP_IF_SET, 0, 1, mmap.MAP_SHARED),
        (RETURN, 0, 0, ERRNO | errno.ENODEV),
        (RETURN, 0, 0, ALLOW),
    ],
    "flock": [(RETURN, 0, 0, ERRNO | errno.ENOLCK)],
    # A filter cannot tell a directory from a file, so a child process decides.
    "fsync": [(RETURN, 0, 0, NOTIFY)],
    "chmod": [(RETURN, 0, 0, ERRNO | errno.EPERM)],
}


class Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("filter", ctypes.c_char_p)]


def decide_each_fsync(listener):
    while True:
        request = bytearray(80)
        try:
            fcntl.ioctl(listener, RECEIVE, request)
            cookie, thread = struct.unpack_from("QI", request)
            (descriptor,) = struct.unpack_from("I", request, 32)
            outcome = (
                (-errno.EINVAL, 0) if os.path.isdir(f"/proc/{thread}/fd/{descriptor}") else (0, CONTINUE)
            )
            fcntl.ioctl(listener, SEND, struct.pack("QqiI", cookie, 0, *outcome))
        except FileNotFoundError:
            pass  # The caller has been killed.


instructions = [(LOAD, 0, 0, 0)]
for lack in sys.argv[1].split(","):
    for number in CALLS[lack]:
        instructions += [(JUMP_IF_EQUAL, 0, len(ACTIONS[lack]), number), *ACTIONS[lack]]
instructions.append((RETURN, 0, 0, ALLOW))

libc = ctypes.CDLL(None, use_errno=True)
program = Program(
    len(instructions), b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)
)
libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
listener = libc.syscall(CALLS["seccomp"], SET_MODE_FILTER, NEW_LISTENER, ctypes.byref(program))
if listener < 0:
    sys.exit(f"cannot install a seccomp filter: {os.strerror(ctypes.get_errno())}")
parent = os.getpid()
if os.fork() == 0:
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    os.closerange(0, 3)
    if os.getppid() == parent:
        decide_each_fsync(listener)
    os._exit(0)
os.execvp(sys.argv[2], sys.argv[2:])
