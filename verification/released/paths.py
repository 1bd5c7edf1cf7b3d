"""Writes Rust files that name every public path and member of a release's libraries. `.ci/public-api` checks them.

The files also have an exhaustive pattern for each type that allows one, because a new field or variant breaks the literals
and matches of other programs.

In a checkout of the release, let rustdoc describe the workspace, and then run this script:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Z unstable-options --output-format json --document-hidden-items' \\
        cargo doc --workspace --lib --no-deps
    python3 verification/released/paths.py target/doc verification/released/COMMIT
"""

import argparse
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LIBRARIES = ["spec", "model", "s3api", "node"]
# Every new rule of a protocol adds a variant to this enum.
GROWING_ENUMS = {"trellis_spec::flaw::Flaw"}
Json = dict[str, Any]


@dataclass(frozen=True)
class Item:
    """An item, with the description of its crate, in which its IDs are valid."""

    crate: Json
    data: Json

    @property
    def kind(self) -> str:
        return str(next(iter(self.data["inner"])))

    @property
    def inner(self) -> Json:
        inner: Json = self.data["inner"][self.kind]
        return inner

    @property
    def name(self) -> str:
        return str(self.data["name"])

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.data["attrs"]

    def related(self, ids: list[int | None]) -> list["Item"]:
        """The items with these IDs. Rustdoc omits private ones."""
        index = self.crate["index"]
        return [Item(self.crate, index[str(id)]) for id in ids if str(id) in index]


class Workspace:
    def __init__(self, directory: Path) -> None:
        self.crates: dict[str, Json] = {
            file.stem: json.loads(file.read_bytes()) for file in sorted(directory.glob("trellis_*.json"))
        }
        self.definitions = {
            (tuple(summary["path"]), summary["kind"]): Item(crate, crate["index"][id])
            for crate in self.crates.values()
            for id, summary in crate["paths"].items()
            if summary["crate_id"] == 0 and id in crate["index"]
        }

    def root(self, name: str) -> Item:
        crate = self.crates[name]
        return Item(crate, crate["index"][str(crate["root"])])

    def target(self, export: Item) -> Item | None:
        """The item that a `pub use` names, or `None` if it is outside the workspace."""
        if local := export.related([export.inner["id"]]):
            return local[0]
        summary = export.crate["paths"].get(str(export.inner["id"]))
        if summary is None or summary["path"][0] not in self.crates or summary["kind"] == "variant":
            return None
        return self.definitions[tuple(summary["path"]), summary["kind"]]

    def children(self, module: Item) -> Iterator[tuple[str, Item | None]]:
        for item in module.related(module.inner["items"]):
            if item.data["visibility"] != "public":
                continue
            if item.kind != "use":
                yield item.name, item
            elif not item.inner["is_glob"]:
                yield item.inner["name"], self.target(item)
            elif (target := self.target(item)) and target.kind == "module":
                yield from self.children(target)
            else:
                raise ValueError(f"cannot expand the glob of {item.inner['source']}")

    def lines(self, path: str, module: Item) -> Iterator[str]:
        children = sorted(self.children(module), key=lambda child: child[0])
        names = sorted({identifier(name) for name, _ in children})
        yield f"const _: () = {{ use {path}::{{{', '.join(names)}}}; }};"
        for name, item in children:
            if item is None:
                continue
            if item.kind == "module":
                yield from self.lines(f"{path}::{identifier(name)}", item)
            elif statements := " ".join([*members(item), *exhaustive_patterns(f"{path}::{name}", item)]):
                yield f"const _: fn() = || {{ use {path}::{name} as T; {statements} }};"


def identifier(name: str) -> str:
    return f"r#{name}" if name in {"async", "final", "gen", "in", "match", "move", "ref", "type", "use"} else name


def fields(item: Item) -> list[str]:
    """The public fields of a structure, or the fields of a variant."""
    kind = item.inner["kind"]
    if not isinstance(kind, dict):
        return []
    ids = kind["tuple"] if "tuple" in kind else next(iter(kind.values()))["fields"]
    return [identifier(field.name) for field in item.related(ids) if field.data["visibility"] in {"public", "default"}]


def inferred(item: Item) -> str:
    """`T`, with a placeholder for each of the item's generic arguments."""
    placeholders = ["_" for parameter in item.inner["generics"]["params"] if "lifetime" not in parameter["kind"]]
    return f"T<{', '.join(placeholders)}>" if placeholders else "T"


def members(item: Item) -> Iterator[str]:
    """Statements that name the members of a type or trait, which is called `T`."""
    if item.kind == "trait":
        associated = item.related(item.inner["items"])
        types = [member.name for member in associated if member.kind == "assoc_type"]
        yield from (f"None::<<_ as {inferred(item)}>::{name}>;" for name in types)
        names = [member.name for member in associated if member.kind != "assoc_type"]
    elif item.kind in {"struct", "enum"}:
        blocks = [block for block in item.related(item.inner["impls"]) if block.inner["trait"] is None]
        associated = [member for block in blocks for member in block.related(block.inner["items"])]
        names = [member.name for member in associated if member.data["visibility"] == "public"]
    else:
        return
    if item.kind == "struct" and fields(item):
        yield f"|x: &{inferred(item)}| {{ ({''.join(f'&x.{field}, ' for field in fields(item)).strip()}); }};"
    if item.kind == "enum" and item.inner["variants"]:
        patterns = (
            f"T::{variant.name} {{ {''.join(f'{field}: _, ' for field in fields(variant))}.. }}"
            for variant in item.related(item.inner["variants"])
        )
        yield f"|x| matches!(x, {' | '.join(patterns)});"
    if names:
        yield " ".join(f"T::{identifier(name)};" for name in sorted(set(names)))


def exhaustive_pattern(path: str, item: Item) -> str | None:
    """The pattern of a structure or variant without `..`, or `None` if other crates cannot write one."""
    kind = item.inner["kind"]
    if not item.is_exhaustive:
        return None
    if not isinstance(kind, dict):
        return path
    if "tuple" in kind:
        return None if None in kind["tuple"] else f"{path}({', '.join('_' for _ in kind['tuple'])})"
    if next(iter(kind.values()))["has_stripped_fields"]:
        return None
    return f"{path} {{ {', '.join(f'{field}: _' for field in fields(item))} }}"


def exhaustive_patterns(path: str, item: Item) -> Iterator[str]:
    """Statements that fail if the type, which is called `T`, gains a field, a variant or `#[non_exhaustive]`.

    A structure's pattern fails in the same cases as its literal.
    """
    if item.kind == "struct" and (pattern := exhaustive_pattern("T", item)):
        yield f"|x: &{inferred(item)}| {{ let {pattern} = x; }};"
    if item.kind == "enum" and path not in GROWING_ENUMS:
        arms = [
            exhaustive_pattern(f"T::{variant.name}", variant) or f"T::{variant.name} {{ .. }}"
            for variant in item.related(item.inner["variants"])
        ]
        # The variants of a non-exhaustive enum still cannot gain fields.
        if not item.is_exhaustive:
            arms.append("_")
        # The compiler finds missing variants only in a body whose types it can infer, so this is a generic function.
        names = [f"P{index}" for index in range(inferred(item).count("_"))]
        parameters = f"<{', '.join(names)}>" if names else ""
        yield f"fn exhaustive{parameters}(x: T{parameters}) {{ match x {{ {' '.join(f'{arm} => {{}}' for arm in arms)} }} }}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("descriptions", type=Path, help="the directory with rustdoc's JSON files")
    parser.add_argument("output", type=Path, help="the directory for the Rust files")
    arguments = parser.parse_args()
    workspace = Workspace(arguments.descriptions)
    arguments.output.mkdir(parents=True, exist_ok=True)
    for library in LIBRARIES:
        crate = f"trellis_{library}"
        lines = ["// Generated by verification/released/paths.py.", *workspace.lines(crate, workspace.root(crate))]
        (arguments.output / f"{library}_paths.rs").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
