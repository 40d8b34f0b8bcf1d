"""Mutation testing: fails unless the unit tests and the simulation catch a seeded sample of mutants.

One build contains the whole sample, and an environment variable turns one mutant on. A first run
finds the tests that reach each mutant. Only those run against it, the fastest first.
"""

import argparse
import hashlib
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
from source import Mutant, find

# Each part of a sample: its size, and its modules in `switch/`.
PARTS = {
    "rules": (70, """engine/src/leader/{cancel,checkout,invariants,pay,postponed,queries,refund}
        engine/src/leader/{resolve,response,restore,staff/action,staff/decision,staff/refund}
        engine/src/state/{apply,merchants/daily,proposals,restore,tombstones}"""),
    "admission": (45, """engine/src/site/{capacity} base/src/queues/{overload}
        worker/src/worker/{channel_rates} src/link/https/{meter,priority_queues,queue}"""),
    "membership": (35, """replica/src/{force,members,membership,offline}
        worker/src/worker/{standing} src/{cluster/peer/forced_out}"""),
}  # fmt: skip
PACKAGES = ["switch-engine", "switch-replica", "switch-base", "switch-worker", "switch"]
# The other tests of the last three packages reach no mutant, or only by chance.
TESTS = {"base": ["queues::"], "worker": ["worker::"], "switch": ["link::https::", "cluster::"]}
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


def files(modules: str) -> list[str]:
    found: list[Path] = []
    for folder, names in re.findall(r"(\S+)\{(\S+)\}", modules):
        for module in (Path("switch", folder, name) for name in names.split(",")):
            own = [*module.parent.glob(f"{module.name}.rs"), *module.rglob("*.rs")]
            assert own, f"{module} has moved"
            found += own
    return sorted(str(it) for it in found if "tests" not in str(it))


def shuffled(modules: str, seed: int) -> list[tuple[str, Mutant]]:
    """Names the mutants without line numbers, so that an edit leaves most of a sample unchanged."""
    seen: Counter[str] = Counter()
    named = []
    for mutant in (it for file in files(modules) for it in find(file)):
        name = re.sub(r":\d+", "", str(mutant), count=1)
        seen[name] += 1
        named.append((f"{name} #{seen[name]}", mutant))
    return sorted(named, key=lambda it: hashlib.sha256(f"{seed} {it[0]}".encode()).digest())


def build_sample(seed: int) -> tuple[dict[str, str], list[tuple[str, Mutant]]]:
    """Replaces mutants that do not compile with the next ones."""
    rejected: set[str] = set()
    parts = [(size, shuffled(modules, seed)) for size, modules in PARTS.values()]
    while True:
        sample: list[tuple[str, Mutant]] = []
        for size, candidates in parts:
            sample += islice((it for it in candidates if it[0] not in rejected), size)
        programs, failed = build(PACKAGES, {number: it[1] for number, it in enumerate(sample)})
        if not failed:
            return programs, sample
        rejected |= {sample[number][0] for number in failed}
        print(f"{len(rejected)} mutants do not compile", flush=True)


def list_tests(program: str, folder: str) -> list[Test]:
    def names(*options: str) -> set[str]:
        command = [program, "--list", *options, *TESTS.get(Path(folder).name, [])]
        return set(re.findall(r"(.+): test", subprocess.check_output(command, text=True)))

    return [Test(program, folder, name) for name in sorted(names() - names("--ignored"))]


def trace(test: Test) -> tuple[float, set[int]]:
    """A test's duration without mutants, and those that it reaches."""
    with tempfile.TemporaryDirectory() as reached:
        began = time.monotonic()
        if not test.passes(600, MUTANTS_REACHED=reached):
            sys.exit(f"{test.name} fails without a mutant")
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
    parser.add_argument("--seed", type=int, default=2)
    parser.add_argument("--only", default="", metavar="REGEX", help="try only these mutants")
    parser.add_argument("--tests", default="", metavar="REGEX", help="run only these tests")
    args = parser.parse_args()
    programs, sample = build_sample(args.seed)
    chosen = [number for number, it in enumerate(sample) if re.search(args.only, it[0])]
    tests = [
        it
        for pair in programs.items()
        for it in list_tests(*pair)
        if re.search(args.tests, it.name)
    ]
    equivalent, results = EQUIVALENT.read_text().splitlines(), Counter[str]()
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        traces = dict(zip(tests, pool.map(trace, tests), strict=True))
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
    sys.exit(1 if results["SURVIVED"] or not results else 0)


if __name__ == "__main__":
    main()
