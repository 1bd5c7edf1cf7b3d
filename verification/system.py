"""Units, commands and system calls."""

import ctypes
import os
import subprocess

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000

LIBC = ctypes.CDLL(None, use_errno=True)


def run(*command: object) -> str:
    """Returns the output of a command, or raises an error with it."""
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=600, check=False)
    if done.returncode:
        raise RuntimeError(f"{command} failed: {done.stdout}{done.stderr}")
    return done.stdout


def libc(function: str, *arguments: int | bytes) -> None:
    if getattr(LIBC, function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def unshare_mounts() -> int:
    """Makes the mounts of this process private. Returns the mount namespace that it has left."""
    outer_namespace = os.open("/proc/self/ns/mnt", os.O_RDONLY)
    libc("unshare", CLONE_NEWNS)
    run("mount", "--make-rprivate", "/")
    return outer_namespace
