"""Calls that got the outer code 500, as during maintenance or for a closed store.

Such a call may have executed. But unlike one that timed out, it is no longer in transit, so a late
enough query shows its effect.
"""

import time
from dataclasses import dataclass

from .terminal import Terminal

MARGIN_S = 60
# Wall and monotonic time. A wait must pass on both: one can step, and a reboot resets the other.
Moment = tuple[float, float]


def now() -> Moment:
    return time.time(), time.monotonic()


def elapsed_s(start: Moment, end: Moment) -> float:
    return min(end[0] - start[0], abs(end[1] - start[1]))


@dataclass
class Record:
    # When each response came, and to which terminal.
    calls: list[tuple[Moment, str]]


class ServerErrors:
    """Those of one charge or refund. They have their own key in the store."""

    def __init__(self, terminal: Terminal, key: str) -> None:
        self.terminal, self.key = terminal, f"500:{key}"
        self.calls = (terminal.store.load(Record, self.key) or Record([])).calls

    def add(self) -> None:
        self.replace([*self.calls, (now(), self.terminal.credentials.sn)])

    def clear(self) -> None:
        self.replace([])

    def resolve(self, queried_at: Moment) -> int:
        """Removes and counts the calls whose effect a query that was sent then would have shown."""
        wait_s = self.terminal.config.transit_s + MARGIN_S
        own, count = self.terminal.credentials.sn, len(self.calls)
        self.replace(
            [(at, sn) for at, sn in self.calls if elapsed_s(at, queried_at) < wait_s or sn != own]
        )
        return count - len(self.calls)

    def replace(self, calls: list[tuple[Moment, str]]) -> None:
        if len(calls) != len(self.calls):
            self.terminal.store.save(self.key, Record(calls))
            self.calls = calls
