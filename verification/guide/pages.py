"""Extracts commands and files from the pages of the manual."""

import re
import textwrap
from pathlib import Path

from verification.relays.machines import require

REPOSITORY = Path(__file__).resolve().parents[2]


class Section:
    """The text below a heading, up to the next one. Without a heading, it is the start of the page."""

    def __init__(self, page: str, heading: str = "") -> None:
        self._name = f"{page}, {heading or 'introduction'}"
        text = (REPOSITORY / "docs" / page).read_text()
        parts = [part for part in re.split(r"(?m)^##+ ", text) if part.startswith(f"{heading}\n" if heading else "# ")]
        require(len(parts) == 1, f"the manual has no section {self._name}")
        self._text = parts[0]

    def blocks(self, language: str = "sh") -> list[str]:
        blocks = re.findall(rf"(?ms)^ *```{language}\n(.*?)^ *```", self._text)
        require(blocks, f"{self._name} has no {language} block")
        return [textwrap.dedent(block) for block in blocks]

    def inline(self, start: str) -> str:
        """The only command or line in the prose that has this start."""
        spans = re.findall(f"`({re.escape(start)}[^`]*)`", self._text)
        require(len(spans) == 1, f"{self._name} has {len(spans)} code spans that start with {start!r}")
        return str(spans[0])

    def steps(self) -> list[tuple[str, str]]:
        """The lines of the only shell block, each with the machine that its comment names."""
        (block,) = self.blocks()
        steps = re.findall(r"(?m)^(.*?) +# on (.*)$", block)
        require(len(steps) == len(block.splitlines()), f"a command in {self._name} names no machine")
        return steps


def fill(text: str, values: dict[str, str]) -> str:
    """Replaces placeholders, such as `LINE`."""
    return re.sub(r"\b[A-Z_]+\b", lambda word: values.get(word[0], word[0]), text)
