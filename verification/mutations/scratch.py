"""Builds a copy of `spec` and `model` that contains all mutations of a sample."""

import json
import os
import re
import subprocess
from pathlib import Path

from .sites import Mutation, instrument

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CRATES = ["spec", "model"]
PROFILE = """
[profile.dev]
debug = false
opt-level = 1
lto = "off"

[profile.dev.package.trellis-model]
debug-assertions = false
"""


class BuildError(Exception):
    """The instrumented copy does not compile."""


def write(directory: Path, mutations: list[Mutation]) -> None:
    """Writes the copy. A mutation's number is its index. Unchanged files keep their times, and are not rebuilt."""
    files = {
        path.relative_to(ROOT): path.read_bytes()
        for crate in CRATES
        for path in (ROOT / crate).rglob("*")
        if path.is_file()
    }
    for name in {mutation.path for mutation in mutations}:
        edits = {number: mutation.edit for number, mutation in enumerate(mutations) if mutation.path == name}
        path = Path("spec/src", name)
        files[path] = instrument(files[path].decode(), edits).encode()
    files[Path("spec/src/lib.rs")] += b"\nmod mutation;\n"
    files[Path("spec/src/mutation.rs")] = (HERE / "switch.rs").read_bytes()
    manifest = (ROOT / "Cargo.toml").read_text().partition("\n[profile.")[0]
    manifest = re.sub(
        r"^(default-)?members = \[[^]]*]", rf"\1members = {json.dumps(CRATES)}", manifest, flags=re.MULTILINE
    )
    files[Path("Cargo.toml")] = (manifest + PROFILE).encode()
    files[Path("Cargo.lock")] = (ROOT / "Cargo.lock").read_bytes()
    for crate in CRATES:
        for path in (directory / crate).rglob("*"):
            if path.is_file() and path.relative_to(directory) not in files:
                path.unlink()
    for relative, content in files.items():
        path = directory / relative
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def build(directory: Path, arguments: list[str]) -> dict[str, Path]:
    """Builds tests with these arguments of `cargo test`, and returns the executables by the names of their targets."""
    environment = os.environ | {"CARGO_TARGET_DIR": str(directory / "target"), "RUSTFLAGS": "--cap-lints allow"}
    # The tests of `spec` run once for each mutation, so they stay optimised.
    environment["RUSTC_WORKSPACE_WRAPPER"] = ""
    command = ["cargo", "test", "--no-run", "--quiet", "--message-format", "json-render-diagnostics", *arguments]
    result = subprocess.run(command, cwd=directory, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        raise BuildError(
            f"the instrumented copy in {directory} does not compile; "
            "if `spec` itself does, list the mutation in survivors.txt with the explanation 'Does not compile.'"
        )
    messages = [json.loads(line) for line in result.stdout.splitlines()]
    return {message["target"]["name"]: Path(message["executable"]) for message in messages if message.get("executable")}
