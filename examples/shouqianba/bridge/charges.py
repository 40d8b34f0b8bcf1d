"""Barcode charges, QR orders and reversals.

A call is recorded before it is sent. A missing record proves nothing, because the database may have
been restored, so no charge fails without Shouqianba's confirmation.
"""

import re
import time
from dataclasses import dataclass

from .expiry import OFFER_LIFE_S, ORDER_LIFE_S, Expiry
from .server_errors import Moment, ServerErrors, now
from .terminal import NotAtWallet, Terminal
from .upay import Json, NotSent, Response, ServerError, Throttled, Unknown

FRESH_S = 60
AMOUNT_MAX = 9_999_999_999
PAID = {"PAID", "PARTIAL_REFUNDED", "REFUNDED", "REFUND_INPROGRESS", "REFUND_ERROR"}
OPEN = {"CREATED", "IN_QUEUE"}
KNOWN_ORDER = {"CLIENT_SN_CONFLICT", "TRADE_HAS_SUCCESS"}
REASONS = {
    "INSUFFICIENT_FUND": "INSUFFICIENT_FUNDS",
    "INVALID_BARCODE": "PAYER_INVALID",
    "EXPIRED_BARCODE": "PAYER_INVALID",
    "BUYER_OVER_DAILY_LIMIT": "CHANNEL_RISK",
    "BUYER_OVER_TRANSACTION_LIMIT": "CHANNEL_RISK",
}


@dataclass
class Record:
    status: str = "NOT_FOUND"
    # The status if Shouqianba finds no order. PENDING: it may yet arrive, or be hidden.
    if_absent: str = "NOT_FOUND"
    amount: int = 0
    sn: str = ""
    reason: str = ""
    offer: Json | None = None
    # Cancellations that were not rejected. While there is one, a paid order may yet be returned.
    cancels: int = 0
    # The charge is paid, and the bridge will never cancel it.
    kept: bool = False
    # The wallet, if the charge is a QR order. Any listener can be asked about any charge.
    payway: str = ""
    # A new terminal was asked about it before any PUT, so it may be an earlier terminal's.
    maybe_hidden: bool = False


class Charge:
    """One call's view of a charge. The caller excludes other calls about it and its refunds."""

    def __init__(self, terminal: Terminal, payway: str, no: str) -> None:
        self.terminal, self.payway, self.no = terminal, payway, no
        self.key = f"{terminal.account.id}/{no}"
        self.record = terminal.store.load(Record, self.key) or Record()
        self.errors = ServerErrors(terminal, self.key)
        self.expiry = Expiry(terminal, self.key)

    def start(self, request: Json) -> Json:
        record = self.record
        if record.status == "NOT_FOUND":
            record.status, record.if_absent = "PENDING", self.if_not_executed(request)
            record.payway, record.reason = self.payway, self.objection(request)
            if record.reason:
                self.save()
            elif self.send(request):
                return self.response()
        response = self.query()
        if self.payway and record.status == "PENDING" and not record.offer:
            raise Unknown("the order's QR code was lost or late")
        return response

    def query(self) -> Json:
        try:
            if not self.is_final():
                self.refresh()
        except NotAtWallet:
            if self.record.status != "PENDING":
                raise
        if self.record.status == "NOT_FOUND" and self.may_be_hidden():
            raise Unknown("an earlier terminal may have it; see docs/providers/shouqianba.md#keys")
        return self.response()

    def reverse(self) -> Json:
        record = self.record
        if self.is_final():
            return self.response()
        order, is_visible = None, False
        try:
            order = self.refresh()
        except NotAtWallet:
            record.status = record.if_absent = "PENDING"
            is_visible = True
        except Unknown as error:  # A failed query must not leave a charge payable.
            if isinstance(error, NotSent | Throttled) or record.status != "PENDING":
                raise
        if record.status == "NOT_FOUND":
            record.status = record.if_absent = "REVERSED"
            record.payway = self.payway
            self.observe_absence()
        # An order can only expire: a cancellation would return a payment that it raced with.
        elif record.payway or self.payway:
            record.kept = record.status == "SUCCESS"
        elif not self.is_final() and (order or is_visible or self.terminal.is_first):
            self.cancel(was_paid=order is not None and order["order_status"] == "PAID")
        self.save()
        return self.response() if self.is_final() else {"status": "PENDING"}

    def if_not_executed(self, request: Json) -> str:
        """A request from before the start may repeat a QR order that a restore has lost."""
        started_at = self.terminal.quiet_at - self.terminal.config.transit_s
        return "REVERSED" if self.payway and request["sent_at"] / 1000 < started_at else "DECLINED"

    def objection(self, request: Json) -> str:
        product, method = ("order", "QR_CODE") if self.payway else ("charge", "MICROPAY")
        has_barcode = re.fullmatch("[!-~]{1,32}", request["payer_token"])
        objections = {
            "UNSUPPORTED_PRODUCT": request["product"] != product,
            "UNSUPPORTED_METHOD": request["method"] != method,
            "UNSUPPORTED_CURRENCY": request["currency"] != "CNY",
            "AMOUNT_TOO_LARGE": request["amount"] > AMOUNT_MAX,
            "PAYER_INVALID": not self.payway and not has_barcode,
            "LIFETIME_BELOW_FIVE_MINUTES": self.payway and not outlasts_order(request),
        }
        return next((reason for reason, applies in objections.items() if applies), "")

    def send(self, request: Json) -> bool:
        """Sends the charge, once. Returns whether the response makes a query unnecessary."""
        record, began = self.record, time.time()
        if not self.payway:  # An order that arrives late is harmless: nobody has its QR code.
            record.if_absent = "PENDING"
        self.save()
        name = "precreate" if self.payway else "pay"
        deadline = min(request["sent_at"] / 1000 + FRESH_S, request["time_expire"] / 1000)
        try:
            response = self.terminal.call(name, self.fields(request), deadline)
        except NotSent:
            record.if_absent, record.reason = self.if_not_executed(request), "NOT_SENT"
            self.save()
            return False
        except ServerError as error:
            record.reason = error.code
            self.save()
            self.errors.add()
            raise
        if response.result in ("FAIL", "PAY_FAIL", "PRECREATE_FAIL"):
            is_known = response.error in KNOWN_ORDER
            record.if_absent = "PENDING" if is_known else self.if_not_executed(request)
            record.reason = "" if is_known else response.error
        elif response["order_status"]:
            if self.payway:
                self.expiry.start()
            self.observe(response)
            if self.payway and response["qr_code"] and outlasts_order(request):
                until = int((began + OFFER_LIFE_S) * 1000)
                record.offer = {"kind": 1, "data": response["qr_code"], "until": until}
        self.save()
        return record.status != "PENDING" or record.offer is not None

    def fields(self, request: Json) -> Json:
        return {
            "client_sn": self.no,
            "total_amount": str(request["amount"]),
            "subject": clip(request["tags"].get("subject") or request["out_trade_no"], 64),
            "operator": clip(request["device_id"] or "payswitch", 32),
        } | ({"payway": self.payway} if self.payway else {"dynamic_id": request["payer_token"]})

    def cancel(self, was_paid: bool) -> None:
        record = self.record
        record.status = "PENDING"
        record.cancels += 1
        self.save()
        try:
            response = self.terminal.call("cancel", {"client_sn": self.no})
        except NotSent:
            record.cancels -= 1
            self.save()
            raise
        is_rejected = response.result == "FAIL" and response.error != "UPAY_CANCEL_ORDER_NOOP"
        if not is_rejected or response["order_status"]:  # The order may exist.
            self.errors.clear()
        if is_rejected or response.error == "UPAY_TCP_ORDER_NOT_REFUNDABLE":
            record.cancels -= 1
            self.save()
        # Only the order's state confirms a cancellation, which may not block a late charge.
        self.query()
        record.kept |= was_paid and record.status == "SUCCESS"

    def refresh(self) -> Response | None:
        queried_at = now()
        try:
            order = self.terminal.query(self.no)
        except NotAtWallet:
            self.errors.clear()
            raise
        if not self.is_final():
            if order:
                self.observe(order)
            elif not (self.record.sn or self.may_be_hidden()) and self.errors.resolve(queried_at):
                self.record.status = "DECLINED"
            elif self.has_expired(queried_at):
                self.record.status = "REVERSED"
            else:
                self.observe_absence()
            self.save()
        return order

    def observe(self, order: Response) -> None:
        self.errors.clear()
        record, state = self.record, order["order_status"]
        record.sn, record.if_absent = order["sn"] or record.sn, "PENDING"
        if state in PAID:
            record.amount = order.amount("total_amount")
            # Shouqianba cancels nothing after a refund.
            record.kept = state in ("PARTIAL_REFUNDED", "REFUNDED")
            record.kept |= bool(record.payway) and not record.cancels
            record.status = "SUCCESS" if record.kept or not record.cancels else "PENDING"
        elif state == "PAY_CANCELED" and not record.cancels and not record.offer:
            record.status, record.reason = "DECLINED", order.error or record.reason
        elif state not in OPEN or record.status != "SUCCESS":  # A query can lag.
            record.status = "REVERSED" if state in ("PAY_CANCELED", "CANCELED") else "PENDING"
        if record.payway and state not in OPEN and not self.is_final():
            self.expiry.rule_out()  # Somebody has tried to pay it.

    def has_expired(self, queried_at: Moment) -> bool:
        record = self.record
        is_open_order = bool(record.payway) and record.status == record.if_absent == "PENDING"
        return is_open_order and not self.may_be_hidden() and self.expiry.resolve(queried_at)

    def observe_absence(self) -> None:
        record = self.record
        if record.status == "NOT_FOUND":
            # This is stored, or a hidden payment would become NOT_FOUND after the first day.
            record.maybe_hidden |= self.terminal.is_recent_replacement()
        elif record.status != "SUCCESS":
            # A QR order that a restore has lost can be payable although no query finds it.
            quiet_at = self.terminal.quiet_at + (ORDER_LIFE_S if record.payway else 0)
            is_early = record.if_absent == "REVERSED" and time.time() < quiet_at
            record.status = "PENDING" if is_early or self.may_be_hidden() else record.if_absent

    def may_be_hidden(self) -> bool:
        return self.record.maybe_hidden and not self.terminal.account.is_intact

    def is_final(self) -> bool:
        """Any other success may have been cancelled since the backup that was restored."""
        return self.record.kept or self.record.status in ("DECLINED", "REVERSED")

    def save(self) -> None:
        if self.record.status != "NOT_FOUND" or self.may_be_hidden():
            self.terminal.store.save(self.key, self.record)

    def response(self) -> Json:
        record = self.record
        details: dict[str, Json] = {
            "SUCCESS": {"amount": record.amount, "currency": "CNY"},
            "DECLINED": {"reason": REASONS.get(record.reason, record.reason)},
            "PENDING": {"offer": record.offer},
        }
        return {"status": record.status, "channel_ref": record.sn} | details.get(record.status, {})


def outlasts_order(request: Json) -> bool:
    """Whether an order that exists by now is closed before the payment expires."""
    return bool(time.time() + ORDER_LIFE_S <= request["time_expire"] / 1000)


def clip(text: str, size: int) -> str:
    return text.encode(errors="replace")[:size].decode(errors="ignore")
