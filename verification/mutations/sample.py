"""Chooses the mutations of a run, and reads the explanations of survivors.

A mutation's name consists of its file, its function and the changed code. A hash of the name and the seed selects it,
so editing a function does not affect the sample in other code. An explanation that starts with "Does not compile"
excludes its mutation from the build.
"""

import hashlib
import re
from pathlib import Path

from .sites import Mutation, find_mutations

TEST_FILE = re.compile(r"(^|/|_)tests(/|\.rs$)")


def all_mutations(sources: Path) -> list[Mutation]:
    """Returns the mutations of all files in a directory, except tests."""
    paths = sorted(path.relative_to(sources).as_posix() for path in sources.rglob("*.rs"))
    files = [path for path in paths if not TEST_FILE.search(path)]
    return [mutation for path in files for mutation in find_mutations(path, (sources / path).read_text())]


def is_sampled(mutation: Mutation, seed: int, one_in: int) -> bool:
    """The choice depends only on the mutation's name, so an edit changes the sample only where it changes the code."""
    digest = hashlib.sha256(f"{seed} {mutation.name}".encode()).digest()
    return int.from_bytes(digest[:8], "big") * one_in < 1 << 64


def read_explanations(text: str) -> dict[str, str]:
    """Parses the list of survivors: the name of each mutation, followed by indented lines that explain it."""
    explanations: dict[str, str] = {}
    name = ""
    for line in text.splitlines():
        if line.startswith(" ") and name:
            explanations[name] = f"{explanations[name]} {line.strip()}".strip()
        elif line and not line.startswith("#"):
            name = line
            explanations[name] = ""
    for name, explanation in explanations.items():
        if not explanation:
            raise ValueError(f"the survivor {name} has no explanation; add one on an indented line below it")
    return explanations
