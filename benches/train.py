#!/usr/bin/env python3
"""The training load of packaging/pgo/build.sh: benches/train.py PROGRAMS

Code that does not run here is optimised for size, so this includes HTTP and the background work.
"""

import contextlib
import re
import sys
from pathlib import Path

from deployment import PORT_BASE, Cell, Setup, wait_until

MIX = "--mix pay=85,query=10,refund=5"
LOADS = {
    1: [f"--closed 250 {MIX}", f"--closed 64 {MIX} --http 127.0.0.1:{PORT_BASE + 6}", "--closed 1000"],
    3: ["--closed 1", "--closed 16", f"--closed 64 {MIX}", "--closed 250"],
}


def stop(cell: Cell) -> None:
    """A process writes its profile only if it exits normally."""
    for site in cell.sites:
        site.terminate()
    if any(site.wait() for site in cell.sites):
        cell.fail("a site failed")


def restart_with_frequent_checkpoints(cell: Cell) -> None:
    stop(cell)
    for config in cell.folder.glob("site-*.toml"):
        text = re.sub(r"\ncheckpoint_mib =.*", "", config.read_text())
        config.write_text(text.replace("\n[log]\n", "\n[log]\ncheckpoint_mib = 16\n"))
    cell.sites = [cell.start(f"payswitch serve --config site-{n}.toml") for n in cell.numbers]
    wait_until("the sites", cell.settled)


def train(setup: Setup) -> None:
    with contextlib.ExitStack() as stack:
        cell = Cell(setup, stack)
        for index, load in enumerate(LOADS[setup.sites]):
            (cell.folder / "run.json").unlink(missing_ok=True)
            cell.start_load(f"{load} --duration 6").wait()
            if not cell.paid():
                cell.fail(f"no sale was completed with {load}")
            if index == 0:
                restart_with_frequent_checkpoints(cell)
        stop(cell)


if __name__ == "__main__":
    programs = Path(sys.argv[1])
    for sites in LOADS:
        train(Setup(programs / "payswitch", programs / "loadgen", sites))
