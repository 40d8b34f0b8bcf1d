"""Pays over HTTP as a merchant's shop does, and receives webhooks.

Written from docs/integrate/ alone, whose Python it runs as written. Every answer must fit
the OpenAPI document. Prints one line per step; exits 0 when every answer is as demanded.
"""

import argparse
import http.client
import http.server
import json
import pathlib
import re
import threading
import time

from openapi import Document
from openapi_spec_validator import validate
from standardwebhooks import Webhook, WebhookVerificationError

TAGS = {"店": "一号店 & Söhne", "markup": "<script>alert(1)</script>\r\nX: y", "share": "50%"}
TAGS["subject"] = "星巴克中杯拿铁咖啡两杯 & 蛋糕一份 = 100%"


def demand(step, holds, told):
    if not holds:
        raise SystemExit(f"{step}: not as demanded: {told}")
    print(f"{step}: ok")


class Shop:
    """Asks as one merchant, and holds every answer to the document."""

    def __init__(self, address, token, mch_id):
        self.address, self.token, self.mch_id = address, token, mch_id
        self.document = Document()

    def send(self, method, path, body=None, headers=None):
        connection = http.client.HTTPConnection(self.address, timeout=60)
        text = None if body is None else json.dumps(body, ensure_ascii=False).encode()
        connection.request(method, path, text, headers or {})
        answer = connection.getresponse()
        return answer.status, answer.headers, answer.read().decode()

    def ask(self, method, path, body=None, headers=None):
        """Status and JSON of an answer, which must be one that the document promises."""
        headers = headers or {"Authorization": f"Bearer {self.token}"}
        path = f"/v1/payments/{self.mch_id}/{path}"
        status, told, text = self.send(method, path, body, headers)
        self.document.answer(text, method, path, status, told["Content-Type"])
        return status, json.loads(text)


def order(amount, **more):
    expire = int(time.time() + 1800) * 1000
    return {
        "amount": amount, "currency": "CNY", "method": "WALLET", "scene": "APP",
        "payer_token": "tok_python", "time_expire": expire,
    } | more


def pay(shop, secret, sign):
    validate(json.loads(shop.send("GET", "/openapi.json")[2]))
    validate(json.loads((pathlib.Path(__file__).parents[2] / "docs/admin-openapi.json").read_text()))
    print("the document is valid OpenAPI: ok")
    first = order(1250, tags=TAGS, client_ip="2001:db8::7", device_id="till 3")
    status, paid = shop.ask("PUT", "py-1", first)
    demand("pay", (status, paid["state"]) == (200, "PAID"), paid)
    status, again = shop.ask("PUT", "py-1", first)
    demand("pay again", again == paid | {"replayed": True}, again)
    status, other = shop.ask("PUT", "py-1", first | {"amount": 1251})
    demand("another amount", (status, other["money"]) == (409, "possibly"), other)
    status, again = shop.ask("PUT", "py-1", first | {"time_expire": first["time_expire"] + 1})
    demand("pay again with another expiry", again == paid | {"replayed": True}, again)
    plain = {name: value for name, value in order(5).items() if name != "time_expire"}
    status, told = shop.ask("PUT", "py-plain", plain)
    demand("pay without an expiry", (status, told["state"]) == (200, "PAID"), told)
    status, refund = shop.ask("PUT", "py-1/refunds/r", {"amount": 250, "currency": "CNY", "reason": "太小"})
    demand("refund", (status, refund["state"]) == (200, "SUCCESS"), refund)
    for step, method, path, body, expected in [
        ("query", "GET", "py-1?refresh=true", None, 200),
        ("query refund", "GET", "py-1/refunds/r", None, 200),
        ("refund too much", "PUT", "py-1/refunds/r-2", {"amount": 1001, "currency": "CNY"}, 422),
        ("refund in dollars", "PUT", "py-1/refunds/r-2", {"amount": 1, "currency": "USD"}, 422),
        ("close what is paid", "POST", "py-1/close", None, 409),
        ("reverse what has refunds", "POST", "py-1/reverse", None, 409),
        ("query nothing", "GET", "py-2", None, 404),
        ("close before pay", "POST", "py-2/close", None, 200),
        ("pay too late", "PUT", "py-3", order(5, time_expire=1700000000000), 422),
        ("share without a channel", "PUT", "py-3", order(5, tags={"profit_sharing": "true"}), 422),
        ("share in WeChat Pay's words", "PUT", "py-3", order(5, tags={"profit_sharing": "Y"}), 400),
        ("pay in words", "PUT", "py-3", order("5"), 400),
    ]:
        status, told = shop.ask(method, path, body)
        demand(step, status == expected, told)
    status, told = shop.ask("GET", "py-1", None, {"Authorization": "Bearer wrong"})
    demand("wrong token", (status, told["code"]) == (401, "UNAUTHORISED"), told)

    # The merchant's own signature, by the function of the page.
    signed = order(700, tags=TAGS, client_ip="00000000000000000000ffffcb007107")
    headers = sign(secret, "pay", shop.mch_id, "py-signed", signed)
    status, told = shop.ask("PUT", "py-signed", signed, headers)
    demand("pay signed", (status, told["state"]) == (200, "PAID"), told)
    status, told = shop.ask("PUT", "py-signed", signed | {"tags": {"share": "51%"}}, headers)
    demand("tags are signed", (status, told["code"]) == (401, "BAD_SIGNATURE"), told)
    refund = {"amount": 5, "currency": "CNY", "reason": "商品质量问题，退款 & über = 100%"}
    headers = sign(secret, "refund", shop.mch_id, "py-signed", refund | {"out_refund_no": "r"})
    status, told = shop.ask("PUT", "py-signed/refunds/r", refund, headers)
    demand("refund signed", (status, told["state"]) == (200, "SUCCESS"), told)
    headers = sign(secret, "query", shop.mch_id, "py-signed", {"refresh": 1})
    status, told = shop.ask("GET", "py-signed?refresh=true", None, headers)
    demand("query signed", (status, told["refunded"]) == (200, 5), told)


class Receiver:
    """A merchant's receiver of webhooks, which may be away, broken or well."""

    def __init__(self, port, secret):
        self.port, self.webhook = port, Webhook(secret)
        self.taken, self.refused, self.server = {}, 0, None

    def open(self, status):
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                message = receiver.webhook.verify(body, dict(self.headers))
                if status < 300:
                    receiver.taken[self.headers["webhook-id"]] = (message, body, dict(self.headers))
                else:
                    receiver.refused += 1
                self.send_response(status)
                self.send_header("Content-Length", "0")
                if status >= 300:
                    # A connection that is kept would outlive this receiver.
                    self.send_header("Connection", "close")
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self.server.daemon_threads = True
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


def wait(what, holds):
    deadline = time.monotonic() + 60
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"not within a minute: {what}")
        time.sleep(0.05)
    print(f"{what}: ok")


def webhooks(shop, receiver):
    numbers = [f"hook-{number}" for number in range(20)]
    for number in numbers:
        status, paid = shop.ask("PUT", number, order(300, notify="yes"))
        demand(f"pay {number}", (status, paid["state"]) == (200, "PAID"), paid)
    status, refund = shop.ask("PUT", "hook-0/refunds/r", {"amount": 100, "currency": "CNY"})
    demand("refund", refund["state"] == "SUCCESS", refund)
    receiver.open(500)
    wait("events come while the receiver is broken", lambda: receiver.refused >= len(numbers))
    receiver.close()
    receiver.open(204)
    wait("every event comes", lambda: len(receiver.taken) == len(numbers) + 1)
    messages = [message for message, _, _ in receiver.taken.values()]
    for message in messages:
        shop.document.fits(message, "Message")
    paid = sorted(m["data"]["out_trade_no"] for m in messages if m["type"] == "payment.paid")
    demand("each payment once", paid == sorted(numbers), paid)
    of_refund = [m["data"] for m in messages if m["type"] == "refund.success"]
    told = [(data["out_refund_no"], data["amount"], data["sequence"]) for data in of_refund]
    demand("the refund", told == [("r", 100, 2)], of_refund)
    _, body, headers = next(iter(receiver.taken.values()))
    try:
        receiver.webhook.verify(body.replace(b"300", b"301").replace(b"100", b"101"), headers)
    except WebhookVerificationError:
        print("another body does not verify: ok")
    else:
        raise SystemExit("a changed body verifies")


def main():
    parser = argparse.ArgumentParser()
    for name in ("address", "token", "mch", "secret", "webhook-port", "webhook-secret"):
        parser.add_argument(f"--{name}", required=True)
    args = parser.parse_args()
    page = (pathlib.Path(__file__).parents[2] / "docs/integrate/authentication.md").read_text()
    documented = {}
    exec(re.search(r"```python\n(.*?)```", page, re.DOTALL).group(1), documented)  # noqa: S102 - the page's own example
    shop = Shop(args.address, args.token, args.mch)
    pay(shop, bytes.fromhex(args.secret), documented["sign"])
    webhooks(shop, Receiver(int(args.webhook_port), args.webhook_secret))


if __name__ == "__main__":
    main()
