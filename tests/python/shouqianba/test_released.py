"""Today's bridge on the database of 0.5.0, which `tests/released/make-bridge.py` describes."""

import json
import os
import tarfile

from fixtures import ORDER, ROOT, charge, money, simulator, store
from test_rules import DAY, Simulated


class Released(Simulated):
    def setUp(self) -> None:
        super().setUp()
        path = self.folder / "released.db"
        with tarfile.open(ROOT / "tests/released/level-10.tar.gz") as archive:
            path.write_bytes(archive.extractfile("bridge/db").read())
            saved = json.load(archive.extractfile("bridge/provider.json"))
        self.now = saved["now"] + 60
        terminals = saved["terminals"].items()
        self.provider.terminals = {sn: simulator.Terminal(**it) for sn, it in terminals}
        self.orders.update({no: simulator.Order(**it) for no, it in saved["orders"].items()})
        self.store = store.Store(path)
        self.addCleanup(os.close, self.store.owner)
        self.addCleanup(self.store.db.close)
        self.restart()
        self.now += 10

    def test_outcomes_and_offers_are_kept(self) -> None:
        self.check("SUCCESS", "GET", "paid")
        self.check("REVERSED", "GET", "reversed")
        self.check("DECLINED", "GET", "declined")
        self.assertEqual(self.last["reason"], "INSUFFICIENT_FUNDS")
        self.payway = "1"
        self.check("PENDING", "PUT", "offered", charge(**ORDER))
        self.assertTrue(self.last["offer"])
        self.provider.confirm("offered")
        self.check("SUCCESS", "GET", "offered")

    def test_calls_in_transit_stay_in_doubt(self) -> None:
        self.now += 600
        self.check("PENDING", "GET", "cancelling")
        self.check("PENDING", "POST", "in-transit")

    def test_retried_refunds_move_no_money(self) -> None:
        for no, amount in [("done", 30), ("unconfirmed", 20), ("new", 1)]:
            self.check("SUCCESS", "PUT", f"paid/{no}", money(amount))
        self.assertEqual(self.orders["paid"].refunded, 51)

    def test_the_terminal_checks_in_without_a_new_activation(self) -> None:
        self.now += DAY
        self.check("SUCCESS", "PUT", "new", charge())
        self.assertEqual(len(self.provider.terminals), 1)
