"""Units, commands and system calls."""

import ctypes
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000

LIBC = ctypes.CDLL(None, use_errno=True)


def run(*command: object, env: Mapping[str, str] | None = None, cwd: Path | None = None) -> str:
    """Returns the output of a command, or raises RuntimeError with it."""
    words = [str(word) for word in command]
    done = subprocess.run(words, env=env, cwd=cwd, capture_output=True, errors="replace", timeout=600, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(words)} failed: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def libc(function: str, *arguments: int | bytes) -> None:
    if getattr(LIBC, function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def unshare_mounts() -> int:
    """Makes the mounts of this process private. Returns the mount namespace that it has left."""
    outer_namespace = os.open("/proc/self/ns/mnt", os.O_RDONLY)
    libc("unshare", CLONE_NEWNS)
    run("mount", "--make-rprivate", "/")
    return outer_namespace
