#!/usr/bin/env python3
"""The processor time that the sites spend on one payment, by the way it takes and by thread.

    cargo build --release
    benches/cost.py [--only quic,card] [--rate N] [--seconds 6] [--rounds 3]

Every deployment is made here, on loopback and in a temporary folder. The load generator and the
simulated services are not counted. Linux only: the times come from /proc.
"""

import argparse
import contextlib
import dataclasses
import statistics
from pathlib import Path

from deployment import RELEASE, Cell, Setup, Times, thread_times


@dataclasses.dataclass(frozen=True)
class Way:
    """A deployment, and the load on each of its cells."""

    rate: int
    mix: str = "pay=100"
    service: str | None = None
    http: bool = False
    sites: int = 1
    cells: int = 1


WAYS = {
    "quic": Way(20_000),
    "two-cells": Way(20_000, cells=2),
    "three-sites": Way(20_000, sites=3),
    "http": Way(20_000, http=True),
    "wechatpay": Way(500, "code=100", "wechatpay"),
    "card": Way(2_000, "card=100", "iso8583"),
}


def load_options(way: Way, cell: Cell, seconds: int) -> str:
    # Time for a payment follows the size of batches, which a fixed tick keeps alike.
    options = f"--rate {way.rate} --mix {way.mix} --tick-us 10000 --duration {seconds} --warmup 0"
    return f"{options} --http 127.0.0.1:{cell.base + 6} --connections 16" if way.http else options


def measure(way: Way, binaries: Path, seconds: int) -> Times:
    """Nanoseconds for one payment, over all sites."""
    setup = Setup(binaries / "payswitch", binaries / "loadgen", way.sites, way.service)
    with contextlib.ExitStack() as stack:
        cells = [Cell(setup, stack, number) for number in range(way.cells)]
        sites = [site for cell in cells for site in cell.sites]
        before = thread_times(sites)
        for load in [cell.start_load(load_options(way, cell, seconds)) for cell in cells]:
            load.wait()
        for cell in cells:
            cell.wait_for_books(cell.paid())
        used = thread_times(sites) - before
        paid = sum(cell.paid() for cell in cells)
    if paid < 0.95 * way.rate * way.cells * seconds:
        raise SystemExit(f"only {paid} payments succeeded: {way} is too much for this machine")
    return Times({name: spent // paid for name, spent in used.items()})


def row(name: str, way: Way, rounds: list[Times]) -> str:
    """The round with the median sum, and its threads that take more than 2 %."""
    sums = [times.total() for times in rounds]
    median = rounds[sums.index(statistics.median_low(sums))]
    large = [item for item in median.most_common() if item[1] * 50 > median.total()]
    threads = ", ".join(f"`{thread}` {spent / 1e3:.1f}" for thread, spent in large)
    span = f"{median.total() / 1e3:.1f} ({min(sums) / 1e3:.1f} to {max(sums) / 1e3:.1f})"
    return f"| `{name}` | {way.rate:,} | {span} | {threads} |"


def main() -> None:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=formatter)
    parser.add_argument("--only", default=",".join(WAYS), help="of " + ", ".join(WAYS))
    parser.add_argument("--rate", type=int, help="payments/s, in place of each way's own")
    parser.add_argument("--seconds", type=int, default=6, help="length of each run")
    parser.add_argument("--rounds", type=int, default=3, help="every way so often, in turn")
    parser.add_argument("--binaries", type=Path, default=RELEASE)
    args = parser.parse_args()
    rounds: dict[str, list[Times]] = {name: [] for name in args.only.split(",")}
    if unknown := rounds.keys() - WAYS.keys():
        parser.error(f"--only: no {', '.join(unknown)}")
    if args.seconds < 1 or args.rounds < 1 or (args.rate is not None and args.rate < 1):
        parser.error("--rate, --seconds and --rounds: at least 1")
    if not (args.binaries / "payswitch").exists():
        parser.error(f"{args.binaries} has no payswitch: cargo build --release")
    ways = {name: dataclasses.replace(it, rate=args.rate or it.rate) for name, it in WAYS.items()}
    for _ in range(args.rounds):
        for name, measured in rounds.items():
            measured.append(measure(ways[name], args.binaries.resolve(), args.seconds))
    print("| way | payments/s | µs a payment | by thread |\n|---|---|---|---|")
    for name, measured in rounds.items():
        print(row(name, ways[name], measured))


if __name__ == "__main__":
    main()
