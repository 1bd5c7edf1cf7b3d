"""Checks that a binary accepts every command and flag in the help of a release. Hidden aliases count.

    python3 verification/released/commands.py RELEASED-TRELLIS NEW-TRELLIS

The `surface.py` of the releases reads only the heading "Commands:", so it finds none in a help that groups them.
"""

import argparse
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

COMMAND_LIST = re.compile(r"^(?:[\w ]+ c|C)ommands:\n((?:  .*\n)+)", re.MULTILINE)
COMMAND = re.compile(r"^  (?!help\b)(\S+)", re.MULTILINE)
FLAG = re.compile(r"^ {2,6}(?:-\w, )?(--[\w-]+)( \[?<)?", re.MULTILINE)
UNKNOWN = re.compile("unexpected argument|unrecognized subcommand")
Words = tuple[str, ...]


def run_help(binary: Path, words: Words) -> subprocess.CompletedProcess[str]:
    return subprocess.run([binary, *words, "-h"], capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)


def flags(help_text: str) -> set[Words]:
    """Each flag, with a value if it takes one."""
    return {(flag, "1") if value else (flag,) for flag, value in FLAG.findall(help_text)}


def commands(binary: Path, command: Words = ()) -> Iterator[tuple[Words, set[Words]]]:
    """A command and all its subcommands, with their flags."""
    text = run_help(binary, command).stdout
    yield command, flags(text)
    for name in COMMAND.findall("".join(COMMAND_LIST.findall(text))):
        yield from commands(binary, (*command, name))


def missing(binary: Path, command: Words, expected: set[Words]) -> list[Words]:
    result = run_help(binary, command)
    if result.returncode != 0:
        return [command]
    unlisted = sorted(expected - flags(result.stdout))
    return [(*command, flag[0]) for flag in unlisted if UNKNOWN.search(run_help(binary, (*command, *flag)).stderr)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("released", type=Path)
    parser.add_argument("new", type=Path)
    arguments = parser.parse_args()
    released = dict(commands(arguments.released))
    if ("layout", "apply") not in released:
        sys.exit(f"cannot find the commands in the help of {arguments.released}")
    removed = [words for command, expected in released.items() for words in missing(arguments.new, command, expected)]
    for words in removed:
        print("missing: trellis", *words)
    print(f"{len(removed)} missing; compared {len(released)} commands and {sum(map(len, released.values()))} flags")
    return 1 if removed else 0


if __name__ == "__main__":
    sys.exit(main())
