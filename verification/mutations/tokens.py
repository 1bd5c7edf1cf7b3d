"""Splits Rust source that rustfmt has formatted into token trees."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

TOKEN = re.compile(
    r"""(?P<skipped>\s+|//[^\n]*|/\*.*?\*/)
    | b?r(?P<hashes>\#*)".*?"(?P=hashes) | b?"(?:\\.|[^"\\])*" | b?'(?:\\.[^']*|[^'\\])' | '?\w+
    | <<= | >>= | \.\.= | \.\. | ::< | :: | -> | => | && | \|\| | (?<=\s)(?:<<|>>)(?=\s) | [-+*/%^&|=!<>]= | .""",
    re.VERBOSE | re.DOTALL,
)
CLOSERS = {"(": ")", "[": "]", "{": "}", "::<": ">", "<": ">"}


@dataclass
class Token:
    """A token, or a bracketed group. The text of a group is its opening bracket."""

    text: str
    start: int
    end: int
    # rustfmt puts white space on both sides of binary operators, but not of unary ones or of generic arguments.
    is_spaced: bool
    children: list["Token"] = field(default_factory=list)


def parse(source: str) -> list[Token]:
    """Returns the top-level tokens, without comments."""
    stack = [Token("", 0, len(source), False)]
    for match in TOKEN.finditer(source):
        if match["skipped"]:
            continue
        start, end = match.span()
        token = Token(match[0], start, end, source[start - 1 : start].isspace() and source[end : end + 1].isspace())
        if token.text == CLOSERS.get(stack[-1].text):
            stack.pop().end = end
            continue
        stack[-1].children.append(token)
        if token.text in CLOSERS and not (token.text == "<" and token.is_spaced):
            stack.append(token)
    if len(stack) > 1:
        raise ValueError(f"the bracket in line {line_of(source, stack[-1].start)} is not closed")
    return stack[0].children


def flatten(tokens: list[Token]) -> Iterator[Token]:
    """Yields the tokens and all their descendants."""
    for token in tokens:
        yield token
        yield from flatten(token.children)


def line_of(source: str, offset: int) -> int:
    return source.count("\n", 0, offset) + 1
