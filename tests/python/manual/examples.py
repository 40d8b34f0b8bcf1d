"""Runs each kind of example. A block that nothing here can run is an error."""

import json
import os
import re
import shlex
import signal
from pathlib import Path
from typing import Any

from openapi import Document

from .pages import RANDOM, ROOT, Block, is_excerpt, matches, shown_json
from .sandbox import Sandbox, order, send, until_admitted, wait_until


class Examples:
    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox, self.api = sandbox, Document()  # type: ignore[no-untyped-call]
        # The output of the last command, until a block has shown it.
        self.output = ""
        self.secret = ""
        self.shop_ran = False
        self.rejected = False
        base = sandbox.port_base
        self.shop = f"http://127.0.0.1:{base + 41}"
        self.replacements = {
            "loadgen sandbox": f"loadgen sandbox --port-base {base}",
            "127.0.0.1:7405": f"127.0.0.1:{base + 5}",
            "127.0.0.1:7406": f"127.0.0.1:{base + 6}",
            "127.0.0.1:8000": f"127.0.0.1:{base + 40}",
            "https://shop.example/payswitch": f"http://127.0.0.1:{base + 40}/payswitch",
        }
        sandbox.receiver.respond = self.receive
        # The example programs are started as from the repository's root.
        for name in ("examples", ".venv"):
            (sandbox.folder / name).symlink_to(ROOT / name)

    def use_own_site(self, pay_example: str) -> None:
        """Moves the site of `payswitch init` to the test's folder and ports."""
        base = self.sandbox.port_base
        self.replacements = {
            "payswitch init": f"payswitch init --port-base {base}",
            "/tmp/ps": str(self.sandbox.folder / "ps"),
            "127.0.0.1:7400": f"127.0.0.1:{base}",
            "127.0.0.1:7402": f"127.0.0.1:{base + 2}",
            "cargo run -q -p protocol --features client --example pay --": shlex.quote(pay_example),
        }

    def local(self, text: str) -> str:
        for shown, actual in self.replacements.items():
            text = text.replace(shown, actual)
        return text

    def run(self, block: Block) -> None:
        text = self.local(block.text)
        if block.language != "json":
            self.check_unshown_output()
        match block.language:
            case "sh" if text.startswith("cargo build && target/debug/loadgen"):
                self.is_running(text.split("target/debug/")[1])
            case "sh" if "examples/shop/shop.py" in text:
                self.run_shop(text)
            case "sh":
                self.commands(text)
            case "console":
                self.console(block.text)
            case "json":
                self.result(shown_json(text))
            case "toml" if text.startswith("[[tokens]]"):
                self.token(text)
            case "toml" if text.startswith("[[webhooks]]"):
                self.webhook(text)
            case "python" if "\ndef sign(" in text:
                self.signature(text)
            case "python" if self.shop_ran and is_excerpt(block, ROOT / "examples/shop/shop.py"):
                pass
            case _:
                raise AssertionError("this test cannot run the example")

    def check_unshown_output(self) -> None:
        assert not re.search(r'urn:payswitch:code|"FAILED"', self.output), f"a command failed: {self.output}"

    def commands(self, text: str) -> None:
        self.output = until_admitted(lambda: self.sandbox.shell(text))
        if secret := re.search(r"whsec_\S+", self.output):
            self.secret = secret[0]
        request = re.search(r'^curl (?:-X (\w+) )?"?[\d.:]+/v1/([^\s"]+)', text, re.MULTILINE)
        if not request:
            return
        method, path = request[1] or ("POST" if " -d " in text else "GET"), request[2]
        if method == "GET" and "/agreement?" in path:
            # A reader is slower than the sandbox's payer.
            wait_until("the agreement", lambda: self.sandbox.call(method, path).get("state") == "ACTIVE")
            self.sandbox.outcome(path.partition("/agreement?")[0])
            self.output = self.sandbox.shell(text)
        response = json.loads(self.output)
        self.validate(method, path, response)
        if response.get("state") == "PROCESSING" and (method == "GET" or "executes_by" not in response):
            self.output = json.dumps(self.sandbox.outcome(path.removesuffix("/capture"), ("PROCESSING",)))
        if path.startswith("agreements/") and "offer" in response:
            self.sign_offer(path, response)
        if path.startswith("links/") and "url" in response:
            self.pay_link(response["url"])
            self.sandbox.outcome(path, ("OPEN",))

    def validate(self, method: str, path: str, response: Any) -> None:
        """Checks a response against the OpenAPI file."""
        kind = "application/problem+json" if "status" in response else "application/json"
        answer = json.dumps(response), method, f"/v1/{path}", response.get("status", 200), kind
        self.api.answer(*answer)  # type: ignore[no-untyped-call]

    def sign_offer(self, path: str, signing: Any) -> None:
        """Acts as the payer, and stores the account as the page tells its reader to."""
        wallet = self.sandbox.ready["wallets"][signing["wallet"]]
        curl = ["curl", "-f", "--cacert", wallet["ca"], f"{wallet['url']}/payer/sign", "-A", "MicroMessenger"]
        curl += ["-e", "https://shop.example/", "--data-raw", signing["offer"]["data"]]
        self.sandbox.shell(f"{shlex.join(curl)}\nACCOUNT={signing['account']}")
        query = f"{path}?sign_scene={signing['sign_scene']}&account={signing['account']}"
        wait_until("the agreement", lambda: self.sandbox.call("GET", query).get("state") == "ACTIVE")

    def pay_link(self, url: str) -> None:
        (self.sandbox.folder / "commands").write_text(f"pay {url}\n")

    def console(self, text: str) -> None:
        before, *steps = re.split(r"^\$ ", text, flags=re.MULTILINE)
        assert not before, "output without a command"
        for step in steps:
            command, shown = self.local(step).split("\n", 1)
            output = self.sandbox.shell(command)
            assert not shown or matches(shown, output), f"the output is:\n{output}"
            # Later commands repeat the IDs that this one has printed.
            self.replacements |= zip(re.findall(RANDOM, shown)[:1], re.findall(RANDOM, output), strict=False)

    def result(self, shown: Any) -> None:
        """Compares the last response, or the event that it caused."""
        if "data" in shown:
            secret = self.secret or self.sandbox.ready["webhook_secret"]
            actual = self.sandbox.receiver.event(secret, shown["type"], shown["data"]["out_trade_no"])
            if actual["data"]["mch_id"] == "cafe":
                attempts = "payswitch admin merchant webhook attempts cafe"
                wait_until("the attempt's record", lambda: "REJECTED" in self.sandbox.shell(attempts))
        else:
            assert self.output, "no command has produced this result"
            actual = json.loads(self.output)
        assert matches(shown, actual), f"the result is:\n{json.dumps(actual, ensure_ascii=False)}"
        self.output = ""

    def receive(self, body: str, headers: dict[str, str]) -> int:
        """Rejects the delivery that the manual shows as failed, and passes the shop its events."""
        data = json.loads(body)["data"]
        if data["mch_id"] == "cafe" and not self.rejected:
            self.rejected = True
            return 500
        if re.match(RANDOM, data["out_trade_no"]):
            return send("POST", f"{self.shop}/webhook", body, headers).status
        return 204

    def reload_with(self, entry: str) -> None:
        server = self.sandbox.ready["http"]
        with Path(server["config"]).open("a") as file:
            file.write(f"\n{entry}")
        os.kill(server["pid"], signal.SIGHUP)

    def token(self, entry: str) -> None:
        self.reload_with(entry.replace("...", self.output.split()[0]))
        headers = {"Authorization": f"Bearer {self.sandbox.shell('cat shop.token').strip()}"}
        query = "GET", "payments/M000001/unused", None, headers
        wait_until("the token", lambda: self.sandbox.call(*query)["code"] == "ORDER_NOT_FOUND")

    def webhook(self, entry: str) -> None:
        secret = self.sandbox.shell(re.findall(r"# (echo .*)", entry)[0]).strip()
        self.reload_with(entry.replace("whsec_...", secret))
        self.sandbox.call("PUT", "payments/M000006/notified", order(notify=True))
        self.sandbox.receiver.event(secret, "payment.paid", "notified")

    def signature(self, source: str) -> None:
        names: dict[str, Any] = {}
        exec(source, names)  # noqa: S102 - the manual's own example
        merchant, body = self.sandbox.ready["merchant"], order()
        key, path = bytes.fromhex(merchant["secret"]), f"payments/{merchant['id']}/signed"
        headers = names["sign"](key, "pay", merchant["id"], "signed", body, merchant["key_id"])
        response = self.sandbox.call("PUT", path, body, headers)
        assert self.sandbox.outcome(path).get("state") == "PAID", response

    def is_running(self, command: str) -> None:
        """All pages share one sandbox, whose command must begin like this one."""
        running = Path(f"/proc/{self.sandbox.ready['pid']}/cmdline").read_text().split("\0")
        assert running[: len(command.split())] == command.split(), running

    def run_shop(self, commands: str) -> None:
        """Follows the tutorial. Its virtual environment is the one that runs this test."""
        folder = self.sandbox.folder
        exports = re.findall(r"^  export .*\n", (folder / "sandbox.log").read_text(), re.MULTILINE)
        exports.append(f"export PIP_NO_INDEX=1 SHOP_PORT={self.sandbox.port_base + 41}\n: > shop.log\n")
        self.sandbox.shell("".join(exports) + commands.removeprefix("python3 -m venv .venv").strip() + " &> shop.log &")
        wait_until("the shop", lambda: "Running on" in (folder / "shop.log").read_text())
        page = self.shop + send("POST", f"{self.shop}/orders").location.removesuffix("/pay")
        self.pay_link(send("GET", f"{page}/pay").location)
        wait_until("the shop's payment", lambda: "payment.paid" in send("GET", page).body)
        assert send("POST", f"{self.shop}/webhook", '{"type": "refund.success"}').status == 401, "unsigned event"
        # A second click must be a retry: another refund would exceed the payment.
        assert [send("POST", f"{page}/refund").status for _ in range(2)] == [303, 303]
        wait_until("the shop's refund", lambda: "refund.success" in send("GET", page).body)
        portal, ticket = send("GET", f"{self.shop}/portal").location.split("#")
        session = json.loads(send("POST", f"{portal}api/session", json.dumps({"ticket": ticket})).body)
        assert (session["user"], session["return_url"]) == ("owner", f"{self.shop}/portal"), session
        self.shop_ran = True
