"""Calls every admin route in a sandbox, and validates requests and responses against the OpenAPI file.

Usage: admin_api.py PATH_OF_LOADGEN
"""

import hashlib
import http.client
import json
import ssl
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import strict
from jsonschema import Draft202012Validator  # type: ignore[import-untyped,unused-ignore]

Json = dict[str, Any]
JSON = "application/json"
SHOP: Json = {"mch": "M000001"}
NEW: Json = {"mch": "tea-shop"}


class Api:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.document = strict.load("admin-openapi.json")
        self.components = self.document["components"]
        self.uncalled = {(method, path) for path, it in self.document["paths"].items() for method in it}
        self.errors: list[str] = []

    def get(self, path: str, query: Json | None = None, who: str = "admin", status: int = 200) -> Any:
        parameters = [it for it in self.document["paths"][path]["get"]["parameters"] if it["in"] == "query"]
        properties = {it["name"]: it["schema"] for it in parameters}
        required = [it["name"] for it in parameters if it.get("required")]
        self.validate(f"query of {path}", query or {}, strict.tighten({"properties": properties, "required": required}))
        target = f"{path.format(mch_id=SHOP['mch'])}?{urlencode(query or {})}"
        return self.check("get", path, status, self.send(1, who, target, None))

    def post(self, path: str, body: Json, who: str = "admin", status: int = 200) -> Any:
        schema = self.document["paths"][path]["post"]["requestBody"]["content"][JSON]["schema"]
        self.validate(f"request of {path}", body, schema)
        return self.check("post", path, status, self.send(1, who, path.format(mch_id=SHOP["mch"]), json.dumps(body)))

    def send(self, site: int, who: str, target: str, body: str | None) -> tuple[int, str, Any]:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname = False
        tls.load_verify_locations(self.folder / "certs/ca.pem")
        tls.load_cert_chain(self.folder / f"certs/{who}.pem", self.folder / f"certs/{who}.key")
        address = tomllib.loads((self.folder / f"site-{site}.toml").read_text())["admin"]["tls_listen"]
        connection = http.client.HTTPSConnection(address, timeout=60, context=tls)
        connection.request("POST" if body else "GET", target, body, {"Origin": "http://localhost"})
        response = connection.getresponse()
        kind, content = response.headers.get_content_type(), response.read()
        connection.close()
        if response.status == 503 and b'"no_leader"' in content:
            time.sleep(0.2)
            return self.send(site, who, target, body)
        if response.status == 421:
            leader = json.loads(content)["error"]["leader"]
            admin = tomllib.loads((self.folder / f"site-{leader}.toml").read_text())["admin"]
            if response.headers["Location"] != f"https://{admin['tls_listen']}{target}":
                self.errors.append(f"{target}: 421 with Location {response.headers['Location']}")
            return self.send(leader, who, target, body)
        return response.status, kind, json.loads(content) if kind == JSON else content

    def check(self, method: str, path: str, expected: int, response: tuple[int, str, Any]) -> Any:
        status, kind, value = response
        self.uncalled.discard((method, path))
        error = self.document["components"]["responses"]["Error"]
        content = self.document["paths"][path][method]["responses"].get(str(status), error)["content"]
        if status != expected or kind not in content:
            self.errors.append(f"{method} {path}: {status} {kind} {value}")
        elif kind == JSON:
            self.validate(f"response of {method} {path}", value, content[kind]["schema"])
        return value

    def validate(self, what: str, value: Any, schema: Json) -> None:
        errors = Draft202012Validator({"allOf": [schema], "components": self.components}).iter_errors(value)
        self.errors += [f"{what}: {error.json_path}: {error.message}" for error in errors]


def merchants(api: Api) -> None:
    api.post("/v1/merchant/create", {"id": NEW["mch"], "name": "茶"})
    api.post("/v1/merchant", {"id": NEW["mch"], "limits": {"utc_offset": "+08:00"}})
    api.post("/v1/merchants", {"merchants": [{"id": "other-shop"}]})
    api.post("/v1/merchant/events", NEW | {"external_refunds": True})
    api.post("/v1/merchant/h5", NEW | {"wallet": "alipay", "enabled": False})
    api.post("/v1/merchant/name", NEW | {"name": "Tea"})
    api.post("/v1/merchants/names", {"ids": [NEW["mch"], "nobody"]})
    api.post("/v1/limit", NEW | {"daily_cap": 5, "currency": "CNY", "for_ms": 60_000})
    token = api.post("/v1/merchant/token/create", NEW | {"label": "till"})
    api.post("/v1/merchant/token/revoke", NEW | {"id": token["token_id"]})
    api.post("/v1/merchant/webhook/set", NEW | {"url": "https://127.0.0.1/unused"})
    api.post("/v1/merchant/webhook/rotate", NEW)
    account = api.get("/v1/merchant", SHOP)["accounts"][0]
    account = NEW | {key: account[key] for key in ("service", "account")}
    api.post("/v1/account", account)
    api.post("/v1/account/propose", account | {"account": ""}, status=409)
    trials = api.post("/v1/account/try", {key: account[key] for key in ("service", "account")})
    assert "is created and unpaid" in str(trials), trials
    api.get("/v1/account/effects", account)
    api.get("/v1/account/holders", {key: account[key] for key in ("service", "account")})
    receiver = SHOP | {"receiver": "MERCHANT_ID:1900000110"}
    api.post("/v1/merchant/receiver/remove", receiver)
    api.post("/v1/merchant/receiver/add", receiver | {"relation": "STORE", "name": "示例门店"})
    agreement = SHOP | {"signing_id": "unsigned", "sign_scene": "1001"}
    api.get("/v1/merchant/agreement", agreement)
    api.post("/v1/merchant/agreement/cancel", agreement)
    link = {"amount": 100, "currency": "CNY", "subject": "Tea", "valid_ms": 600_000}
    created = api.post("/v1/merchant/link/create", SHOP | link)
    api.post("/v1/merchant/link/close", SHOP | {"id": created["id"]})
    api.post("/v1/merchant/code/create", NEW | {"store": "north"})
    code = NEW | {"id": api.get("/v1/merchant/codes", NEW)[0]["id"]}
    api.get("/v1/merchant/code/poster", code)
    api.post("/v1/merchant/code/reset", code | {"grace_ms": 600_000})
    api.post("/v1/merchant/code/revoke", code)
    api.post("/v1/merchant/suspend", NEW | {"suspended": True, "note": "T-1"})
    api.post("/v1/account/propose", account | {"account": ""}, status=202)
    api.get("/v1/cluster/proposed-accounts")
    for path in ("merchant", "merchant/tokens", "merchant/webhook", "account/proposals", "account/grants"):
        api.get(f"/v1/{path}", NEW)
    api.post("/v1/account/reject", account | {"account": ""})
    api.post("/v1/merchant/webhook/remove", NEW)


def stored_keys(api: Api) -> None:
    account: Json = {"service": "alipay", "account": "2021000000000001"}
    vectors = Path(__file__).resolve().parents[2] / "switch/channel/src/alipay/vectors"
    files = {"key": "ali_app_key.pem", "alipay_key": "ali_platform_pub.pem"}
    fields = {field: (vectors / name).read_text() for field, name in files.items()}
    version = account | {"version": api.post("/v1/account/keys", account | {"fields": fields})["version"]}
    api.get("/v1/account/keys", account)
    api.get("/v1/account/keys/waiting")
    api.post("/v1/account/keys/approve", version)
    api.post("/v1/account/keys/discard", version)
    api.post("/v1/account/keys/remove", account)


def staff(api: Api) -> None:
    api.post("/v1/staff", {"name": "mei", "role": "support", "refund_limits": {"CNY": 5}})
    api.post("/v1/staff/disable", {"name": "mei"})
    api.post("/v1/staff", {"name": "mei", "enable": True}, status=202)
    api.post("/v1/staff/enforce", {"operators": ["admin", "admin-2"]}, status=409)
    api.post("/v1/staff/recover", {"operators": ["mei"]}, status=403)
    api.post("/v1/policy", {"account_approval": True})
    api.post("/v1/policy", {"account_approval": False}, status=202)
    api.post("/v1/policy", {"account_approval": False}, "admin-2")
    api.post("/v1/session/challenge", {"name": "mei"})
    # Logins need a signed statement, so only their requests and errors are validated.
    api.get("/v1/session", status=404)
    api.post("/v1/session", {"code": "wrong"}, status=401)
    for path in ("link", "passkey"):
        api.post(f"/v1/session/{path}", {"token": "wrong"}, status=401)


def payments(api: Api) -> None:
    number = api.get("/v1/books/lines", SHOP | {"state": "PAID"})["lines"][-1]["out_trade_no"]
    payment = SHOP | {"out_trade_no": number}
    refund = {"out_refund_no": "r", "amount": 1, "currency": "CNY", "seen_refunded": 7}
    api.post("/v1/refund", payment | refund, status=409)
    api.post("/v1/payment/close", payment, status=409)
    api.post("/v1/payment/capture", payment | {"amount": 1, "currency": "CNY"}, status=409)
    api.post("/v1/payment/finish", payment, status=409)
    api.post("/v1/payment/resend", payment | {"out_refund_no": "unknown"}, status=409)
    returned = {"origin": "CHARGEBACK", "total": 1, "note": "T-2"}
    api.post("/v1/returned", payment | returned, status=202)
    for path in ("decide", "decide/check"):
        api.post(f"/v1/{path}", payment | {"success": True, "note": "T-2"}, status=409)
    for path in ("story", "explain", "attempts", "answers", "books/refunds", "books/receipt"):
        api.get(f"/v1/{path}", payment)
    hits = api.get("/v1/lookup", {"q": number})["hits"]
    api.post("/v1/payments/refunded", {"ids": [hit["transaction_id"] for hit in hits]})
    api.get("/v1/lookup/part", {"number": number})
    api.post("/v1/route", SHOP | {"amount": 1, "currency": "CNY", "method": "QR_CODE", "scene": "WEB"})
    api.post("/v1/events/resend", NEW)
    for name in ("lines", "totals", "export"):
        api.get(f"/v1/books/merchants/{{mch_id}}/{name}", {}, "http")
    api.get("/v1/books/merchants/{mch_id}/operations", {"month": time.strftime("%Y-%m")}, "http")
    seen = api.post("/v1/shops/{mch_id}", {"refundable": {"out_trade_no": number}}, "http")["seen_refunded"]
    by_user = {"user": "li", "limits": {"CNY": seen + 1}, "out_refund_no": "p", "amount": 1, "seen_refunded": seen}
    api.post("/v1/shops/{mch_id}", {"refund": by_user | {"out_trade_no": number}}, "http")
    for name in ("refunds", "receipt"):
        api.get(f"/v1/books/merchants/{{mch_id}}/{name}", {"out_trade_no": number}, "http")


def stores(api: Api) -> None:
    store = NEW | {"name": "north"}
    api.post("/v1/merchant/store/create", store)
    secret = bytes.fromhex(api.post("/v1/merchant/store/reset", store)["url"][-32:])
    api.get("/v1/merchant/stores", NEW)
    api.get("/v1/merchants/stores", {"q": "nor"})
    api.post("/v1/books/tallies", {"queries": [NEW | {"hash": hashlib.sha256(secret).hexdigest()}]}, "http")
    api.post("/v1/merchant/store/remove", store)
    api.post("/v1/merchant/portal-link/create", NEW)
    api.post("/v1/merchant/portal-link/reset", NEW | {"valid_ms": 60_000})
    api.get("/v1/merchant/portal-link", NEW)
    api.post("/v1/merchant/portal-link/remove", NEW)


def shops(api: Api) -> None:
    def command(operation: str, **fields: Any) -> Any:
        return api.post("/v1/shops/{mch_id}", {operation: fields}, "http")

    code = command("createCode", request_id="1", terms=SHOP)
    store = command("createStore", name="south")
    command("listCodes")
    command("listStores")
    command("codePoster", id=code["id"])
    command("revokeStore", name="south", issued_ms=store["issued_ms"])


def bills(api: Api) -> None:
    day = api.get("/v1/bills")["days"][0]
    api.get("/v1/bills/report", day["id"])
    api.post("/v1/bills/accept", {"id": day["id"], "fingerprint": day["fingerprint"], "note": "T-3"})
    for path in ("statement", "statement/part"):
        api.get(f"/v1/{path}", SHOP | {"from": day["id"]["day"], "to": day["id"]["day"]})
    api.get("/v1/books/merchants/{mch_id}/statement", {"month": day["id"]["day"][:7]}, "http")
    api.get("/v1/bills/uploads", {"after": 0})
    api.get("/v1/bills/acceptances", {"day": day["id"]["day"]})
    files = {"bill_file": "none", "outcome_file": "none"}
    api.post("/v1/bills/fetch", files | {"channel": 1, "account": "1", "day": day["id"]["day"]}, status=400)
    api.post("/v1/bills/file", day["id"])
    api.get("/v1/statements", {"from": day["id"]["day"], "to": day["id"]["day"]})
    api.get("/v1/statements/part", {"days": day["id"]["day"]})
    api.get("/v1/statements/bundles")
    api.get("/v1/statements/bundle", {"name": day["id"]["day"]})
    api.get("/v1/statements/export", {"from": "2020-01-01", "to": "2020-01-31", "lang": "zh"})
    upload = api.send(1, "admin", f"/v1/bills/upload?{urlencode(day['id'])}", "kind\n")
    api.check("post", "/v1/bills/upload", 409, upload)
    api.post("/v1/bills/reconcile", {"bills": [day["id"]]})
    api.get("/v1/bills/progress", {"site": day["id"]["site"]})


def cluster(api: Api) -> None:
    """Each request leaves the cluster as it is."""
    api.post("/v1/channel", {"channel": 1, "name": api.get("/v1/channel")[0]["name"]}, status=409)
    api.post("/v1/channel/drain", {"channel": 1, "drained": False})
    tomorrow_ms = int(time.time() + 86_400) * 1000
    windows = [{"since_ms": tomorrow_ms, "until_ms": tomorrow_ms + 1}]
    for drained in (True, False):
        api.post("/v1/channel/drain", {"channel": 1, "drained": drained, "windows": windows})
        api.get("/v1/routes")
    api.post("/v1/restore/resume", {})
    period = {"provider": "channel 1", "from_ms": 0, "to_ms": 1}
    lost = {"channel": 1, "entries": [], "periods": [period], "complete": True}
    api.get("/v1/restore/plan")
    api.post("/v1/restore/bills", {"service": "none"}, status=409)
    api.get("/v1/restore/lost", {"service": "alipay"}, status=404)
    api.post("/v1/restore/check", lost, status=409)
    api.post("/v1/restore/import", lost, status=409)
    api.post("/v1/restore/finish", {"channel": 1}, status=409)
    api.get("/v1/restore/unclaimed")
    api.post("/v1/restore/dismiss", {"channel": 1, "id": "1"}, status=409)
    api.post("/v1/ask", {"channel": 1})
    api.get("/v1/drain", {"site": 2})
    api.post("/v1/drain", {"site": 2, "drained": False})
    api.post("/v1/transfer", {"shard": 0, "site": 9}, status=409)
    api.post("/v1/member", {"site": 2, "member": True})
    api.post("/v1/member/step", {"shard": 0, "site": 2, "member": True})
    api.post("/v1/switch/step", {"shard": 0, "voters": [2]}, status=400)
    api.post("/v1/kek/rewrap", {"shard": 0, "from": 0})
    api.post("/v1/level/raise", {})
    api.get("/v1/books/trail", {"as_of": 0}, "site-2")
    api.get("/v1/books/tags", {"day": "2020-01-01", "first": "103000000000000001", "as_of": 0}, "site-2")
    api.get("/v1/backup/positions", {}, "site-2")
    api.get("/v1/backup/rows", dict.fromkeys(("shard", "since", "through", "payments", "from"), 0), "site-2")


def call_all(api: Api) -> None:
    try:
        for tour in (merchants, stored_keys, stores, shops, staff, payments, bills, cluster):
            tour(api)
        for method, path in sorted(api.uncalled):
            if method == "get":
                api.get(path)
        api.errors += [f"not called: {method} {path}" for method, path in api.uncalled]
    finally:
        print("\n".join(api.errors))


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        api, pipe = Api(Path(temporary, "sandbox")), subprocess.PIPE
        command = [sys.argv[1], "sandbox", "--port-base", "0", "--dir", str(api.folder)]
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as sandbox:
            try:
                # These fill the lists of doubts and findings. The last one marks their end.
                print("doubt\nreconcile wrong\nkill 9", file=sandbox.stdin, flush=True)
                if not any("Which site" in line for line in sandbox.stdout or []):
                    sys.exit("the sandbox did not start")
                call_all(api)
            finally:
                sandbox.communicate("quit\n")
    sys.exit(bool(api.errors or sandbox.returncode))


if __name__ == "__main__":
    main()
