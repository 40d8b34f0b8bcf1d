"""Refunds. Only a PUT sends one, so that payswitch can stop retries while operators decide."""

import base64
import hashlib
import time
from dataclasses import dataclass

from .charges import OPEN, PAID, Charge
from .server_errors import ServerErrors, now
from .terminal import NO_ORDER
from .upay import Json, NotSent, Response, ServerError, Unknown

CLOSED = {"PAY_CANCELED", "CANCELED"}
FAILED = {"FAIL_CANCELED", "ABORTED"}
# A duplicate of a successful refund can get these.
EXHAUSTED = {"UPAY_REFUND_INVALID_ORDER_STATE", "REFUNDABLE_AMOUNT_NOT_ENOUGH"}
REASONS = {"ACCOUNT_BALANCE_NOT_ENOUGH": "INSUFFICIENT_FUNDS"}


@dataclass
class Record:
    amount: int
    status: str = "PENDING"
    reason: str = ""
    copies: int = 0
    # Copies without a final response, which may still execute.
    unresolved: int = 0
    # When a copy first got one of EXHAUSTED.
    exhausted_at: float = 0


def short_id(refund_no: str) -> str:
    """Never change this: Shouqianba recognises a retry by it, also after a restore."""
    return base64.b32encode(hashlib.sha256(refund_no.encode()).digest()).decode()[:20]


class Refund:
    def __init__(self, charge: Charge, no: str) -> None:
        self.charge, self.terminal, self.store = charge, charge.terminal, charge.terminal.store
        self.key, self.id = f"{charge.key}/{no}", short_id(no)
        self.names = {"client_sn": charge.no, "refund_request_no": self.id}
        self.record = self.store.load(Record, self.key) or Record(amount=0)
        self.errors = ServerErrors(self.terminal, self.key)

    def start(self, request: Json) -> Json:
        if not self.record.amount:
            self.record.amount = request["amount"]
            if request["currency"] != "CNY":
                self.finish("DECLINED", "UNSUPPORTED_CURRENCY")
            self.save()
        if self.record.status == "PENDING" and not self.find() and self.check_order():
            self.send()
        return self.response()

    def query(self) -> Json:
        # NOT_FOUND makes payswitch retry. That is safe, and supplies an amount that a restore lost.
        if self.record.amount and (self.record.status != "PENDING" or self.find()):
            return self.response()
        return {"status": "NOT_FOUND"}

    def find(self) -> bool:
        """Queries the refund. Returns False if it should be sent."""
        queried_at = now()
        record, found = self.record, self.terminal.call("query", self.names)
        # For an unknown refund, Shouqianba may report the order's latest operation instead.
        if found.result != "SUCCESS" or not found["client_tsn"].endswith(self.id):
            if found["client_tsn"] and found.result == "SUCCESS" or found.error in NO_ORDER:
                self.count(copies=0, unresolved=-self.errors.resolve(queried_at))
            return False
        if found["status"] == "SUCCESS":
            if not record.copies and self.unexplained(self.order()) < record.amount:
                raise Unknown("an earlier refund under this ID had a smaller amount")
            self.finish("SUCCESS")
        elif found["status"] in FAILED:
            self.count(copies=0, unresolved=-self.errors.resolve(queried_at))
            if record.unresolved and record.copies > 1:  # Another copy may yet succeed.
                return False
            self.errors.clear()
            record.unresolved = 0
            self.confirm_rejection(found.error or "REFUND_FAIL")
        else:
            self.errors.clear()  # One of those copies may be running.
            if found["status"] not in ("CREATED", "IN_PROG"):
                raise Unknown("Shouqianba does not know the refund's outcome; contact its support")
        return True

    def check_order(self) -> bool:
        """Returns whether the order is paid, and otherwise declines the refund."""
        order, charge = self.charge.refresh(), self.charge.record
        if order and order["order_status"] == "REFUND_INPROGRESS":
            raise Unknown("waiting for a refund in progress")
        if order and order["order_status"] in PAID:
            charge.kept |= charge.status == "SUCCESS"
            self.charge.save()
            return True
        if order:
            # A lagging query can show a paid order as open.
            is_unpaid = order["order_status"] in (CLOSED if charge.amount else CLOSED | OPEN)
        else:
            is_unpaid = not charge.sn and self.terminal.is_first
        if not is_unpaid:
            raise Unknown("the order is in doubt, or belongs to an earlier terminal")
        self.finish("DECLINED", "ORDER_NOT_PAID")
        return False

    def send(self) -> None:
        amount = str(self.record.amount)
        fields = {"refund_amount": amount, "client_tsn": self.id, "operator": "payswitch"}
        self.count(copies=1, unresolved=1)
        try:
            response = self.terminal.call("refund", self.names | fields)
        except NotSent:
            self.count(copies=-1, unresolved=-1)
            raise
        except ServerError:
            self.errors.add()
            raise
        if response.result == "REFUND_SUCCESS" or response.error == "UPAY_REFUND_ORDER_NOOP":
            return self.finish("SUCCESS")
        if response.result in ("FAIL", "REFUND_FAIL"):
            if response.error in EXHAUSTED and not self.record.exhausted_at:
                self.record.exhausted_at = time.time()
            self.count(copies=0, unresolved=-1)
            self.confirm_rejection(response.error)
        elif response.result != "REFUND_IN_PROGRESS":
            raise Unknown(f"refund: {response.result} {response.error}")

    def confirm_rejection(self, error: str) -> None:
        """A rejection says nothing about other copies, including those before a restore."""
        may_lag = time.time() < self.record.exhausted_at + self.terminal.config.transit_s
        order, record = self.order(), self.record
        if self.unexplained(order) >= record.amount:
            raise Unknown(f"{error}, but the order has a refund that may be this one")
        fits = order.amount("total_amount") - refunded(order) >= record.amount
        if fits and (record.unresolved or may_lag):
            raise Unknown(f"{error}, but another copy may still take effect")
        self.finish("DECLINED", error)

    def order(self) -> Response:
        if not (order := self.terminal.query(self.charge.no)):
            raise Unknown("the order is not found")
        return order

    def unexplained(self, order: Response) -> int:
        """The refunded amount that no recorded success accounts for."""
        known = self.store.below(Record, self.charge.key)
        return refunded(order) - sum(it.amount for it in known if it.status == "SUCCESS")

    def count(self, copies: int, unresolved: int) -> None:
        self.record.copies += copies
        # A stored record may count a copy as resolved that is still among the errors.
        self.record.unresolved = max(0, self.record.unresolved + unresolved)
        self.save()

    def finish(self, status: str, reason: str = "") -> None:
        self.record.status, self.record.reason = status, reason
        self.save()

    def save(self) -> None:
        self.store.save(self.key, self.record)

    def response(self) -> Json:
        record = self.record
        if record.status == "DECLINED":
            return {"status": "DECLINED", "reason": REASONS.get(record.reason, record.reason)}
        money = {"amount": record.amount, "currency": "CNY"}
        return {"status": record.status, "channel_ref": self.id} | money


def refunded(order: Response) -> int:
    match order["order_status"]:
        case "PAID":
            return 0
        case "PARTIAL_REFUNDED" | "REFUNDED":
            return order.amount("total_amount") - order.amount("net_amount")
    raise Unknown("the order's refunded amount is not final")
