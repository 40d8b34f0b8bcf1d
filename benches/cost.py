#!/usr/bin/env python3
"""The processor time that the sites spend on one payment, by the way it takes and by thread.

    cargo build --release
    benches/cost.py [--only quic,card] [--rate N] [--seconds 6] [--rounds 3]

Every deployment is made here, on loopback and in a temporary folder. The load generator and the
simulated services are not counted. Linux only: the times come from /proc.
"""

import argparse
import collections
import contextlib
import dataclasses
import json
import re
import statistics
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

PORT_BASE = 29_000
WECHATPAY = """
[[channels]]
number = 2
name = "wechat"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
ca = "channels/wechat-ca.pem"
access = ["https://{address}"]

[[routes]]
methods = ["MICROPAY"]
channels = [2]
"""

Times = collections.Counter[str]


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


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    until = time.monotonic() + 60
    while not holds():
        if time.monotonic() > until:
            raise SystemExit(f"waited a minute for {what}")
        time.sleep(0.1)


class Cell:
    """A running cluster with its simulated services. It ends with `stack`."""

    def __init__(self, way: Way, number: int, binaries: Path, stack: contextlib.ExitStack) -> None:
        self.way, self.binaries, self.stack = way, binaries, stack
        self.base = PORT_BASE + 100 * number
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cost-")))
        self.run(
            f"payswitch init --dir . --merchants 200 --sites {way.sites} --cell {number} "
            f"--port-base {self.base}"
        )
        self.start("loadgen channel --config channel.toml")
        account = self.add_service(way.service) if way.service else None
        numbers = range(1, way.sites + 1)
        self.sites = [self.start(f"payswitch serve --config site-{n}.toml") for n in numbers]
        wait_until("the sites", lambda: all(self.get(n, "/ready") for n in numbers))
        if account:
            self.run(f"payswitch admin --config site-1.toml account * {way.service} {account}")
        # A service is probed, and the shards move to their sites.
        time.sleep(3)

    def command(self, line: str) -> list[str]:
        program, *words = line.split()
        return [str(self.binaries / program), *words]

    def run(self, line: str) -> str:
        return subprocess.check_output(self.command(line), cwd=self.folder, text=True)

    def start(self, line: str) -> subprocess.Popen[bytes]:
        quiet = subprocess.DEVNULL
        process = subprocess.Popen(self.command(line), cwd=self.folder, stdout=quiet, stderr=quiet)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def add_service(self, kind: str) -> str:
        """Starts a simulated service, routes to it, and returns its account."""
        address = f"127.0.0.1:{self.base + 91}"
        told = self.run(f"loadgen channel --config {kind}.toml --init {kind} --listen {address}")
        _, mark, printed = told.partition("[[channels]]")
        with (self.folder / "site-1.toml").open("a") as site:
            site.write(mark + printed or WECHATPAY.format(address=address))
        self.start(f"loadgen channel --config {kind}.toml")
        return str(re.findall(r"account: ([\w/]+)", told)[0])

    def get(self, site: int, path: str) -> str | None:
        url = f"http://127.0.0.1:{self.base + 10 * (site - 1) + 2}{path}"
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(url, timeout=5) as answer:
                return str(answer.read().decode())
        except (urllib.error.URLError, OSError):
            return None

    def start_load(self, seconds: int) -> subprocess.Popen[bytes]:
        # Time for a payment follows the size of batches, which a fixed tick keeps alike.
        line = (
            f"loadgen run --config gateway.toml --rate {self.way.rate} --mix {self.way.mix} "
            f"--tick-us 10000 --duration {seconds} --warmup 0 --json run.json"
        )
        front = f" --http 127.0.0.1:{self.base + 6} --connections 16"
        return self.start(line + front if self.way.http else line)

    def paid(self) -> int:
        """The payments of the load, once every site has booked them."""
        count = int(json.loads((self.folder / "run.json").read_text())["ok"])

        def booked(site: int) -> bool:
            lines = re.findall(r"books_lines_total{.*} (\d+)", self.get(site, "/metrics") or "")
            return sum(map(int, lines)) >= count

        wait_until("the books", lambda: all(booked(n + 1) for n in range(self.way.sites)))
        return count

    def nanoseconds(self) -> Times:
        """By the first word of a thread's name."""
        times = Times()
        for site in self.sites:
            for task in Path(f"/proc/{site.pid}/task").iterdir():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    name = (task / "comm").read_text().strip().split("-")[0]
                    times[name] += int((task / "schedstat").read_text().split()[0])
        return times


def measure(way: Way, binaries: Path, seconds: int) -> Times:
    """Nanoseconds for one payment, over all sites."""
    with contextlib.ExitStack() as stack:
        cells = [Cell(way, number, binaries, stack) for number in range(way.cells)]
        before = sum((cell.nanoseconds() for cell in cells), Times())
        for load in [cell.start_load(seconds) for cell in cells]:
            load.wait()
        paid = sum(cell.paid() for cell in cells)
        used = sum((cell.nanoseconds() for cell in cells), Times()) - before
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
    release = Path(__file__).resolve().parent.parent / "target/release"
    parser.add_argument("--binaries", type=Path, default=release)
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
