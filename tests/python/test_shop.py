"""Sends the tutorial's shop the events that the sandbox does not: wrong, repeated and reordered."""

import io
import itertools
import json
import os
import runpy
import tempfile
import unittest
from datetime import UTC, datetime
from email import message_from_string
from pathlib import Path
from unittest.mock import patch
from urllib.error import HTTPError

from standardwebhooks import Webhook

SECRET = "whsec_" + "A" * 32
SHOP = Path(__file__).parents[2] / "examples/shop/shop.py"


class Events(unittest.TestCase):
    def setUp(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        settings = {
            "PAYSWITCH_URL": "unused:",
            "PAYSWITCH_MERCHANT": "tea",
            "PAYSWITCH_TOKEN": "unused",
            "PAYSWITCH_WEBHOOK_SECRET": SECRET,
            "SHOP_DATABASE": f"{folder}/shop.db",
        }
        self.urlopen = self.enterContext(patch("urllib.request.urlopen"))
        with patch.dict(os.environ, settings), patch("flask.Flask.run"):
            self.shop = runpy.run_path(str(SHOP), run_name="__main__")["app"].test_client()

    def page_after(self, *events: dict[str, object]) -> str:
        """Creates an order, and sends events that differ from its `payment.paid` in these fields."""
        order = self.shop.post("/orders").location.split("/")[2]
        paid = {"type": "payment.paid", "sequence": 1, "amount": 1250, "currency": "CNY"}
        paid |= {"mch_id": "tea", "link_id": order, "out_trade_no": f"{order}*1"}
        for event in events:
            data, now = paid | event, datetime.now(UTC)
            body = json.dumps({"type": data.pop("type"), "data": data})
            event_id = f"{order}-{data['sequence']}"
            headers = {
                "webhook-id": event_id,
                "webhook-timestamp": str(int(now.timestamp())),
                "webhook-signature": Webhook(SECRET).sign(event_id, now, body),
            }
            response = self.shop.post("/webhook", data=body, headers=headers)
            self.assertEqual(response.status_code, 204)
        return str(self.shop.get(f"/orders/{order}").text)

    def test_only_the_price_pays_an_order(self) -> None:
        self.assertIn("payment.mismatch", self.page_after({"amount": 1}))
        self.assertIn("payment.mismatch", self.page_after({"currency": "JPY"}))
        self.assertIn("payment.paid", self.page_after({"payer_amount": 1000}))

    def test_a_limit_is_not_retried(self) -> None:
        body = io.BytesIO(b'{"code":"RATE_LIMITED","title":"","again":"same"}')
        headers = message_from_string("Content-Type: application/problem+json")
        self.urlopen.side_effect = [HTTPError("", 429, "", headers, body)]
        self.assertIn("RATE_LIMITED", self.shop.post("/orders", follow_redirects=True).text)

    def test_other_payments_are_ignored(self) -> None:
        self.assertIn("payment.pending", self.page_after({"mch_id": "other"}, {"link_id": None}))

    def test_events_count_once_in_any_order(self) -> None:
        events: list[dict[str, object]] = [
            {},
            {"type": "refund.success", "sequence": 2, "out_refund_no": "a", "amount": 50},
            {"type": "refund.failed", "sequence": 3, "out_refund_no": "b", "amount": 70},
        ]
        for arrivals in itertools.permutations(events):
            page = self.page_after(*arrivals, *arrivals)
            for status in ("payment.paid", "refund.success", "refund.failed"):
                self.assertEqual(page.count(status), 1, page)


if __name__ == "__main__":
    unittest.main()
