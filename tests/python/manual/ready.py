"""Uses the fields of the ready file that no example reads."""

import json
import shlex
import sys

from .pages import ROOT
from .sandbox import Sandbox, order, send


def pay_over_quic(sandbox: Sandbox) -> None:
    quic, merchant, site = sandbox.ready["quic"], sandbox.ready["merchant"], sandbox.ready["sites"][-1]
    assert send("GET", f"{site['admin_url']}/ready").status == 200
    host, port = site["address"].split(":")
    options = {name: quic[name] for name in ("ca", "cert", "key")}
    options |= {"host": host, "port": port, "server-name": site["server_name"]}
    options |= {"mch": merchant["id"], "key-id": merchant["key_id"], "secret": merchant["secret"]}
    client = [sys.executable, str(ROOT / "tests/python/test_client.py")]
    sandbox.shell(shlex.join(client + [f"--{name}={value}" for name, value in options.items()]))


def open_an_alipay_order(sandbox: Sandbox) -> None:
    wallet, path = sandbox.ready["wallets"]["alipay"], "payments/M000005/in-app"
    sandbox.call("PUT", path, order(method="WALLET", scene="APP", payer_token="", tags={"wallets": "alipay"}))
    offer = json.loads(sandbox.outcome(path, ("PROCESSING",))["offer"]["data"])["order_string"]
    sandbox.shell(shlex.join(["curl", "-f", "--cacert", wallet["ca"], f"{wallet['url']}/payer/app", "-d", offer]))
    assert sandbox.outcome(path)["state"] == "PAID"
