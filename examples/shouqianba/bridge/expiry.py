"""The end of a QR order that queries do not find, as can happen until somebody scans it.

Its absence is final once its offer has ended, plus `transit_s` and a margin that covers the rest of
the order's life. Only the terminal that created it can tell.
"""

from dataclasses import dataclass

from .server_errors import MARGIN_S, Moment, elapsed_s, now
from .terminal import Terminal

# Shouqianba closes an unpaid order after about four minutes; 267 s have been observed.
OFFER_LIFE_S, ORDER_LIFE_S = 240, 280


@dataclass
class Record:
    existed_at: Moment
    # The terminal whose queries count; empty: none.
    terminal: str


class Expiry:
    """It has its own key, because released versions reject unknown fields."""

    def __init__(self, terminal: Terminal, key: str) -> None:
        self.terminal, self.store, self.key = terminal, terminal.store, f"qr:{key}"

    def start(self) -> None:
        self.store.save(self.key, Record(now(), self.terminal.credentials.sn))

    def rule_out(self) -> None:
        self.store.save(self.key, Record((0, 0), ""))

    def resolve(self, queried_at: Moment) -> bool:
        """Whether a query that was sent then, and found nothing, ends the order."""
        if not (record := self.store.load(Record, self.key)):
            if self.terminal.is_first:  # No other terminal can have created it.
                self.start()
            return False
        wait_s = OFFER_LIFE_S + self.terminal.config.transit_s + MARGIN_S
        is_own = record.terminal == self.terminal.credentials.sn
        return is_own and elapsed_s(record.existed_at, queried_at) >= wait_s
