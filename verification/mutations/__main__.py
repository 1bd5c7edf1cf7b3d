"""Applies a seeded sample of mechanical mutations to `spec`, and fails if one survives without an explanation.

See docs/development/verification/mutations.md.
"""

import argparse
import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.mutations import checks, scratch
from verification.mutations.sample import all_mutations, is_sampled, read_explanations
from verification.mutations.sites import Mutation

SURVIVORS = scratch.HERE / "survivors.txt"
SAMPLE_MIN = 100
NOT_VIABLE = "Does not compile"


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="verification/mutations", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="selects the sample (default: 1)")
    parser.add_argument("--one-in", type=positive, default=20, help="sample one in this many mutations (default: 20)")
    parser.add_argument(
        "--only",
        metavar="TEXT",
        action="append",
        help="instead of a sample, take the mutations whose name contains TEXT",
    )
    parser.add_argument("--list", action="store_true", help="print the mutations, and run nothing")
    parser.add_argument("--skip-model", action="store_true", help="run only the tests of spec")
    parser.add_argument(
        "--states-max", type=positive, default=20_000, help="the largest size of the model to run (default: 20000)"
    )
    parser.add_argument("--jobs", type=positive, default=os.cpu_count(), help="the number of concurrent checks")
    return parser.parse_args()


def stages(directory: Path, arguments: argparse.Namespace) -> Iterator[tuple[str, list[checks.Check]]]:
    """Yields the checks of each stage. The model is built only if its stage is reached."""
    executables = scratch.build(directory, ["--package", "trellis-spec", "--lib", "--test", "laws"])
    yield "spec", [test for path in executables.values() for test in checks.tests_of(path, directory / "spec")]
    if not arguments.skip_model:
        executables = scratch.build(directory, ["--package", "trellis-model", "--test", "traces"])
        sizes = checks.sizes_of(executables["trellis-model"], directory, arguments.states_max)
        yield "model", checks.tests_of(executables["traces"], directory / "model") + sizes


def find_survivors(
    mutations: list[Mutation], explanations: dict[str, str], arguments: argparse.Namespace
) -> list[Mutation]:
    directory = Path(os.environ.get("CARGO_TARGET_DIR", scratch.ROOT / "target")).resolve() / "mutations"
    scratch.write(directory, mutations)
    remaining = list(range(len(mutations)))
    with ThreadPoolExecutor(arguments.jobs) as pool:
        for stage, stage_checks in stages(directory, arguments):
            baselines = list(pool.map(checks.measure, stage_checks))
            # The model would report even a harmless change of a machine's state, as a different number of states.
            candidates = [
                number for number in remaining if stage == "spec" or mutations[number].name not in explanations
            ]
            detectors = pool.map(partial(checks.find_detector, baselines=baselines), candidates)
            count = len(remaining)
            for number, detector in zip(candidates, detectors, strict=True):
                if detector:
                    print(f"detected   {mutations[number].name}\n    by {detector}", flush=True)
                    remaining.remove(number)
            print(f"{len(stage_checks)} checks of {stage} detect {count - len(remaining)} mutations", flush=True)
            if all(mutations[number].name in explanations for number in remaining):
                break
    return [mutations[number] for number in remaining]


def report(sample: list[Mutation], survivors: list[Mutation], explanations: dict[str, str], names: set[str]) -> bool:
    """Prints the survivors and the obsolete explanations, and returns whether the run passes."""
    unexplained = [mutation for mutation in survivors if mutation.name not in explanations]
    for mutation in survivors:
        status = "SURVIVED " if mutation in unexplained else "explained"
        print(f"{status}  {mutation.name}\n    at spec/src/{mutation.path}:{mutation.line}")
    detected = {mutation.name for mutation in sample} - {mutation.name for mutation in survivors}
    obsolete = [name for name in explanations if name in detected or name not in names]
    for name in obsolete:
        print(f"OBSOLETE   {name}\n    is detected or no longer exists; remove it from {SURVIVORS.name}")
    print(
        f"{len(sample)} of {len(names)} mutations: {len(detected)} detected, "
        f"{len(survivors) - len(unexplained)} explained, {len(unexplained)} unexplained"
    )
    if unexplained:
        print(
            f"Add a test for each survivor, or explain in {SURVIVORS.relative_to(scratch.ROOT)} why none is possible."
        )
    return not unexplained and not obsolete


def main() -> int:
    arguments = parse_arguments()
    explanations = read_explanations(SURVIVORS.read_text())
    mutations = all_mutations(scratch.ROOT / "spec/src")
    viable = [mutation for mutation in mutations if not explanations.get(mutation.name, "").startswith(NOT_VIABLE)]
    if arguments.only is not None:
        sample = [mutation for mutation in viable if any(text in mutation.name for text in arguments.only)]
        if not sample:
            raise ValueError(
                f"no mutation's name contains {arguments.only[0]!r}; run with --list --one-in 1 to see all"
            )
    else:
        sample = [mutation for mutation in viable if is_sampled(mutation, arguments.seed, arguments.one_in)]
        if len(sample) < SAMPLE_MIN:
            raise ValueError(f"the sample has {len(sample)} mutations, fewer than {SAMPLE_MIN}; lower --one-in")
    if arguments.list:
        print("\n".join(mutation.name for mutation in sample))
        return 0
    survivors = find_survivors(sample, explanations, arguments)
    return 0 if report(sample, survivors, explanations, {mutation.name for mutation in mutations}) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ValueError, scratch.BuildError, checks.BaselineError) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)
