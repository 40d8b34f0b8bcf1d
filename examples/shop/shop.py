"""A web shop that uses payment links. docs/integrate/tutorial.md explains and starts it."""

import json
import os
import secrets
import sqlite3
import time
from contextlib import closing
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from flask import Flask, abort, redirect, render_template_string, request
from flask.typing import ResponseReturnValue
from standardwebhooks import Webhook, WebhookVerificationError

try:
    API = f"{os.environ['PAYSWITCH_URL']}/v1"
    MERCHANT = os.environ["PAYSWITCH_MERCHANT"]
    TOKEN = os.environ["PAYSWITCH_TOKEN"]
    WEBHOOK = Webhook(os.environ["PAYSWITCH_WEBHOOK_SECRET"])
except KeyError as missing:
    raise SystemExit(f"{missing} is not set: paste the sandbox's `export` lines first") from None

DATABASE = os.environ.get("SHOP_DATABASE", "shop.db")
PORT = int(os.environ.get("SHOP_PORT", "8000"))
SHOP_URL = f"http://127.0.0.1:{PORT}"
PRICE, CURRENCY = 1250, "CNY"
PAYABLE_SECONDS = 600
ATTEMPTS = 3
RETRY_AFTER_MAX_SECONDS = 5

PAGE = """<!doctype html>
<html lang="en">
<title>Tea shop</title>
<h1>Jasmine tea, 12.50 CNY</h1>
{% if order %}
  <p>Order {{ order.id }}: <strong>{{ order.status }}</strong></p>
  {% if not order.payment %}<p><a href="/orders/{{ order.id }}/pay">Pay</a></p>{% endif %}
  {% for refund in refunds %}
    <p>Refund of {{ refund.amount }} fen: <strong>{{ refund.status }}</strong></p>
    {% if refund.status == "refund.pending" %}<meta http-equiv="refresh" content="2">{% endif %}
  {% endfor %}
  {% if order.status == "payment.paid" and not refunds %}
    <form method="post" action="/orders/{{ order.id }}/refund"><button>Refund</button></form>
  {% elif order.status == "payment.pending" %}
    <meta http-equiv="refresh" content="2">
  {% endif %}
{% endif %}
<form method="post" action="/orders"><button>Buy</button></form>
<p><a href="/portal">Merchant portal</a></p>
"""

app = Flask(__name__)


def sql(statement: str, *values: object) -> list[sqlite3.Row]:
    """Runs one statement and commits it."""
    with closing(sqlite3.connect(DATABASE)) as database, database:
        database.row_factory = sqlite3.Row
        return database.execute(statement, values).fetchall()


def find_order(order_id: str) -> sqlite3.Row:
    orders = sql("SELECT * FROM orders WHERE id = ?", order_id)
    return orders[0] if orders else abort(404)


def send(method: str, path: str, body: dict[str, Any]) -> Any:
    """Sends a request to payswitch. One that moves money has an ID, which makes retries safe."""
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    call = Request(f"{API}/{path}", json.dumps(body).encode(), headers, method=method)
    pause = 0
    for attempt in range(ATTEMPTS):
        time.sleep(pause)
        try:
            with urlopen(call, timeout=15) as response:
                return json.load(response)
        except HTTPError as error:
            if error.headers.get_content_type() != "application/problem+json":
                pause = 1  # A proxy's error says nothing about the outcome.
                continue
            problem = json.load(error)
            pause = int(error.headers.get("Retry-After", 1))
            # Waiting for a limit would hold a thread that other payers need.
            limited = attempt == 0 and problem["code"] in ("RATE_LIMITED", "CHANNEL_UNAVAILABLE")
            if limited or problem["again"] != "same" or pause > RETRY_AFTER_MAX_SECONDS:
                abort(502, f"payswitch returned {problem['code']}: {problem['title']}")
        except (OSError, HTTPException):
            pause = 1
    abort(504, "The outcome is not known yet. Reload this page to retry.")


@app.get("/")
def home() -> ResponseReturnValue:
    return render_template_string(PAGE)


@app.post("/orders")
def create_order() -> ResponseReturnValue:
    order_id = secrets.token_hex(15)
    time_expire = int(time.time() + PAYABLE_SECONDS) * 1000
    insert = "INSERT INTO orders (id, amount, currency, time_expire) VALUES (?, ?, ?, ?)"
    sql(insert, order_id, PRICE, CURRENCY, time_expire)
    return redirect(f"/orders/{order_id}/pay", 303)


@app.get("/orders/<order_id>/pay")
def pay_order(order_id: str) -> ResponseReturnValue:
    order = find_order(order_id)
    body = {
        "amount": order["amount"],
        "currency": order["currency"],
        "subject": "Jasmine tea",
        "time_expire": order["time_expire"],
        "return_url": f"{SHOP_URL}/orders/{order_id}",
    }
    return redirect(send("PUT", f"links/{MERCHANT}/{order_id}", body)["url"], 303)


@app.get("/orders/<order_id>")
def show_order(order_id: str) -> ResponseReturnValue:
    refunds = sql("SELECT * FROM refunds WHERE order_id = ?", order_id)
    return render_template_string(PAGE, order=find_order(order_id), refunds=refunds)


@app.post("/webhook")
def receive_event() -> ResponseReturnValue:
    try:
        event = WEBHOOK.verify(request.get_data(), dict(request.headers))
    except WebhookVerificationError:
        abort(401)
    kind, data = event["type"], event["data"]
    orders = sql("SELECT * FROM orders WHERE id = ?", data.get("link_id"))
    if data["mch_id"] != MERCHANT or not orders:
        return "", 204  # Not this shop's order. An error would only cause redelivery.
    order = orders[0]
    if kind == "payment.paid":
        matches = (data["amount"], data["currency"]) == (order["amount"], order["currency"])
        update = "UPDATE orders SET status = ?, payment = ? WHERE id = ? AND payment IS NULL"
        sql(update, kind if matches else "payment.mismatch", data["out_trade_no"], order["id"])
    elif kind in ("refund.success", "refund.failed"):
        insert = "INSERT OR REPLACE INTO refunds VALUES (?, ?, ?, ?)"
        sql(insert, order["id"], data["out_refund_no"], data["amount"], kind)
    return "", 204


@app.post("/orders/<order_id>/refund")
def refund_order(order_id: str) -> ResponseReturnValue:
    order = find_order(order_id)
    if order["status"] != "payment.paid":
        abort(409)
    body = {"amount": order["amount"], "currency": order["currency"], "reason": "Returned"}
    send("PUT", f"payments/{MERCHANT}/{order['payment']}/refunds/refund-1", body)
    # The refund's event may already have arrived.
    insert = "INSERT OR IGNORE INTO refunds VALUES (?, 'refund-1', ?, 'refund.pending')"
    sql(insert, order_id, order["amount"])
    return redirect(f"/orders/{order_id}", 303)


@app.get("/portal")
def open_portal() -> ResponseReturnValue:
    body = {
        "user": "owner",  # A real shop takes the user and the rights from its login.
        "refund_limits": {CURRENCY: PRICE},
        "codes": True,
        "return_url": f"{SHOP_URL}/portal",
    }
    return redirect(send("POST", f"portal-sessions/{MERCHANT}", body)["url"], 303)


if __name__ == "__main__":
    sql("""CREATE TABLE IF NOT EXISTS orders (
        id TEXT PRIMARY KEY,
        amount INTEGER NOT NULL,
        currency TEXT NOT NULL,
        time_expire INTEGER NOT NULL,
        payment TEXT,
        status TEXT NOT NULL DEFAULT 'payment.pending')""")
    sql("""CREATE TABLE IF NOT EXISTS refunds (
        order_id TEXT NOT NULL,
        id TEXT NOT NULL,
        amount INTEGER NOT NULL,
        status TEXT NOT NULL,
        PRIMARY KEY (order_id, id))""")
    app.run("127.0.0.1", PORT)
