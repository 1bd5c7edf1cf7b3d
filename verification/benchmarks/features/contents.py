"""The keys and bodies of test objects."""

import functools
import random

from verification.harness.system import MIB


@functools.cache
def _noise() -> memoryview:
    return memoryview(random.Random(1).randbytes(96 * MIB))


@functools.cache
def _prose() -> memoryview:
    """About 14 MiB of words from a small vocabulary, which compress like text."""
    source = random.Random(1)
    words = [source.randbytes(source.randint(1, 5)).hex().encode() for _ in range(2000)]
    return memoryview(b" ".join(source.choices(words, k=2 * MIB)))


def new_body(size: int, *, is_text: bool = False) -> memoryview:
    """Bytes that start at a random offset of a pool, so that no two objects share a block."""
    pool = _prose() if is_text else _noise()
    start = random.randrange(len(pool) - size)
    return pool[start : start + size]


def new_keys(count: int, prefix: str = "") -> list[str]:
    """Ascending keys. The default prefix is random, so that the keys do not exist yet."""
    prefix = prefix or f"{random.getrandbits(32):x}/"
    return [f"{prefix}{index:07}" for index in range(count)]
