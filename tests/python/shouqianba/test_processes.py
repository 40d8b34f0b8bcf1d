"""The packaged bridge as a process: kill -9, a restore, `loadgen examine` and a real site."""

import itertools
import json
import os
import re
import shutil
import sqlite3
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from unittest.mock import patch

from fixtures import (
    ALIPAY,
    BARCODE,
    BASE,
    CONFIG,
    PROVIDER,
    REUSABLE,
    ROOT,
    TOKEN,
    Case,
    barcode,
    charge,
    config,
    money,
    server,
    simulator,
    upay,
)

PROGRAMS = os.environ.get("PAYSWITCH_TEST_PROGRAMS", ROOT / "target/debug")
ENV = os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}", "no_proxy": "127.0.0.1"}
PATIENCE_S = 120


def until(condition):
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)
    return result


def http(verb, path, body=None, port=BARCODE, token=TOKEN, connect=HTTPConnection):
    with (
        suppress(OSError, HTTPException),
        closing(connect("127.0.0.1", port, timeout=PATIENCE_S)) as it,
    ):
        content = None if body is None else json.dumps(body).encode()
        it.request(verb, path, content, {"Authorization": f"Bearer {token}"})
        response = it.getresponse()
        is_json = "json" in response.getheader("Content-Type")
        return json.load(response) if is_json else {"status": response.status}
    return {"status": "no response"}


def status(verb, path, body=None, **options):
    return http(verb, f"/charges/{path}", body, **options)["status"]


class Processes(Case):
    def shell(self, script, code=0):
        script = f"set -e\ntrap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n{script}"
        command = ["timeout", "240", "bash", "-c", script]
        done = subprocess.run(
            command, cwd=self.folder, env=ENV, text=True, capture_output=True, check=False
        )
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def manual(self):
        page = (ROOT / "docs/providers/shouqianba.md").read_text()
        page = re.sub(r"\b74(\d\d)\b", lambda it: str(BASE + int(it[1])), page)
        page = page.replace("init --dir", f"init --port-base {BASE} --dir")
        return re.findall(r"(?s)```sh\n(.*?)```", page.replace("/tmp/ps", f"{self.folder}/ps"))


class Manual(Processes):
    def test_its_commands_pay(self):
        # A late response closes a QR order, and a slow machine must not cause that.
        script = "".join(self.manual()).replace(
            "payer_plan", "reply_timeout_ms = 20000\npayer_plan"
        )
        # On a slow machine, the first response can precede the result.
        query = re.search(r"curl -X PUT (.*)\\", script)[1]
        script += f"until curl -s {query} | grep 'state.:.PAID'; do sleep 1; done\n"
        script += "payswitch try sqb-alipay --account tea"
        self.assertIn('"state":"PAID"', self.shell(f"cd '{ROOT}'\n{script}"))


class Bridge(Processes):
    def setUp(self):
        super().setUp()
        self.day, self.after = 0, {}
        self.enterContext(patch.object(simulator, "day", lambda _: self.day))
        self.network = self.enterContext(simulator.Server(PROVIDER, set()))
        self.provider, self.orders = self.network.provider, self.network.provider.orders
        self.network.deliver = self.deliver
        threading.Thread(target=self.network.serve_forever, args=[0.05]).start()
        self.addCleanup(self.network.shutdown)
        self.shell(f"cd '{ROOT}'; source packaging/stage.sh; stage_bridge {self.folder}/bridge")
        self.log = self.folder / "bridge.log"
        self.start()

    def tearDown(self):
        log = self.log.read_text()
        keys = [it.key for it in self.provider.terminals.values()]
        for text in ["Traceback", TOKEN, REUSABLE[:-4], simulator.VENDOR_KEY, *keys]:
            self.assertNotIn(text, log)

    def deliver(self, path, *rest):
        """Runs what `after` has for this call, between its execution and its response."""
        response = simulator.Server.deliver(self.network, path, *rest)
        self.after.pop(path.rpartition("/")[2], lambda: None)()
        return response

    def spawn(self, log, *command):
        with log.open("a") as output:
            process = subprocess.Popen(command, env=ENV, stdout=output, stderr=output)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def start(self, **options):
        self.bridge = self.spawn(self.log, self.folder / "bridge", self.config)
        until(lambda: status("GET", server.PROBE, **options) == "NOT_FOUND")

    def kill(self):
        self.bridge.kill()
        self.bridge.wait()

    def test_examine_passes_under_both_readings_of_each_unknown(self):
        products = [
            (f"{BARCODE} --payer-token {REUSABLE}", 11),
            (f"""{ALIPAY} --product order --irreversible --payer 'curl -s -X POST "$1"'""", 9),
        ]
        self.network.delay_s = 0.005
        for readings, (options, passed) in itertools.product(((), simulator.READINGS), products):
            self.provider.readings = set(readings)
            self.day += 1
            until(lambda: status("GET", server.PROBE) == "NOT_FOUND")
            examine = f"loadgen examine --token tea.token --patience {PATIENCE_S}"
            output = self.shell(f"{examine} http://127.0.0.1:{options}")
            self.assertEqual(output.count("\npassed"), passed, output)
        self.assertLessEqual(
            {it.state for it in self.orders.values()},
            {"REFUNDED", "CANCELED", "CREATED", "PAY_CANCELED"},
        )

    def test_kill_9_loses_neither_a_key_nor_a_result(self):
        self.assertEqual(status("PUT", "B", charge()), "SUCCESS")
        for name, call, result in [
            ("checkin", ("GET", "B"), "SUCCESS"),
            ("pay", ("PUT", "A", charge()), "SUCCESS"),
            ("refund", ("PUT", "A/refunds/R", money(30)), "SUCCESS"),
            ("cancel", ("POST", "B/reverse"), "REVERSED"),
        ]:
            self.day, self.after[name] = 1, self.kill
            self.assertEqual(status(*call), "no response")
            self.bridge.wait()
            self.start()
            self.assertEqual(status("GET", call[1].removesuffix("/reverse")), result)
            self.assertEqual(status(*call), result)
        self.assertEqual((self.orders["A"].refunded, self.orders["B"].state), (30, "CANCELED"))
        self.assertEqual(self.log.read_text().count("checked in"), 1)

    def test_kill_9_during_activation_needs_no_operator(self):
        self.kill()
        self.config.write_text(CONFIG.replace('"tea"', '"cake"'))
        self.provider.code_uses, self.after["activate"] = 3, self.kill
        self.bridge = self.spawn(self.log, self.folder / "bridge", self.config)
        until(lambda: status("GET", server.PROBE) and self.bridge.poll())
        self.start()
        self.assertEqual(status("PUT", "A", charge()), "SUCCESS")

    def test_a_stop_waits_for_a_new_key(self):
        def stop():
            self.bridge.terminate()
            until(lambda: "stopping" in self.log.read_text())

        self.day, self.after["checkin"] = 1, stop
        status("GET", "A")
        self.assertEqual(self.bridge.wait(), 0)
        self.assertIn("checked in", self.log.read_text())

    def test_yesterdays_database_neither_charges_nor_refunds_twice(self):
        database, backup = self.folder / "shouqianba.db", self.folder / "backup"
        with closing(sqlite3.connect(database)) as old, closing(sqlite3.connect(backup)) as new:
            old.backup(new)
        self.day = 1
        for _ in range(2):
            self.assertEqual(status("PUT", "A", charge(**barcode("0001"))), "SUCCESS")
            self.assertEqual(status("GET", "A/refunds/R"), "NOT_FOUND")
            self.assertEqual(status("PUT", "A/refunds/R", money(30)), "SUCCESS")
            self.assertEqual([it.refunded for it in self.orders.values()], [30])
            if backup.exists():
                self.kill()
                self.shell("rm shouqianba.db shouqianba.db-wal shouqianba.db-shm")
                backup.rename(database)
                self.start()

    def test_concurrent_charges_share_one_check_in(self):
        self.day, self.network.delay_s = 1, 0.05
        with ThreadPoolExecutor(16) as pool:
            results = set(pool.map(lambda no: status("PUT", no, charge()), range(16)))
        self.assertEqual((results, self.log.read_text().count("checked in")), ({"SUCCESS"}, 1))

    def test_bad_requests_and_a_second_bridge_are_rejected(self):
        for body in [[], {}, charge(amount=0), charge(amount="1"), charge(tags={"subject": 1})]:
            self.assertEqual(status("PUT", "A", body), 400)
        self.assertEqual(status("GET", "A/capture"), 404)
        self.assertEqual(status("GET", "A/reverse"), 405)
        self.assertEqual(self.orders, {})
        self.assertIn("another bridge", self.shell("./bridge shouqianba.toml", code=3))
        self.write("other.toml", CONFIG.replace("shouqianba.db", "other.db"))
        self.assertIn("listen.barcode", self.shell("./bridge other.toml", code=3))
        self.network.quota = 1
        until(lambda: status("GET", "A") == 429)

    def test_tls_and_an_account_that_cannot_activate(self):
        self.kill()
        self.shell(
            "openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=bridge -addext subjectAltName=IP:127.0.0.1"
        )
        context = ssl.create_default_context(cafile=self.folder / "cert")
        tls = {
            "connect": lambda *to, timeout: HTTPSConnection(*to, timeout=timeout, context=context)
        }
        self.write("cake.token", TOKEN * 2)
        cake = CONFIG[CONFIG.index("[[") :].replace("tea", "cake")
        self.config.write_text(f'cert = "cert"\nkey = "key"\n{CONFIG}{cake}')
        self.start(**tls)
        self.assertEqual(status("PUT", "A", charge(), token=TOKEN * 2, **tls), 403)
        self.assertEqual(status("PUT", "A", charge(), **tls), "SUCCESS")
        # The same listener stands in for Shouqianba's, whose certificate must be trusted.
        call = upay.post, config.provider_url(f"https://127.0.0.1:{BARCODE}"), "/", "1", "key", {}
        self.assertRaisesRegex(upay.NotSent, "CERTIFICATE_VERIFY_FAILED", *call)
        with patch.object(upay, "TLS", context):
            self.assertRaisesRegex(upay.Unknown, "HTTP status 401", *call)

    def start_site(self):
        first, channels, *_ = self.manual()
        pace = "reply_timeout_ms = 20000\nfirst_query_after_ms = 200\n"
        pace += "query_plan_ms = [300]\nrefund_plan_ms = [300]"
        channels = channels.replace("idle_probe_ms = 30000", pace).replace("[3000]", "[300]")
        self.shell(f"{first.splitlines()[0]}\numask 077\n{channels}")
        shutil.copy(self.folder / "tea.token", self.folder / "ps")
        self.spawn(
            self.folder / "site.log",
            "payswitch",
            "serve",
            "--config",
            self.folder / "ps/site-1.toml",
        )
        self.shell(
            "until payswitch admin --config ps/site-1.toml account M000001 http tea; do sleep 1; done"
        )

    def expect(self, state, verb, path, body=None):
        """Retries a request of the HTTP API until it has this result."""
        token = (self.folder / "ps/http.token").read_text().strip()

        def attempt():
            response = http(verb, f"/v1/payments/M000001/{path}", body, BASE + 6, token)
            self.assertTrue(response.get("state") == state or not response.get("final"), response)
            return response.get("state") == state and response

        return until(attempt)

    def test_payments_through_a_site(self):
        self.start_site()
        self.day = 1
        common = money(100) | {"scene": "POS", "time_expire": int(time.time() + 1800) * 1000}
        scan, order = common | {"method": "MICROPAY"}, common | {"method": "QR_CODE"}
        poor = self.expect("FAILED", "PUT", "poor", scan | barcode("9001"))
        self.assertEqual(poor["reason"], "INSUFFICIENT_FUNDS")
        self.expect("PROCESSING", "PUT", "password", scan | barcode("9002"))
        until(lambda: len(self.orders) == 2)
        self.expect("CLOSED", "POST", "password/close")
        for no, end in [("qr", "PAID"), ("closed", "CLOSED")]:
            offer = self.expect("WAIT_PAYER", "PUT", no, order)["offer"]
            if end == "CLOSED":
                self.expect("PROCESSING", "POST", f"{no}/close")
            self.shell(f"curl -sf -X POST {offer['data']}")
            self.expect(end, "GET", no)
        self.after["pay"] = self.after["refund"] = lambda: (self.kill(), self.start())
        paid = self.expect("PAID", "PUT", "killed", scan | barcode("0001"))
        self.expect("SUCCESS", "PUT", "killed/refunds/1", money(30))
        _, password, qr, closed, killed = self.orders.values()
        self.assertIn(password.state, ("CANCELED", "PAY_CANCELED"))
        self.assertEqual((qr.state, qr.request["payway"], closed.state), ("PAID", "1", "REFUNDED"))
        self.assertEqual((killed.sn, killed.refunded, self.after), (paid["channel_ref"], 30, {}))
