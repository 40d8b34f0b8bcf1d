"""A payment service for payswitch's `kind = "http"`, with play money.

See docs/providers/own-service.md.
Usage: python3 service.py PORT TOKEN_FILE DATABASE
The payer "poor" is declined, and the payer "slow" must confirm. A POST to the address in an offer
stands for the payer who pays. Each call is one transaction, committed before its answer leaves.
"""

import contextlib
import hmac
import json
import re
import secrets
import sqlite3
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

Json = dict[str, Any]
PORT, TOKEN_FILE, DATABASE = sys.argv[1:]
BEARER = "Bearer " + Path(TOKEN_FILE).read_text().strip()
PATH = re.compile(r"(?a)/charges/(\w{1,32})(?:/(reverse|capture|refunds|pay)(?:/(\w{1,32}))?)?")
UNPAID = ("PENDING", "AUTHORISED")
LOCK, BOOK = threading.Lock(), sqlite3.connect(DATABASE, check_same_thread=False)
BOOK.execute("CREATE TABLE IF NOT EXISTS book (number TEXT PRIMARY KEY, entry TEXT)")


def load(number: str) -> Json | None:
    row = BOOK.execute("SELECT entry FROM book WHERE number = ?", (number,)).fetchone()
    entry: Json | None = json.loads(row[0]) if row else None
    if entry and entry["status"] in UNPAID and time.time() * 1000 >= entry["time_expire"]:
        return save(number, entry | {"status": "REVERSED"})
    return entry


def save(number: str, entry: Json) -> Json:
    BOOK.execute("REPLACE INTO book VALUES (?, ?)", (number, json.dumps(entry)))
    return entry


def charge(no: str, asked: Json) -> Json:
    if known := load(no):  # A repeat, or a charge that its reversal has overtaken.
        return known
    now = time.time() * 1000
    if now > asked["sent_at"] + 60_000 or now >= asked["time_expire"]:
        return save(no, {"status": "REVERSED"})
    if asked.get("payer_token") == "poor":
        return save(no, {"status": "DECLINED", "reason": "INSUFFICIENT_FUNDS"})
    entry = {key: asked[key] for key in ("product", "amount", "currency", "time_expire")}
    entry |= {"channel_ref": secrets.token_hex(8), "notice": asked.get("notice"), "refunded": 0}
    if asked["product"] == "authorise":
        return save(no, entry | {"status": "AUTHORISED"})
    if asked["product"] == "order" or asked.get("payer_token") == "slow":
        link = f"http://127.0.0.1:{PORT}/charges/{no}/pay/{secrets.token_hex(16)}"
        return save(no, entry | {"status": "PENDING", "offer": {"kind": 1, "data": link}})
    return save(no, entry | {"status": "SUCCESS"})


def reverse(no: str) -> Json:
    entry = load(no) or {"status": "REVERSED"}  # Saved, so that a late charge finds it.
    paid = entry["status"] == "SUCCESS"
    if paid and entry["product"] == "authorise":  # A capture is never undone.
        return entry
    if entry["status"] == "DECLINED" or paid and (entry["product"] == "order" or entry["refunded"]):
        return entry
    return save(no, entry | {"status": "REVERSED"})


def capture(no: str, asked: Json) -> Json:
    if known := load(f"{no} capture"):
        return known
    held, money = load(no) or {}, {key: asked[key] for key in ("amount", "currency")}
    most = held["amount"] if held.get("status") == "AUTHORISED" else 0
    if not 0 < money["amount"] <= most or money["currency"] != held["currency"]:
        return save(f"{no} capture", {"status": "DECLINED"})
    return save(f"{no} capture", save(no, held | money | {"status": "SUCCESS"}))


def refund(no: str, refund_no: str, asked: Json) -> Json:
    if known := load(f"{no}/{refund_no}"):
        return known
    paid, money = load(no) or {}, {key: asked[key] for key in ("amount", "currency")}
    left = paid["amount"] - paid["refunded"] if paid.get("status") == "SUCCESS" else 0
    if not 0 < money["amount"] <= left or money["currency"] != paid["currency"]:
        return save(f"{no}/{refund_no}", {"status": "DECLINED"})
    save(no, paid | {"refunded": paid["refunded"] + money["amount"]})
    done = {"status": "SUCCESS", "channel_ref": secrets.token_hex(8)}
    return save(f"{no}/{refund_no}", money | done)


def pay(no: str, secret: str) -> Json:
    entry = load(no) or {}
    if entry.get("status") != "PENDING" or not same(entry["offer"]["data"][-32:], secret):
        return {"status": "DECLINED"}
    return save(no, entry | {"status": "SUCCESS"})


def same(known: str, shown: str) -> bool:
    return hmac.compare_digest(known.encode(), shown.encode())


def notify(url: str, answer: bytes) -> None:
    request = urllib.request.Request(url, answer, {"Content-Type": "application/json"})
    request.add_unredirected_header("Authorization", BEARER)
    for pause in (1, 5, 30, 0):  # A lost notice costs only time: the switch also queries.
        with contextlib.suppress(OSError), urllib.request.urlopen(request, timeout=5):
            return
        time.sleep(pause)


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm, timeout = "HTTP/1.1", True, 60

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # A site resets its idle connections.
            super().handle()

    def serve(self) -> None:
        if not (path := PATH.fullmatch(self.path)):
            return self.send_error(404)
        no, action, last = path.groups("")
        if action != "pay" and not same(BEARER, self.headers.get("Authorization", "")):
            return self.send_error(401)
        try:
            if not 0 <= (length := int(self.headers.get("Content-Length", 0))) <= 65_536:
                return self.send_error(413)
            asked = json.loads(self.rfile.read(length) or "{}")
            with LOCK, BOOK:
                entry = self.call(no, action, last, asked)
        except (KeyError, TypeError, ValueError):
            return self.send_error(400)
        told = ("status", "amount", "currency", "channel_ref", "reason")
        answer = {"charge_no": no} | {key: entry[key] for key in told if key in entry}
        answer |= {"offer": entry["offer"]} if entry["status"] == "PENDING" else {}
        body = json.dumps(answer | ({"refund_no": last} if action == "refunds" else {})).encode()
        if action == "pay" and entry.get("notice"):
            threading.Thread(target=notify, args=(entry["notice"], body), daemon=True).start()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def call(self, no: str, action: str, last: str, asked: Json) -> Json:
        match self.command, action, bool(last):
            case "PUT", "", False:
                return charge(no, asked)
            case ("GET", "", False) | ("GET", "refunds", True):
                return load(f"{no}/{last}" if last else no) or {"status": "NOT_FOUND"}
            case "POST", "reverse", False:
                return reverse(no)
            case "PUT", "capture", False:
                return capture(no, asked)
            case "GET", "capture", False:
                return load(f"{no} capture") or {"status": "NOT_FOUND"}
            case "PUT", "refunds", True:
                return refund(no, last, asked)
            case "POST", "pay", True:
                return pay(no, last)
        raise ValueError("no such call")
    do_GET = do_PUT = do_POST = serve


ThreadingHTTPServer.request_queue_size = 1024  # A site opens many connections at once.
with ThreadingHTTPServer(("127.0.0.1", int(PORT)), Handler) as server:
    print(f"listening on http://127.0.0.1:{PORT}", flush=True)
    server.serve_forever()
