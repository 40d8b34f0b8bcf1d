"""Pays every product of testing.md with an ordinary amount and with each test value."""

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from threading import Semaphore
from typing import Any

from .pages import PAGES, table
from .sandbox import Sandbox, order

PAGE = PAGES / "testing.md"
ORDINARY = ["1250", "Ordinary", "`PAID`", "`PAID`", "`PAID`"]
# A busy machine sheds a larger burst of new payments.
SENDING = Semaphore(4)


@dataclass(frozen=True)
class Case:
    order_id: str
    name: str
    body: dict[str, Any]
    has_offer: bool
    # The state, and perhaps the reason.
    expected: list[str]

    @property
    def path(self) -> str:
        return f"payments/M000005/{self.order_id}"


def cases() -> Iterator[Case]:
    for number, row in enumerate(table(PAGE, "Products")):
        product, method, scene, token, result = (cell.strip("`") for cell in row)
        values = [] if "without test values" in product else table(PAGE, "Test values")
        has_offer = "offer" in result
        fields = {"method": method, "scene": scene, "payer_token": token, "client_ip": "203.0.113.7"}
        usual = "alipay" if scene == "RECURRING" else ""
        for wallet in ("wechatpay", "alipay", "unionpay") if method == "QR_CODE" else (usual,):
            for amount, name, card, barcode, offer in [ORDINARY, *values]:
                body = order(amount=int(amount), tags=wallet and {"wallets": wallet}, **fields)
                cell = offer if has_offer else card if method == "CARD" else barcode
                yield Case(f"v{number}{wallet}-{amount}", name, body, has_offer, re.findall(r"`(\w+)`", cell))
    for token, name, result in table(PAGE, "Test contracts"):
        contract = token.strip("`") + "77"
        body = order(method="WALLET", scene="RECURRING", payer_token=contract, tags={"wallets": "wechatpay"})
        late = "Paid late" if "`PAID` after" in result else name
        yield Case(f"contract-{contract}", late, body, False, re.findall(r"`(\w+)`", result))


def pay(sandbox: Sandbox, case: Case) -> None:
    with SENDING:
        sent_ms = time.time() * 1000
        first = sandbox.call("PUT", case.path, case.body)
        if case.has_offer and first.get("state") == "PROCESSING":
            sandbox.outcome(case.path, ("PROCESSING",))
    assert "state" in first, first
    if "executes_by" in first:
        # A renewal is repeated only while its deadline is more than a minute away.
        assert first["executes_by"] > sent_ms + 120_000, first
    if "lost" not in case.name and first["state"] != "PROCESSING":
        assert ("offer" in first) == case.has_offer, first
    if case.expected == ["WAIT_PAYER"]:
        return
    payment = sandbox.outcome(case.path)
    state = payment["state"]
    if case.name == "Paid late":
        # A lower bound, which a slow machine cannot break.
        assert payment["finished_at"] > sent_ms + 4_000, payment
    sandbox.receiver.event(sandbox.ready["webhook_secret"], f"payment.{state.lower()}", case.order_id)
    if state == "PAID":
        sandbox.call("PUT", f"{case.path}/refunds/r", {"amount": 100, "currency": "CNY"})
        refund = sandbox.outcome(f"{case.path}/refunds/r")
        assert refund["state"] == ("FAILED" if "refunds fail" in case.name else "SUCCESS"), refund


def check(sandbox: Sandbox, case: Case) -> None:
    """Runs after the late payers have paid, so that an open offer has really been left unpaid."""
    payment = sandbox.outcome(case.path, ("PROCESSING",))
    assert [payment["state"], payment["reason"]][: len(case.expected)] == case.expected, payment
