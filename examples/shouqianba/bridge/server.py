"""The five calls of docs/own_service/openapi.yaml: authentication, validation and limits."""

import hashlib
import json
import logging
import re
import socket
import sqlite3
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any
from weakref import WeakValueDictionary

from .charges import Charge
from .config import PAYWAYS, Config, require
from .refunds import Refund
from .terminal import NoKey, Terminal
from .upay import Json, Throttled, Unknown, mapping

log = logging.getLogger(__name__)
PATH = re.compile("/charges/([0-9A-Z]{1,32})(?:/(reverse)|/refunds/([0-9A-Z]{1,32}))?")
PROBE = "00000000000000000000000000P00"
BODY_MAX, CONNECTIONS_MAX, ACCOUNT_CALLS_MAX = 65_536, 1024, 64
LOCK_WAIT_S = 3
REFUND_FIELDS: dict[str, type] = {"amount": int, "currency": str}
CHARGE_FIELDS = REFUND_FIELDS | {"sent_at": int, "time_expire": int, "tags": dict}
CHARGE_FIELDS |= dict.fromkeys(
    ("product", "method", "out_trade_no", "payer_token", "device_id"), str
)


class Dispatcher:
    """Runs one account's calls, one at a time for each charge."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.slots = threading.Semaphore(ACCOUNT_CALLS_MAX)
        self.guard = threading.Lock()
        self.locks: WeakValueDictionary[str, threading.Lock] = WeakValueDictionary()

    def respond(self, payway: str, verb: str, no: str, refund_no: str, body: Json) -> Json | int:
        """Returns the response, or an HTTP error status."""
        if not self.slots.acquire(blocking=False):
            return 429
        try:
            return self.run(payway, verb, no, refund_no, body)
        except (Unknown, sqlite3.Error) as error:
            log.warning("%s: %s %s: %s", self.terminal.account.id, verb, refund_no or no, error)
            if isinstance(error, NoKey):  # payswitch then suspends only this account.
                return 403
            return 429 if isinstance(error, Throttled) else {"status": "UNAVAILABLE"}
        finally:
            self.slots.release()

    def run(self, payway: str, verb: str, no: str, refund_no: str, body: Json) -> Json:
        if no == PROBE:
            self.terminal.query(no)
            return {"status": "NOT_FOUND"}
        with self.guard:
            lock = self.locks.setdefault(no, threading.Lock())
        if not lock.acquire(timeout=LOCK_WAIT_S):
            # A payer who is typing a password must not look like an outage.
            is_open = Charge(self.terminal, payway, no).record.status == "PENDING"
            if is_open and verb != "PUT" and not refund_no:
                # Nor may an outage look like a payer: payswitch reverses what stays pending.
                self.terminal.query(PROBE)
                return {"status": "PENDING"}
            raise Unknown("an earlier call is still waiting for Shouqianba")
        try:
            charge = Charge(self.terminal, payway, no)
            if verb == "POST":
                return charge.reverse()
            subject = Refund(charge, refund_no) if refund_no else charge
            return subject.start(body) if verb == "PUT" else subject.query()
        finally:
            lock.release()

    def drain(self) -> None:
        """Waits for the running calls, and admits no more."""
        for _ in range(ACCOUNT_CALLS_MAX):
            self.slots.acquire()


class Listener(ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, CONNECTIONS_MAX

    def __init__(self, config: Config, name: str, dispatchers: list[Dispatcher]) -> None:
        self.payway, self.tls = PAYWAYS[name], config.tls
        self.accounts = {digest(f"Bearer {it.terminal.account.token}"): it for it in dispatchers}
        self.slots = threading.Semaphore(CONNECTIONS_MAX)
        self.is_stopping = False
        self.address_family = socket.AF_INET6 if ":" in config.listen[name][0] else socket.AF_INET
        try:
            super().__init__(config.listen[name], Handler)
        except OSError as error:
            raise OSError(f"listen.{name}: {error.strerror}") from None

    def verify_request(self, request: Any, client_address: Any) -> bool:
        return self.slots.acquire(blocking=False)

    def finish_request(self, request: Any, client_address: Any) -> None:
        try:
            with suppress(OSError):  # A site resets idle connections, and those that time out.
                request.settimeout(10)
                stream = self.tls.wrap_socket(request, server_side=True) if self.tls else request
                with stream:
                    Handler(stream, client_address, self)
        finally:
            self.slots.release()


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm, timeout = "HTTP/1.1", True, 120
    server: Listener

    def serve(self) -> None:
        length = self.headers.get("Content-Length", "0")
        if not re.fullmatch("[0-9]{1,5}", length) or int(length) > BODY_MAX:
            return self.send_error(413)
        result = self.route(self.rfile.read(int(length)))
        if isinstance(result, int):
            return self.send_error(result)
        body = json.dumps(result).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = serve

    def route(self, content: bytes) -> Json | int:
        if not (account := self.server.accounts.get(digest(self.headers.get("Authorization", "")))):
            return 401
        if not (path := PATH.fullmatch(self.path)):
            return 404
        no, reverse, refund_no = path.groups("")
        if bool(reverse) != (self.command == "POST"):
            return 405
        if self.server.is_stopping:
            return 503
        try:
            fields = REFUND_FIELDS if refund_no else CHARGE_FIELDS
            body = parse(content, fields) if self.command == "PUT" else {}
        except (ValueError, RecursionError) as error:
            log.warning("%s: invalid request: %s", refund_no or no, error)
            return 400
        result = account.respond(self.server.payway, self.command, no, refund_no, body)
        if isinstance(result, int):
            return result
        return result | {"charge_no": no} | ({"refund_no": refund_no} if refund_no else {})

    def log_message(self, format: str, *args: Any) -> None:
        """Polls would fill the log."""


def parse(content: bytes, fields: dict[str, type]) -> Json:
    body: Json = {"payer_token": "", "device_id": ""} | mapping(json.loads(content))
    for name, kind in fields.items():
        require(type(body.get(name)) is kind, f"{name}: expected {kind.__name__}")
        require(kind is not int or 0 < body[name] < 2**64, f"{name} is out of range")
    tags = mapping(body.get("tags"))
    require(all(isinstance(it, str) for it in tags.values()), "tags: expected strings")
    return body


def digest(header: str) -> bytes:
    """Tokens are looked up by this, so that the time taken reveals nothing about them."""
    return hashlib.sha256(header.encode()).digest()
