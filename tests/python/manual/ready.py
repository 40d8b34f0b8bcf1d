"""Uses the fields of the ready file that no example reads."""

import json
import shlex
import sys

from payswitch_client import shard

from .pages import ROOT
from .sandbox import Sandbox, order, send, wait_until


def pay_over_quic(sandbox: Sandbox) -> None:
    quic, merchant, sites = (sandbox.ready[name] for name in ("quic", "merchant", "sites"))
    # This client does not follow leaders.
    shards = json.loads(send("GET", f"{sites[0]['admin_url']}/status").body)["shards"]
    leader = shards[shard(merchant["id"], quic["shards"])]["leader"]  # type: ignore[no-untyped-call]
    site = next(site for site in sites if site["id"] == leader)
    host, port = site["address"].split(":")
    options = {name: quic[name] for name in ("ca", "cert", "key")}
    options |= {"host": host, "port": port, "server-name": site["server_name"]}
    options |= {"mch": merchant["id"], "key-id": merchant["key_id"], "secret": merchant["secret"]}
    client = [sys.executable, str(ROOT / "tests/python/test_client.py")]
    sandbox.shell(shlex.join(client + [f"--{name}={value}" for name, value in options.items()]))


def open_an_alipay_order(sandbox: Sandbox) -> None:
    wallet, path = sandbox.ready["wallets"]["alipay"], "payments/M000005/in-app"
    terms = {"scene": "INDUSTRY|MOBILE", "period": "1M", "first_date": "2099-01-01", "max_amount": "3000"}
    tags = {f"to.alipay.sign_{name}": value for name, value in terms.items()}
    sandbox.call("PUT", path, order(method="WALLET", scene="APP", payer_token="", tags=tags))
    offer = json.loads(sandbox.outcome(path, ("PROCESSING",))["offer"]["data"])["order_string"]
    sandbox.shell(shlex.join(["curl", "-f", "--cacert", wallet["ca"], f"{wallet['url']}/payer/app", "-d", offer]))
    assert sandbox.outcome(path)["state"] == "PAID"
    scene = "?sign_scene=INDUSTRY%7CMOBILE"
    wait_until("the agreement", lambda: sandbox.call("GET", f"{path}/agreement{scene}").get("agreement_no"))
    wait_until("its end", lambda: sandbox.call("POST", f"{path}/agreement/cancel{scene}").get("state") == "ENDED")


def sign_at_wechat_pay(sandbox: Sandbox) -> None:
    path, tags = "payments/M000005/member", {"to.wechatpay.sign_plan": "1001", "to.wechatpay.sign_account": "Anna"}
    sandbox.call("PUT", path, order(method="WALLET", scene="WEB", payer_token="oAnna", tags=tags))
    assert sandbox.outcome(path)["state"] == "PAID"
    query = f"{path}/agreement?sign_scene=1001"
    wait_until("the contract", lambda: sandbox.call("GET", query).get("state") == "ACTIVE")
    contract = sandbox.call("GET", query)["agreement_no"]
    charge = order(method="WALLET", scene="RECURRING", payer_token=contract, tags={"wallets": "wechatpay"})
    sandbox.call("PUT", f"{path}-2", charge)
    assert sandbox.outcome(f"{path}-2")["state"] == "PAID"


def sign_two_members_on_the_phone(sandbox: Sandbox) -> None:
    for member in ("phone1", "phone2"):
        tags = {"to.wechatpay.sign_plan": "1001", "to.wechatpay.sign_account": member}
        signing = sandbox.call("PUT", f"agreements/M000005/{member}", {"offer": "miniprogram", "tags": tags})
        for signs in (False, True):
            tap = json.dumps({"offer": signing["offer"]["data"], "referer": "", "signs": signs})
            response = send("POST", f"{sandbox.ready['phone']['wechat']}/phone/tap", tap)
            assert response.status == 200, response
