"""Mutation testing: fails unless the unit tests and the simulation catch a seeded sample of mutants.

One build contains the whole sample, and an environment variable turns one mutant on. A first run
finds the tests that reach each mutant. Only those run against it, the fastest first.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from build import build
from samples import SAMPLES, Part, shuffled
from source import Mutant

EQUIVALENT = Path(__file__).parent / "equivalent.txt"


@dataclass(frozen=True)
class Test:
    program: str
    folder: str
    name: str

    def passes(self, timeout: float, **variables: str) -> bool:
        command = [self.program, "--exact", self.name]
        env = {
            **os.environ,
            "PROPTEST_RNG_SEED": "1",
            "PROPTEST_MAX_SHRINK_ITERS": "0",
            **variables,
        }
        env["PROPTEST_DISABLE_FAILURE_PERSISTENCE"] = "1"
        try:
            run = subprocess.run(
                command, cwd=self.folder, env=env, capture_output=True, timeout=timeout, check=False
            )
        except subprocess.TimeoutExpired:
            return False
        return run.returncode == 0


def build_sample(
    parts: list[Part], size: int, seed: int, since: str
) -> tuple[dict[str, str], dict[int, tuple[str, Mutant]]]:
    """Spares replace the mutants that do not compile. Adding one later would rebuild its crate."""
    drawn: dict[str, Mutant] = {}
    groups = []
    for part in parts:
        wanted = round(size * part.weight / sum(it.weight for it in parts))
        fresh = (it for it in shuffled(part, seed, since) if it[0] not in drawn)
        first = len(drawn)
        drawn.update(list(islice(fresh, wanted * 3 // 2 + 3)))
        groups.append((wanted, range(first, len(drawn))))
    built = dict(enumerate(drawn.items()))
    while True:
        programs, failed = build({number: it[1] for number, it in built.items()})
        if not failed:
            break
        built = {number: it for number, it in built.items() if number not in failed}
        print(f"{len(drawn) - len(built)} mutants do not compile", flush=True)
    sample: dict[int, tuple[str, Mutant]] = {}
    for wanted, numbers in groups:
        compiled = [(it, built[it]) for it in numbers if it in built]
        if len(compiled) < wanted:
            sys.exit(f"a part of the sample has only {len(compiled)} of {wanted} mutants")
        sample.update(compiled[:wanted])
    return programs, sample


def list_tests(program: str, folder: str) -> list[Test]:
    def names(*options: str) -> set[str]:
        command = [program, "--list", *options]
        return set(re.findall(r"(.+): test", subprocess.check_output(command, text=True)))

    return [Test(program, folder, name) for name in sorted(names() - names("--ignored"))]


def trace(test: Test) -> tuple[float, set[int]] | None:
    """A test's duration without mutants, and those that it reaches. `None` if it fails."""
    with tempfile.TemporaryDirectory() as reached:
        began = time.monotonic()
        if not test.passes(600, MUTANTS_REACHED=reached):
            print(f"{test.name} fails without a mutant", flush=True)
            return None
        return time.monotonic() - began, {int(it) for it in os.listdir(reached)}


def catcher(number: int, traces: dict[Test, tuple[float, set[int]]]) -> Test | None:
    """A test must fail twice, and pass without the mutant in between: some depend on real time."""
    runs = [(str(number), False), ("", True), (str(number), False)]
    for test, (seconds, reached) in sorted(traces.items(), key=lambda it: it[1][0]):
        limit = 20 + 5 * seconds
        if number in reached and all(test.passes(limit, MUTANT=it) == ok for it, ok in runs):
            return test
    return None


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/mutants", description=__doc__)
    parser.add_argument("--sample", choices=SAMPLES, default="core")
    parser.add_argument("--size", type=int, default=150)
    parser.add_argument("--seed", type=int, default=2)
    parser.add_argument("--since", default="a4441c3a", metavar="COMMIT", help="the last release")
    parser.add_argument("--only", default="", metavar="REGEX", help="try only these mutants")
    parser.add_argument("--tests", default="", metavar="REGEX", help="run only these tests")
    args = parser.parse_args()
    programs, sample = build_sample(SAMPLES[args.sample], args.size, args.seed, args.since)
    chosen = [number for number, it in sample.items() if re.search(args.only, it[0])]
    tests = [
        it
        for pair in programs.items()
        for it in list_tests(*pair)
        if re.search(args.tests, it.name)
    ]
    equivalent, results = EQUIVALENT.read_text().splitlines(), Counter[str]()
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        traces = {test: it for test, it in zip(tests, pool.map(trace, tests), strict=True) if it}
        for number, test in zip(
            chosen, pool.map(lambda it: catcher(it, traces), chosen), strict=True
        ):
            name, mutant = sample[number]
            # With its code, an entry cannot come to name another mutant after an edit.
            entry = f"{name}: {' '.join(mutant.code.decode().split())}"
            result = "caught" if test else "equivalent" if entry in equivalent else "SURVIVED"
            results[result] += 1
            print(
                f"{result:<10} {name if test else entry} (line {mutant.line})",
                f"by {test.name}" if test else "",
                flush=True,
            )
    print(", ".join(f"{count} {result}" for result, count in sorted(results.items())))
    sys.exit(1 if results["SURVIVED"] or not results or len(traces) < len(tests) else 0)


if __name__ == "__main__":
    main()
