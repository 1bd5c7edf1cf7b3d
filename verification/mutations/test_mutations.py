"""Tests of the mutation tool. They compile a small crate with rustc, but not `spec`."""

import contextlib
import io
import os
import runpy
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.mutations import checks, scratch
from verification.mutations.sample import is_sampled, read_explanations
from verification.mutations.sites import Mutation, find_mutations, instrument

SOURCE = """
pub fn clamp(value: u32, limit: u32) -> u32 {
    let mut result = value;
    if value > limit && limit != 0 {
        result = limit.min(value) - 1;
    }
    result
}

#[test]
fn clamps() {
    assert_eq!([clamp(9, 5), clamp(3, 5)], [4, 3]);
}
"""


def names(source: str) -> list[str]:
    return [mutation.name.removeprefix("a.rs ") for mutation in find_mutations("a.rs", source)]


class MutationTest(unittest.TestCase):
    def test_only_mutations_that_a_test_notices_are_detected(self) -> None:
        mutations = find_mutations("a.rs", SOURCE)
        with tempfile.TemporaryDirectory() as name:
            directory = Path(name)
            text = instrument(SOURCE, {number: mutation.edit for number, mutation in enumerate(mutations)})
            (directory / "a.rs").write_text(text + "mod mutation;\n")
            (directory / "mutation.rs").write_text((scratch.HERE / "switch.rs").read_text())
            subprocess.run(
                ["rustc", "--edition=2024", "--test", "--cap-lints=allow", "a.rs"], cwd=directory, check=True
            )
            baselines = [checks.measure(test) for test in checks.tests_of(directory / "a", directory)]
            detectors = {m.name: checks.find_detector(number, baselines) for number, m in enumerate(mutations)}
        survivors = [name.removeprefix("a.rs clamp: ") for name, detector in detectors.items() if detector is None]
        self.assertEqual(len(detectors), 8)
        self.assertCountEqual(survivors, ["`>=` in `value > limit`", "`true` for `limit != 0`"])

    def test_check_that_fails_without_a_mutation_is_an_error(self) -> None:
        with self.assertRaises(checks.BaselineError):
            checks.measure(checks.Check("broken", ["false"], Path(os.curdir)))

    def test_names_do_not_depend_on_other_code_or_on_line_breaks(self) -> None:
        edited = "/// A comment.\nfn other() -> bool {\n    a == b\n}\n" + SOURCE.replace(" && ", "\n        && ")
        self.assertEqual([name for name in names(edited) if name.startswith("clamp")], names(SOURCE))

    def test_code_that_only_named_mutants_or_tests_execute_is_not_mutated(self) -> None:
        source = """
            fn rule() -> u64 {
                if R::has_flaw(Flaw::A) && a < b { a += 1; }
                match R::has_flaw(Flaw::B) { true => a + b, false => a - b }
            }
            #[cfg(test)]
            mod tests { fn helper() -> bool { a == b } }
        """
        self.assertEqual(names(source), ["rule: `+` in `a - b`"])

    def test_seed_selects_the_sample(self) -> None:
        edit = find_mutations("a.rs", SOURCE)[0].edit
        mutations = [Mutation(str(number), "a.rs", 1, edit) for number in range(2_000)]
        first, second = ({m.name for m in mutations if is_sampled(m, seed, 20)} for seed in (1, 2))
        self.assertTrue(70 < len(first) < 130 and first != second)

    def test_survivor_needs_an_explanation(self) -> None:
        self.assertEqual(read_explanations("# Comment\n\na\n    First\n    second.\n"), {"a": "First second."})
        with self.assertRaises(ValueError):
            read_explanations("a\nb\n    Reason.\n")

    def test_run_fails_on_an_unexplained_survivor_or_an_obsolete_explanation(self) -> None:
        report = runpy.run_path(str(scratch.HERE / "__main__.py"))["report"]
        sample = find_mutations("a.rs", SOURCE)
        known, first = {mutation.name for mutation in sample}, sample[0].name
        with contextlib.redirect_stdout(io.StringIO()):
            self.assertTrue(report(sample, sample[:1], {first: "Reason."}, known))
            self.assertFalse(report(sample, sample[:2], {first: "Reason."}, known))
            self.assertFalse(report(sample, [], {first: "Reason."}, known))
            self.assertFalse(report(sample, [], {"removed": "Reason."}, known))


if __name__ == "__main__":
    unittest.main()
