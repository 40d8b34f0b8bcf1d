"""Compares what the callers were told with the providers' ledgers."""

import hashlib
import json
import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from common import Failure, Json
from driver import Driver, Order

# A charge, refund or share, and its amount.
Movement = tuple[str, int]
Ledger = dict[str, list[Movement]]
DIGEST_LENGTH = 26
PAYMENT_OPS = ("pay", "authorise", "capture", "query", "wait", "close", "reverse")


def digest(order: Order) -> str:
    """How the order's IDs at a provider start."""
    number = int.from_bytes(hashlib.sha256(f"{order.merchant}\0{order.id}".encode()).digest()[:16])
    digits = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
    return "".join(digits[number >> 5 * place & 31] for place in reversed(range(DIGEST_LENGTH)))


def read_ledgers(folder: Path) -> Ledger:
    ledger: Ledger = defaultdict(list)
    with closing(sqlite3.connect(folder / "own.db", timeout=60)) as book:
        for number, text in book.execute("SELECT number, entry FROM book").fetchall():
            entry = json.loads(text)
            if entry["status"] in ("SUCCESS", "AUTHORISED") and not number.endswith(" capture"):
                kind = "refund" if "/" in number else "charge"
                ledger[number[:DIGEST_LENGTH]].append((kind, entry["amount"]))
    for line in (folder / "data/channel/wechatpay.jsonl").read_bytes().split(b"\n")[:-1]:
        entry = json.loads(line)
        if (entry["did"], entry["state"]) == ("charge", "SUCCESS") or "receiver" in entry:
            ledger[entry["out_trade_no"][:DIGEST_LENGTH]].append((entry["did"], entry["amount"]))
    return ledger


def movements_of(order: Order, ledger: Ledger) -> list[Movement]:
    return sorted(ledger.get(digest(order), []))


def believed(replies: list[Json]) -> list[Movement]:
    """The movements that the replies report."""
    told: set[tuple[str, int, str | None]] = set()
    for reply in replies:
        request, state = reply["request"], reply.get("state")
        if state == "PAID":
            told.add(("charge", reply["amount"], None))
            if request["op"] == "reverse":
                told.add(("refund", reply["amount"], None))
        elif state == "SUCCESS" and not request.get("finish"):
            kind = "refund" if "out_refund_no" in request else "share"
            told.add((kind, reply["amount"], request[f"out_{kind}_no"]))
    return sorted((kind, amount) for kind, amount, _ in told)


def agrees(replies: list[Json], moved: list[Movement]) -> bool:
    payments = [reply for reply in replies if reply["request"]["op"] in PAYMENT_OPS]
    final = {reply.get("state") for reply in payments} & {"PAID", "FAILED", "CLOSED"}
    creations = [reply for reply in payments if reply["request"]["op"] in ("pay", "authorise")]
    if len(final) > 1:
        return False
    if all(reply["result"] == "rejected" for reply in creations):
        return not moved
    charge = ("charge", creations[0]["request"]["amount"])
    if not final:
        return moved in ([], [charge])
    # A charge that lost the race against its close is returned.
    returned = final == {"CLOSED"} and moved == [charge, ("refund", charge[1])]
    return returned or moved == believed(replies)


def check(orders: list[Order], ledger: Ledger) -> None:
    for order in orders:
        if not agrees(order.replies, moved := movements_of(order, ledger)):
            told = "".join(f"\n    {reply}" for reply in order.replies)
            raise Failure(f"{order.merchant} {order.id}: the ledger has {moved}, but:{told}")
    if strangers := set(ledger) - set(map(digest, orders)):
        raise Failure(f"the ledger has orders that no caller made: {strangers}")


# Replies that match the first fields get the second.
LIES: list[tuple[Json, Json]] = [
    ({"result": "unknown"}, {"result": "rejected"}),
    ({"state": "PAID"}, {"state": "FAILED"}),
    ({"state": "FAILED"}, {"state": "PAID"}),
    ({"state": "PAID"}, {"amount": 1}),
    ({"state": "SUCCESS"}, {"state": "FAILED"}),
]


def check_sensitivity(driver: Driver, ledger: Ledger) -> None:
    """Proves that this run would have caught the driver at each of the lies."""
    for truth, lie in LIES:
        for order in driver.orders:
            told = [it | lie if truth.items() <= it.items() else it for it in order.replies]
            if not agrees(told, movements_of(order, ledger)):
                break
        else:
            raise Failure(f"{driver.name} could have reported {truth} as {lie} unnoticed")


def missing_events(driver: Driver) -> Iterator[str]:
    seen = {
        (
            event["out_trade_no"],
            "refund" if event.get("out_refund_no") else "charge",
            event["amount"],
        )
        for event in driver.events
        if event["state"] == "PAID"
    }
    for order in driver.orders:
        for movement in believed(order.replies) if order.terms.get("notify") else []:
            if (order.id, *movement) not in seen:
                yield f"{order.merchant} {order.id} {movement}"
