#!/usr/bin/env python3
"""Compares builds of payswitch by alternating short runs.

    benches/compare.py OLD/target/release target/release [--sites 3] [--clients 250 | --rate N]

Every run gets a new deployment with the defaults of that build's `init`. All builds are driven by
the same loadgen. The table shows medians, ranges and the change against the first build. A change
is marked with * if the ranges of at least four runs each do not overlap. Linux only.

Short runs end before checkpoints, merges and archives begin. For the steady state:

    benches/compare.py OLD NEW --sites 3 --rate 30000 --seconds 600 --rounds 1

Runs of a minute or more also show the verdict of `loadgen sustain`, each minute's p99, disk space,
and the background work of their second half. Costs are sums over the sites, per completed sale.
"""

import argparse
import collections
import contextlib
import json
import math
import os
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

from deployment import (
    PORT_BASE,
    Cell,
    Setup,
    Times,
    peak_memory,
    thread_times,
    wake_ups,
    written_bytes,
)
from hlog import p99_by_minute

Figures = dict[str, float]
RATE = "payments/s"
STEAL = "steal, %"
PERCENTILES = {"p50, ms": "p50", "p99, ms": "p99", "p99.9, ms": "p999"}
IDLE_SECONDS = 0.5
LONG_RUN_SECONDS = 60
BACKGROUND = ("books", "checkpoint", "history", "history-merge", "fjall", "log-archive")
# Equal builds have disjoint ranges in 3 % of comparisons with four runs each, in 10 % with three.
RUNS_TO_MARK = 4


def counters(cell: Cell) -> Figures:
    names = {"log writes": "log_batches_total"}
    if len(cell.sites) > 1:
        names["peer packets"] = "peer_packets_sent_total"
    counts = {label: sum(cell.metric(name)) for label, name in names.items()}
    return {**counts, "wake-ups": wake_ups(cell.sites), "bytes written": written_bytes(cell.sites)}


def idle_cores(cell: Cell) -> float:
    before, started = thread_times(cell.sites), time.monotonic_ns()
    time.sleep(IDLE_SECONDS)
    return (thread_times(cell.sites) - before).total() / (time.monotonic_ns() - started)


def background_us(threads: Times) -> float:
    return sum(threads[name] for name in BACKGROUND) / 1e3


def disk_space(cell: Cell) -> collections.Counter[str]:
    """Allocated bytes, by kind of file."""
    space = collections.Counter[str]()
    for part in cell.folder.glob("data/site-*/*"):
        for folder, _, names in os.walk(part):
            for path in (Path(folder, name) for name in names):
                kind = f"log, {path.suffix or 'other'}" if part.match("worker-*") else part.name
                with contextlib.suppress(FileNotFoundError):
                    space[kind] += path.stat().st_blocks * 512
    return space


def long_run(cell: Cell, load: str, seconds: int) -> Figures:
    """Applies the load, and returns the figures that mean nothing in a short run."""
    keep_mib = re.findall(r"\nkeep_mib = (\d+)", (cell.folder / "site-1.toml").read_text())[0]
    generator = cell.start_load(f"{load} --keep-mib {keep_mib} --hlog run.hlog")
    with contextlib.suppress(subprocess.TimeoutExpired):
        generator.wait(seconds // 2)
    halfway = thread_times(cell.sites)
    generator.wait()
    background = background_us(thread_times(cell.sites) - halfway)
    result, space = cell.result(), disk_space(cell)
    paid = result.get("completed_with_warmup", 0)
    paid_late = paid - sum(second["ok"] for second in result["seconds"] if second["at_s"] <= seconds // 2)
    if paid_late <= 0:
        cell.fail("no sale was counted in the second half")
    print(f"{cell.setup.payswitch}: {result['sustained']['reason']}", file=sys.stderr)
    return {
        "sustained (1: yes)": float(result["sustained"]["verdict"] is True),
        "background in the second half, µs/payment": background / paid_late,
        "disk space, bytes/payment": space.total() / paid,
        **{f"- {kind}": size / paid for kind, size in space.most_common() if size >= paid / 10},
    }


def measure(setup: Setup, load: str, seconds: int) -> Figures:
    # Freeing the previous run's files would stall this one's log.
    os.sync()
    with contextlib.ExitStack() as stack:
        cell = Cell(setup, stack)
        counts_before = counters(cell)
        sites_before, simulator_before = thread_times(cell.sites), thread_times([cell.simulator])
        elections = -sum(cell.metric("shard_elections"))
        steady: Figures = {}
        if seconds >= LONG_RUN_SECONDS:
            steady = long_run(cell, load, seconds)
        else:
            cell.start_load(load).wait()
        ended = time.monotonic()
        threads = thread_times(cell.sites) - sites_before
        simulator = thread_times([cell.simulator]) - simulator_before
        counts, result = counters(cell), cell.result()
        if "sales" not in result:
            cell.fail("this loadgen does not count sales: pass a newer one as --loadgen")
        # Includes the warm-up, as the times and counters do.
        paid = result["completed_with_warmup"]
        if not paid:
            cell.fail("no payment succeeded")
        # Work that the books defer until the load ends is still part of a payment's cost.
        cell.wait_for_books(paid)
        catch_up = time.monotonic() - ended
        threads["books"] = (thread_times(cell.sites) - sites_before)["books"]
        idle = idle_cores(cell)
        memory = max(map(peak_memory, cell.sites))
        elections += sum(cell.metric("shard_elections"))
        minutes = p99_by_minute(cell.folder / "run.hlog") if steady else {}
    return {
        RATE: result["completed_rate"],
        **{name: (result["outcome_latency_us"][p] or math.inf) / 1e3 for name, p in PERCENTILES.items()},
        **{f"p99 in minute {minute}, ms": p99 for minute, p99 in minutes.items()},
        "not paid": result["sales"]["offered"] - result["sales"]["completed"],
        **{f"- {cause}": count for cause, count in result["sales"]["causes"].items()},
        "elections": elections,
        **steady,
        "books catch up, s": catch_up,
        **{f"{name}/payment": (counts[name] - counts_before[name]) / paid for name in counts},
        "peak memory of a site, MB": memory / 1e6,
        "idle sites, cores": idle,
        STEAL: result["host"]["steal_percent"] or 0,
        "generator, µs/payment": result["cpu_us_per_request"],
        "simulator, µs/payment": simulator.total() / paid / 1e3,
        "background, µs/payment": background_us(threads) / paid,
        "sites, µs/payment": threads.total() / paid / 1e3,
        **{f"- `{name}`": spent / paid / 1e3 for name, spent in threads.most_common()},
    }


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{round(value, 3):.3g}"


def summary(values: list[float]) -> str:
    return f"{number(statistics.median(values))} ({number(min(values))} to {number(max(values))})"


def change(baseline: list[float], values: list[float]) -> str:
    old, new = statistics.median(baseline), statistics.median(values)
    if not old or math.isinf(old + new):
        return ""
    disjoint = min(values) > max(baseline) or max(values) < min(baseline)
    mark = " *" if disjoint and len(values) >= RUNS_TO_MARK else ""
    return f"{100 * (new / old - 1):+.0f} %{mark}"


def table(builds: list[Path], rounds: list[list[Figures]]) -> str:
    rows = [["", str(builds[0])]]
    for build in builds[1:]:
        rows[0] += [str(build), "change"]
    for name in dict.fromkeys(name for runs in rounds for run in runs for name in run):
        baseline, *others = ([run.get(name, 0) for run in runs] for runs in zip(*rounds))
        rows.append([name, summary(baseline)])
        for values in others:
            rows[-1] += [summary(values), change(baseline, values)]
    widths = [max(map(len, column)) for column in zip(*rows)]
    rows.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, row, widths))} |" for row in rows)


def run_round(index: int, setups: list[Setup], load: str, seconds: int) -> list[Figures]:
    """Every other round runs in reverse, so that drift in the host's speed favours no build."""
    runs = {}
    for at in sorted(range(len(setups)), reverse=index % 2 == 1):
        run = runs[at] = measure(setups[at], load, seconds)
        progress = f"{run[RATE]:,.0f}/s, steal {run[STEAL]:.1f} %"
        print(f"round {index + 1}, {setups[at].payswitch}: {progress}", file=sys.stderr)
    return [runs[at] for at in sorted(runs)]


def quiet_rounds(rounds: list[list[Figures]], max_steal: float) -> list[list[Figures]]:
    quiet = [runs for runs in rounds if all(run[STEAL] <= max_steal for run in runs)]
    if 2 * len(quiet) < len(rounds):
        print(f"Unreliable: steal exceeded {max_steal:g} % in most rounds. All are included.\n")
        return rounds
    print(f"{len(quiet)} of {len(rounds)} rounds had at most {max_steal:g} % steal and count.\n")
    return quiet


def arguments() -> argparse.Namespace:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=formatter)
    parser.add_argument("builds", nargs="+", type=Path, help="directories that contain payswitch")
    parser.add_argument("--sites", type=int, default=1, choices=(1, 3, 5))
    load = parser.add_mutually_exclusive_group()
    load.add_argument("--clients", type=int, default=250, help="closed loop (default: 250)")
    load.add_argument("--rate", type=int, help="payments/s, instead of a closed loop")
    parser.add_argument("--seconds", type=int, default=3, help="length of each run (default: 3)")
    parser.add_argument("--rounds", type=int, default=5, help="runs of each build (default: 5)")
    parser.add_argument("--warmup", type=float, default=0.5, help="seconds left out (default: 0.5)")
    parser.add_argument("--without-sha", action="store_true", help="as on an older x86-64 CPU")
    parser.add_argument("--max-steal", type=float, default=3, help="discard rounds above this %%")
    parser.add_argument("--loadgen", type=Path, help="default: that of the last build with one")
    parser.add_argument("--port-base", type=int, default=PORT_BASE, help="first of 100 ports")
    parser.add_argument("--json", type=Path, help="also write every run's figures here")
    args = parser.parse_args()
    if min(args.seconds, args.rounds, args.clients, 1 if args.rate is None else args.rate) < 1:
        parser.error("--clients, --rate, --seconds and --rounds: at least 1")
    generators = [build / "loadgen" for build in reversed(args.builds)]
    args.loadgen = args.loadgen or next(filter(Path.exists, generators), generators[0])
    for program in [*(build / "payswitch" for build in args.builds), args.loadgen]:
        if not program.is_file():
            parser.error(f"{program} does not exist: cargo build --release")
    return args


def main() -> None:
    args = arguments()
    if args.without_sha:
        # All programs inherit it.
        os.environ["OPENSSL_ia32cap"] = "~0:~0x20000000"
    setups = [
        Setup(build / "payswitch", args.loadgen, args.sites, port_base=args.port_base)
        for build in args.builds
    ]
    load = f"--rate {args.rate}" if args.rate else f"--closed {args.clients}"
    load += f" --duration {args.seconds} --warmup {args.warmup}"
    rounds = [run_round(index, setups, load, args.seconds) for index in range(args.rounds)]
    print(table(args.builds, quiet_rounds(rounds, args.max_steal)))
    if args.json:
        args.json.write_text(json.dumps(rounds, indent=2) + "\n")


if __name__ == "__main__":
    main()
