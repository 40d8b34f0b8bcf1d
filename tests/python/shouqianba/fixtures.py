"""What the bridge's tests share. Importing this puts the bridge and its simulator on the path."""

import importlib
import sys
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCE = ROOT / "examples/shouqianba"
sys.path.insert(0, str(SOURCE))
simulator = importlib.import_module("simulator")
config, refunds, server, store, terminal, upay = (
    importlib.import_module(f"bridge.{name}")
    for name in ("config", "refunds", "server", "store", "terminal", "upay")
)

# The ports of docs/providers/shouqianba.md, moved to a block of these tests.
BASE = 5500
PROVIDER, BARCODE, ALIPAY = BASE + 94, BASE + 95, BASE + 96
TOKEN, REUSABLE = "token-of-the-tea-shop", "281234567890129999"
CONFIG = f"""url = "http://127.0.0.1:{PROVIDER}"
database = "shouqianba.db"
app_id = "1"
vendor_sn = "91800000"
vendor_key = "vendor.key"
transit_s = 1
listen = {{ barcode = "127.0.0.1:{BARCODE}", alipay = "127.0.0.1:{ALIPAY}" }}
[[accounts]]
id = "tea"
token = "tea.token"
activation_code = "11111111"
"""
ORDER = {"product": "order", "method": "QR_CODE", "payer_token": ""}


def barcode(ending):
    return {"payer_token": REUSABLE[:-4] + ending}


def charge(**changes):
    now = int(time.time() * 1000)
    body = money(100) | {"product": "charge", "method": "MICROPAY", "payer_token": REUSABLE}
    body |= {"sent_at": now, "time_expire": now + 300_000, "out_trade_no": "1", "device_id": ""}
    return body | {"tags": {"subject": "茶" * 40}} | changes


def money(amount):
    return {"amount": amount, "currency": "CNY"}


class Case(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("tea.token", TOKEN)
        self.write("vendor.key", simulator.VENDOR_KEY)
        self.config = self.write("shouqianba.toml", CONFIG)

    def write(self, name, text):
        path = self.folder / name
        path.touch(0o600)
        path.write_text(text)
        return path
