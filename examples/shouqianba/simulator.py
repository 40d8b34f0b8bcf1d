"""Simulates Shouqianba's Upay Web API v2 with play money. See docs/providers/shouqianba.md.

It follows the vendor's manual, and shares no code with the bridge. State is kept in memory.
"""

import argparse
import hashlib
import json
import random
import re
import secrets
import threading
import time
from collections import Counter
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

Json = dict[str, Any]
VENDOR_SN, VENDOR_KEY = "91800000", "simulated-vendor-key"
# What the manual leaves open. Without its option, the opposite of each applies.
READINGS = {
    "fence": "cancelling an unknown order blocks its charge",
    "old-key": "the previous key still signs payments on the day of a check-in",
    "latest-operation": "a query for an unknown refund reports the order's latest operation",
    "refund-retry": "a refund that failed can be retried under its ID",
    "shared-orders": "a terminal finds other terminals' orders",
    "unscanned-absent": "queries never find a WeChat Pay QR order that nobody has scanned",
    "wallet-query": "a query for an unpaid order fails with the wallet's TRADE_NOT_EXIST",
}
ORDER = {"client_sn": 32, "total_amount": 10, "subject": 64, "operator": 32}
# Each call's required fields, with their sizes in bytes.
CALLS = {
    "/terminal/activate": {"app_id": 32, "code": 32, "device_id": 128},
    "/terminal/checkin": {"device_id": 128},
    "/upay/v2/pay": ORDER | {"dynamic_id": 32},
    "/upay/v2/precreate": ORDER | {"payway": 2},
    "/upay/v2/query": {"client_sn": 32},
    "/upay/v2/cancel": {"client_sn": 32},
    "/upay/v2/refund": {
        "client_sn": 32,
        "refund_request_no": 20,
        "refund_amount": 10,
        "operator": 64,
    },
}


@dataclass
class Terminal:
    device: str
    key: str = field(default_factory=lambda: secrets.token_hex(16))
    previous: str = ""
    day: int = field(default_factory=lambda: day(time.time()))


@dataclass
class Order:
    request: Json
    life_s: int
    created: float = field(default_factory=lambda: time.time())
    sn: str = field(default_factory=lambda: f"789{secrets.randbelow(10**13):013}")
    state: str = "CREATED"
    refunded: int = 0
    # Each operation's status by refund ID, oldest first. The charge's ID is empty.
    operations: dict[str, str] = field(default_factory=lambda: {"": "IN_PROG"})

    def become(self, state: str, status: str, operation: str = "") -> None:
        self.state, self.operations[operation] = state, status

    def expire(self) -> None:
        if self.state == "CREATED" and time.time() >= self.created + self.life_s:
            self.become("PAY_CANCELED", "FAIL_CANCELED")

    def is_unscanned_at_wechat(self) -> bool:
        return self.request.get("payway") == "3" and self.state in ("CREATED", "PAY_CANCELED")

    def data(self, operation: str = "") -> Json:
        operation = operation or list(self.operations)[-1]
        no, total = self.request["client_sn"], self.request.get("total_amount", "0")
        return {
            "sn": self.sn,
            "client_sn": no,
            "client_tsn": f"{no}-{operation}" if operation else no,
            "status": self.operations[operation],
            "order_status": self.state,
            "total_amount": total,
            "net_amount": "0" if self.state == "CANCELED" else str(int(total) - self.refunded),
        }


class Provider:
    """One merchant's terminals and orders."""

    def __init__(self, url: str, readings: set[str]) -> None:
        self.url, self.readings = url, readings
        self.lock = threading.Lock()
        self.terminals: dict[str, Terminal] = {}
        self.orders: dict[str, Order] = {}
        self.used_codes: set[str] = set()
        self.has_balance = True
        self.is_closed = False
        self.code_uses, self.lag_s = 1, 0.0
        self.activations: Counter[str] = Counter()
        # Each order as it was until a given time, oldest first.
        self.versions: dict[str, list[tuple[float, Order | None]]] = {}

    def execute(self, path: str, authorization: str, content: bytes) -> Json:
        if not (body := validate(path, content)):
            return client_error("INVALID_PARAMS")
        name = path.rpartition("/")[2]
        signer, _, digest = authorization.partition(" ")
        with self.lock:
            if not (keys := self.keys(name, signer, body)):
                return client_error("INVALID_TERMINAL")
            valid = [hashlib.md5(content + key.encode()).hexdigest() for key in keys if key]
            if digest.lower() not in valid:
                return client_error("ILLEGAL_SIGN")
            if self.is_closed and name in ("pay", "precreate", "refund"):
                return {"result_code": "500", "error_code": "PAY_STATUS_CLOSED"}
            if name in ("pay", "precreate", "cancel", "refund"):
                self.remember(body["client_sn"])
            response: Json = getattr(self, name)(body)
            return response

    def remember(self, no: str) -> None:
        if self.lag_s:
            self.versions.setdefault(no, []).append((time.time(), deepcopy(self.orders.get(no))))

    def keys(self, name: str, signer: str, body: Json) -> list[str]:
        if name == "activate":
            return [VENDOR_KEY] if signer == VENDOR_SN else []
        if not (terminal := self.terminals.get(signer)) or body.get("terminal_sn") != signer:
            return []
        if name == "checkin":
            return [terminal.key, terminal.previous] if body["device_id"] == terminal.device else []
        if terminal.day != day(time.time()):
            return [""]
        return [terminal.key, terminal.previous if "old-key" in self.readings else ""]

    def activate(self, body: Json) -> Json:
        devices = [it.device for it in self.terminals.values()]
        if self.activations[body["code"]] >= self.code_uses or body["device_id"] in devices:
            return client_error("INVALID_PARAMS")
        self.activations[body["code"]] += 1
        sn = str(10**17 + len(self.terminals) + 1)
        self.terminals[sn] = Terminal(body["device_id"])
        return envelope(terminal_sn=sn, terminal_key=self.terminals[sn].key)

    def checkin(self, body: Json) -> Json:
        sn = body["terminal_sn"]
        self.terminals[sn] = Terminal(body["device_id"], previous=self.terminals[sn].key)
        return envelope(terminal_sn=sn, terminal_key=self.terminals[sn].key)

    def pay(self, body: Json) -> Json:
        barcode = body["dynamic_id"]
        if not re.fullmatch("(1[0-5]|2[5-9]|30|62)[0-9]{14,22}", barcode):
            return fail("INVALID_BARCODE")
        if body["client_sn"] in self.orders:
            return fail("CLIENT_SN_CONFLICT")
        order = self.orders[body["client_sn"]] = Order(body, life_s=40)
        is_spent = barcode in self.used_codes and not barcode.endswith("9999")
        self.used_codes.add(barcode)
        if is_spent or barcode.endswith("9001"):
            order.become("PAY_CANCELED", "FAIL_CANCELED")
            error = "EXPIRED_BARCODE" if is_spent else "INSUFFICIENT_FUND"
            return result("PAY_FAIL", order.data(), error)
        if barcode.endswith("9002"):
            return result("PAY_IN_PROGRESS", order.data())
        if barcode.endswith("9003"):
            order.become("PAY_ERROR", "FAIL_IO_1")
            return result("PAY_FAIL_ERROR", order.data(), "TRADE_FAILED")
        order.become("PAID", "SUCCESS")
        return result("PAY_SUCCESS", order.data())

    def precreate(self, body: Json) -> Json:
        if body["payway"] not in ("1", "2", "3", "17", "18"):
            return fail("UNEXPECTED_PROVIDER_ERROR")
        if body["client_sn"] in self.orders:
            return fail("CLIENT_SN_CONFLICT")
        order = self.orders[body["client_sn"]] = Order(body, life_s=267)
        link = f"{self.url}/payer/{body['client_sn']}"
        return result("PRECREATE_SUCCESS", order.data() | {"qr_code": link})

    def confirm(self, client_sn: str) -> Json:
        """The payer scans the QR code, or enters the password."""
        with self.lock:
            if not (order := self.orders.get(client_sn)):
                return fail("UPAY_ORDER_NOT_EXISTS")
            order.expire()
            if order.state == "CREATED":
                self.remember(client_sn)
                order.become("PAID", "SUCCESS")
            return order.data()

    def find(self, body: Json) -> Order | None:
        if not (order := self.orders.get(body["client_sn"])):
            return None
        order.expire()
        is_own = order.request["terminal_sn"] == body["terminal_sn"]
        return order if is_own or "shared-orders" in self.readings else None

    def query(self, body: Json) -> Json:
        order, refund = self.find(body), str(body.get("refund_request_no", ""))
        versions, seen = self.versions.get(body["client_sn"], []), time.time() - self.lag_s
        order = order and next((it for until, it in versions if seen < until), order)
        if order and order.is_unscanned_at_wechat() and "unscanned-absent" in self.readings:
            order = None
        if order and order.state == "CREATED" and "wallet-query" in self.readings:
            return fail("TRADE_NOT_EXIST")
        if order and refund in order.operations:
            return result("SUCCESS", order.data(refund))
        if order and "latest-operation" in self.readings:
            return result("SUCCESS", order.data())
        return fail("UPAY_ORDER_NOT_EXISTS")

    def cancel(self, body: Json) -> Json:
        if "fence" in self.readings:
            self.orders.setdefault(body["client_sn"], Order(body, life_s=40))
        if not (order := self.find(body)):
            return fail("UPAY_ORDER_NOT_EXISTS")
        if order.state in ("CANCELED", "PAY_CANCELED"):
            return fail("UPAY_CANCEL_ORDER_NOOP")
        if "REFUND" in order.state or day(order.created) != day(time.time()):
            return fail("UPAY_CANCEL_INVALID_ORDER_STATE")
        if order.state in ("PAY_ERROR", "CANCEL_ERROR"):
            order.become("CANCEL_ERROR", "CANCEL_ERROR")
            return result("CANCEL_ERROR", order.data())
        if order.request.get("dynamic_id", "").endswith("9004"):
            return result("CANCEL_ERROR", None, "UPAY_TCP_ORDER_NOT_REFUNDABLE")
        code = "CANCEL_SUCCESS" if order.state == "PAID" else "CANCEL_ABORT_SUCCESS"
        order.become("CANCELED", "SUCCESS")
        return result(code, order.data())

    def refund(self, body: Json) -> Json:
        if not (order := self.find(body)):
            return fail("UPAY_ORDER_NOT_EXISTS")
        no, amount = body["refund_request_no"], int(body["refund_amount"])
        rest = int(order.data()["net_amount"]) - amount
        is_old = day(time.time()) - day(order.created) > 90
        if is_old or order.state not in ("PAID", "PARTIAL_REFUNDED"):
            return fail("UPAY_REFUND_INVALID_ORDER_STATE")
        if rest < 0:
            return fail("REFUNDABLE_AMOUNT_NOT_ENOUGH")
        if order.operations.get(no) == "SUCCESS":
            return fail("UPAY_REFUND_ORDER_NOOP")
        if not self.has_balance or no in order.operations and "refund-retry" not in self.readings:
            order.become(order.state, "FAIL_CANCELED", no)
            return result("REFUND_FAIL", order.data(no), "ACCOUNT_BALANCE_NOT_ENOUGH")
        order.refunded += amount
        order.become("PARTIAL_REFUNDED" if rest else "REFUNDED", "SUCCESS", no)
        return result("REFUND_SUCCESS", order.data(no))


class Server(ThreadingHTTPServer):
    """The provider behind a slow, unreliable network."""

    request_queue_size = 256

    def __init__(self, port: int, readings: set[str]) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.provider = Provider(f"http://127.0.0.1:{port}", readings)
        self.delay_s, self.faults, self.quota = 0.0, 0.0, 0
        self.random = random.Random()
        self.calls: Counter[int] = Counter()

    def deliver(self, path: str, authorization: str, content: bytes) -> Json | int:
        """Returns the response, or a proxy's HTTP status."""
        second, call = int(time.time()), (path, authorization, content)
        self.calls = Counter({second: self.calls[second] + 1})
        if 0 < self.quota < self.calls[second]:
            return 429
        time.sleep(self.random.uniform(0, self.delay_s))
        is_hit = path.startswith("/upay") and self.random.random() < self.faults
        fault = self.random.choice(("late", "twice", "lost", "error")) if is_hit else ""
        if fault == "late":
            threading.Timer(10 * self.delay_s, self.provider.execute, call).start()
            return 504
        response = self.provider.execute(*call)
        if fault == "twice":
            return self.provider.execute(*call)
        if fault == "error":
            return {"result_code": "500", "error_code": "UNKNOWN_SYSTEM_ERROR"}
        return 502 if fault == "lost" else response


class Handler(BaseHTTPRequestHandler):
    server: Server

    def do_POST(self) -> None:
        with suppress(ConnectionError):
            length = self.headers.get("Content-Length", "0")
            content = self.rfile.read(int(length) if re.fullmatch("[0-9]{1,4}", length) else 0)
            response: Json | int = 415
            if self.path.startswith("/payer/"):
                response = self.server.provider.confirm(self.path.removeprefix("/payer/"))
            elif self.headers.get_content_type() == "application/json":
                signature = self.headers.get("Authorization", "")
                response = self.server.deliver(self.path, signature, content)
            if isinstance(response, int):
                return self.send_error(response)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Polls would fill the log."""


def validate(path: str, content: bytes) -> Json | None:
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        body: Json = json.loads(content)
        amounts = [body[name] for name in CALLS[path] if name.endswith("_amount")]
        fits = all(0 < len(body[name].encode()) <= size for name, size in CALLS[path].items())
        if fits and all(re.fullmatch("[1-9][0-9]*", it) for it in amounts):
            return body
    return None


def day(seconds: float) -> int:
    """The calendar day in China."""
    return int(seconds + 8 * 3600) // 86_400


def envelope(**business: Any) -> Json:
    return {"result_code": "200", "biz_response": business}


def result(code: str, data: Json | None, error: str | None = None) -> Json:
    return envelope(result_code=code, error_code=error, data=data)


def fail(error: str) -> Json:
    return result("FAIL", None, error)


def client_error(error: str) -> Json:
    return {"result_code": "400", "error_code": error}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("port", type=int)
    add("--delay", type=float, default=0.3, help="longest usual response time, in seconds")
    add("--faults", type=float, default=0, help="share of calls that are late, doubled or cut off")
    add("--quota", type=int, default=50, help="calls per second; 0 is unlimited")
    add("--lag", type=float, default=0.5, help="seconds until queries show a change")
    add("--code-uses", type=int, default=1, help="terminals that one activation code creates")
    add("--closed", action="store_true", help="charges and refunds get the outer code 500")
    for name, text in READINGS.items():
        add(f"--{name}", dest="readings", action="append_const", const=name, help=text)
    options = parser.parse_args()
    with Server(options.port, set(options.readings or ())) as server, suppress(KeyboardInterrupt):
        server.delay_s, server.faults, server.quota = options.delay, options.faults, options.quota
        server.provider.lag_s, server.provider.code_uses = options.lag, options.code_uses
        server.provider.is_closed = options.closed
        server.serve_forever()


if __name__ == "__main__":
    main()
