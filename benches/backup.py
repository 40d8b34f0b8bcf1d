#!/usr/bin/env python3
"""Measures what the continuous backup costs one site, and how far the remote copy lags.

It alternates runs with and without `backup --follow`. The remote is an encrypted local directory,
so a real one adds the time of an upload. It needs rclone.
"""

import argparse
import contextlib
import os
import statistics
import time
from pathlib import Path

from deployment import RELEASE, Cell, Setup, wait_until

SHIP = Path(__file__).resolve().parent.parent / "packaging/payswitch-ship"


def prepare_remote(cell: Cell) -> str:
    """Returns the command that backs up to it."""
    config = cell.folder / "rclone.conf"
    # Any 24 characters of Base64 are a password in rclone's obscured form.
    config.write_text(
        f"[offsite]\ntype = crypt\nremote = {cell.folder}/bucket\npassword = {'A' * 24}\n"
    )
    os.environ["RCLONE_CONFIG"] = str(config)
    (cell.folder / "ship").symlink_to(SHIP)
    return "payswitch backup local --config site-1.toml --ship ./ship"


def start_backup(cell: Cell) -> None:
    command = prepare_remote(cell)
    cell.run(command)
    cell.stack.callback(time.sleep, 1)  # The last upload outlives its parent.
    cell.start(f"{command} --follow")
    wait_until("the backup", (cell.folder / "data/site-1/last-tail").exists)


def measure(setup: Setup, load: str, seconds: int, follows: bool) -> tuple[float, float]:
    """Returns payments/s, and the longest lag in seconds."""
    with contextlib.ExitStack() as stack:
        cell, lag = Cell(setup, stack), 0.0
        if follows:
            start_backup(cell)
        generator = cell.start_load(f"{load} --duration {seconds}")
        while generator.poll() is None:
            if follows:
                shipped = (cell.folder / "data/site-1/last-tail").stat().st_mtime
                lag = max(lag, time.time() - shipped)
            time.sleep(0.1)
        return cell.paid() / seconds, lag


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, default=RELEASE)
    parser.add_argument("--load", default="--closed 250", help="options of `loadgen run`")
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    setup = Setup(args.programs / "payswitch", args.programs / "loadgen")
    ratios = []
    for _ in range(args.rounds):
        alone, _ = measure(setup, args.load, args.seconds, follows=False)
        rate, lag = measure(setup, args.load, args.seconds, follows=True)
        ratios.append(rate / alone)
        print(f"{alone:,.0f} payments/s alone, {rate:,.0f} with backup; longest lag {lag:.1f} s")
    print(f"median cost: {1 - statistics.median(ratios):.0%} of the throughput")


if __name__ == "__main__":
    main()
