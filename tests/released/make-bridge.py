"""Writes a database of the Shouqianba bridge, and its provider's state, to a new directory."""

import json
import sys
from pathlib import Path

from fixtures import ORDER, barcode, charge, money
from test_rules import Simulated


def trade(shop: Simulated) -> None:
    for no in ("paid", "reversed", "cancelling"):
        shop.check("SUCCESS", "PUT", no, charge())
    shop.check("SUCCESS", "PUT", "paid/done", money(30))
    shop.check("UNAVAILABLE", "PUT", "paid/unconfirmed", money(20), refund="lost")
    shop.check("REVERSED", "POST", "reversed")
    shop.check("UNAVAILABLE", "POST", "cancelling", cancel="late")
    shop.check("DECLINED", "PUT", "declined", charge(**barcode("9001")))
    shop.check("UNAVAILABLE", "PUT", "in-transit", charge(), pay="late")
    shop.payway = "1"
    shop.check("PENDING", "PUT", "offered", charge(**ORDER))


def main(out: Path) -> None:
    out.mkdir()
    shop = Simulated()
    shop.setUp()
    trade(shop)
    shop.store.db.close()
    (out / "db").write_bytes((shop.folder / "db").read_bytes())
    state = {"now": shop.now, "terminals": shop.provider.terminals, "orders": shop.orders}
    (out / "provider.json").write_text(json.dumps(state, default=vars))
    shop.doCleanups()


main(Path(sys.argv[1]))
