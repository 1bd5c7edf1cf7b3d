"""Units, commands and system calls."""

import ctypes
import os
from pathlib import Path

from .process import Binary, Variables

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000

LIBC = ctypes.CDLL(None, use_errno=True)


def run(program: str | Path, *arguments: object, env: Variables | None = None, cwd: Path | None = None) -> str:
    """Returns the output of a command, or raises `CommandFailed` with it."""
    return Binary(program, env=env, cwd=cwd).run(*arguments)


def libc(function: str, *arguments: int | bytes) -> None:
    if getattr(LIBC, function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def unshare_mounts() -> int:
    """Makes the mounts of this process private. Returns the mount namespace that it has left."""
    outer_namespace = os.open("/proc/self/ns/mnt", os.O_RDONLY)
    libc("unshare", CLONE_NEWNS)
    run("mount", "--make-rprivate", "/")
    return outer_namespace
