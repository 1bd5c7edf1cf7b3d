"""Tests `cargo model prove` with the real solvers, and runs the exercise in the manual.

Usage: test_prove.py PATH_OF_TRELLIS_MODEL [unittest options]
"""

import re
import shlex
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
EXERCISE = ROOT / "docs/development/verification/proof-exercise.md"
REGISTER = (ROOT / "verification/proof/register.sys").read_text()


class ProveTest(unittest.TestCase):
    binary: Path

    @classmethod
    def setUpClass(cls) -> None:
        # The first run installs the solvers, and its output says so.
        command: list[str | Path] = [cls.binary, "prove", "--skip-guards", ROOT / "verification/proof/register.sys"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)
        (self.directory / "verification").symlink_to(ROOT / "verification")

    def run_command(self, command: str) -> tuple[int, str]:
        command = command.replace("cargo model", shlex.quote(str(self.binary)))
        result = subprocess.run(
            shlex.split(command),
            cwd=self.directory,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return result.returncode, result.stdout

    def prove(self, text: str, options: str = "") -> tuple[int, str]:
        (self.directory / "test.sys").write_text(text)
        return self.run_command(f"cargo model prove test.sys {options}")

    def replace_once(self, text: str, old: str, new: str) -> str:
        self.assertEqual(text.count(old), 1, old)
        return text.replace(old, new)

    def test_each_solver_rejects_a_false_theorem(self) -> None:
        status, output = self.prove(REGISTER + "theorem wrong: !confirmed(R)\n", "--save failed")
        self.assertEqual(status, 1, output)
        for solver in ["z3", "cvc5"]:
            self.assertIn(f"FAILED the invariants imply wrong: {solver} found a counterexample", output)
        saved = [file.name for file in (self.directory / "failed").iterdir()]
        self.assertEqual(saved, ["test.sys-the-invariants-imply-wrong.smt2"])

    def test_invariant_must_hold_initially(self) -> None:
        status, output = self.prove(REGISTER + "invariant wrong: started(R)\n")
        self.assertEqual(status, 1, output)
        self.assertIn("FAILED wrong holds initially", output)

    def test_unknown_is_a_failure(self) -> None:
        # The pigeonhole principle is true, but far too hard for either solver in one millisecond.
        pigeons, holes = range(13), range(12)
        lines = [f"fixed sits_{p}_{h}" for p in pigeons for h in holes]
        lines += [f"axiom seated_{p}: " + " | ".join(f"sits_{p}_{h}" for h in holes) for p in pigeons]
        shared = [f"(sits_{p}_{h} & sits_{q}_{h})" for h in holes for p in pigeons for q in range(p)]
        lines += [f"axiom apart_{number}: !{pair}" for number, pair in enumerate(shared)]
        status, output = self.prove("\n".join([*lines, "theorem impossible: false"]), "--timeout-ms 1")
        self.assertEqual(status, 1, output)
        for solver in ["z3", "cvc5"]:
            self.assertIn(f"FAILED the invariants imply impossible: {solver} returned unknown", output)

    def test_redundant_guard_is_a_failure(self) -> None:
        text = self.replace_once(REGISTER, "  guard above_promise:", "  guard spare: b != zero\n  guard above_promise:")
        status, output = self.prove(text, "--solver z3")
        self.assertEqual(status, 1, output)
        self.assertIn("FAILED without promise.spare", output)

    def test_contradictory_axioms_are_a_failure(self) -> None:
        status, output = self.prove(REGISTER + "axiom absurd: false\n", "--solver z3")
        self.assertEqual(status, 1, output)
        self.assertIn("the proof needs 0 of", output)

    def test_theorem_with_an_unreachable_premise_is_a_failure(self) -> None:
        text = self.replace_once(REGISTER, "  set before(P, r) := confirmed(P)\n", "")
        status, output = self.prove(text, "--solver z3 --skip-guards")
        self.assertEqual(status, 1, output)
        self.assertIn("FAILED C1_C2: z3 found no execution", output)
        self.assertIn("1 of 2 premises", output)

    def test_premise_is_reached_only_by_complete_executions(self) -> None:
        # Two rounds must each start, receive a reply and be confirmed.
        for steps, expected in [(5, 1), (6, 0)]:
            status, output = self.prove(REGISTER, f"--solver z3 --skip-guards --premise-steps {steps}")
            self.assertEqual(status, expected, output)

    def test_exercise_matches_the_manual(self) -> None:
        blocks = re.findall(r"^```(\w+)\n(.*?)^```$", EXERCISE.read_text(), re.MULTILINE | re.DOTALL)
        self.assertEqual({language for language, _ in blocks}, {"console", "diff", "mermaid"})
        for language, block in blocks:
            if language == "console":
                self.run_session(block)
            elif language == "diff":
                self.apply_diff(block, self.directory / "exercise.sys")
            else:
                self.assertEqual((self.directory / "exercise.mmd").read_text().strip(), block.strip())

    def run_session(self, block: str) -> None:
        """Runs each `$` line and compares its output. A line `...` matches any number of lines."""
        for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, *expected = part.splitlines()
            status, output = self.run_command(command)
            pattern = "".join(r"(.*\n)*" if line == "..." else re.escape(line) + r"\n" for line in expected)
            self.assertTrue(re.fullmatch(pattern, output), f"`{command}` printed:\n{output}")
            self.assertEqual(status, int("FAILED" in output), command)

    def apply_diff(self, block: str, file: Path) -> None:
        text = file.read_text()
        for hunk in block.split("@@\n"):
            lines = hunk.splitlines(keepends=True)
            old = "".join(line[1:] for line in lines if not line.startswith("+"))
            new = "".join(line[1:] for line in lines if not line.startswith("-"))
            text = self.replace_once(text, old, new)
        file.write_text(text)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    ProveTest.binary = Path(sys.argv.pop(1)).resolve()
    unittest.main()
