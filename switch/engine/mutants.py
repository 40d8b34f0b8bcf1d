#!/usr/bin/env python3
"""Runs `cargo mutants` on a seeded sample of the engine's rules for money.

The sources are mutated in place: do not edit them meanwhile.
"""

import argparse
import hashlib
import os
import re
import subprocess
import sys
from collections import Counter
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MODULES = """leader/cancel leader/checkout leader/invariants leader/pay leader/postponed
    leader/queries leader/refund leader/resolve leader/response leader/restore state/apply
    leader/staff/action leader/staff/decision leader/staff/refund state/merchants/daily
    state/proposals state/restore state/tombstones"""
# Filters for the tests that take most of the time.
SLOW_TESTS = """::model:: a_day_of_any_fault whenever_the_leader_dies fill_no_memory tests::codec::
    slab:: index:: outbox:: merchants::limit:: settings:: ten_thousand events::a_backlog_
    forged_items noise_is_refused every_flipped_bit leave_no_timers while_replies_come_twice"""
CARGO_MUTANTS = ["cargo", "mutants", "--package=switch-engine", "--no-shuffle", "--colors=never"]


def list_mutants() -> list[str]:
    files = [f"--file=switch/engine/src/{it}{{.rs,/*.rs}}" for it in MODULES.split()]
    return subprocess.check_output([*CARGO_MUTANTS, "--list", *files], text=True).splitlines()


def shuffled(mutants: list[str], seed: int) -> list[str]:
    """Ignores line numbers, so that an edit leaves most of a sample unchanged."""
    seen: Counter[str] = Counter()
    keys = {}
    for mutant in mutants:
        name = re.sub(r":\d+:\d+", "", mutant)
        seen[name] += 1
        keys[mutant] = hashlib.sha256(f"{seed} {name} {seen[name]}".encode()).digest()
    # Few of the engine's types implement `Default`.
    return sorted((it for it in keys if "Default::default()" not in it), key=keys.__getitem__)


def diff_of(mutants: list[str]) -> str:
    """A diff that adds the line of each mutant."""
    places = sorted({(it.split(":")[0], int(it.split(":")[1])) for it in mutants})
    diff = ""
    for file, group in groupby(places, key=lambda it: it[0]):
        lines = Path(file).read_text().splitlines()
        diff += f"--- a/{file}\n+++ b/{file}\n"
        for added, (_, line) in enumerate(group, 1):
            diff += f"@@ -{line - added},0 +{line},1 @@\n+{lines[line - 1]}\n"
    return diff


def run(mutants: list[str], skipped_tests: list[str]) -> int:
    # In version 27.1, `--re` alone would also select every deletion of a struct field.
    Path("target").mkdir(exist_ok=True)
    Path("target/mutants.diff").write_text(diff_of(mutants))
    options = ["--in-diff=target/mutants.diff", *(f"--re=^{re.escape(it)}$" for it in mutants)]
    options += ["--in-place", f"--timeout={120 if skipped_tests else 600}"]
    options += ["--cargo-arg=--config=profile.dev.package.switch-engine.opt-level=0"]
    options += ["--cargo-arg=--lib", "--output=target", "--caught", "--unviable"]
    # Only the test program needs RUSTC_BOOTSTRAP, for `--fail-fast`.
    host = subprocess.check_output(["rustc", "--print=host-tuple"], text=True).strip()
    options += ["--", f"--config=target.{host}.runner='env RUSTC_BOOTSTRAP=1'"]
    options += ["--", "-Zunstable-options", "--fail-fast"]
    options += [] if skipped_tests else ["--include-ignored", "--skip=::long::"]
    return subprocess.call([*CARGO_MUTANTS, *options, *(f"--skip={it}" for it in skipped_tests)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ranks", type=int, nargs="+", help="positions in the shuffled list, from 1")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--list", action="store_true", help="only print the mutants")
    parser.add_argument("--slow", action="store_true", help="also run the slow tests")
    args = parser.parse_args()
    os.chdir(ROOT)
    sample = shuffled(list_mutants(), args.seed)
    if not all(1 <= rank <= len(sample) for rank in args.ranks):
        parser.error(f"there are {len(sample)} mutants")
    if args.list:
        print("\n".join(f"{rank} {sample[rank - 1]}" for rank in args.ranks))
        return
    skipped_tests = [] if args.slow else SLOW_TESTS.split()
    sys.exit(run([sample[rank - 1] for rank in args.ranks], skipped_tests))


if __name__ == "__main__":
    main()
