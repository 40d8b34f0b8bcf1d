"""Real sites with their payment services, and what can be done to them."""

import json
import re
import signal
import socket
import struct
import time
import tomllib
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from processes import Failure, Processes, address, free_ports, release_ports, request, wait_until

SHIM = Path(__file__).resolve().parents[2] / "loadgen/cluster/shim/faults.c"
# Ports from the base on: those of `payswitch init`, then the drill's own.
GATEWAY, PEER, ADMIN, HTTP, SITE_STEP = 0, 1, 2, 6, 10
WECHAT, RELAY, RELAY_CONTROL, PROMETHEUS, UNUSED = range(92, 97)
MERCHANT, PAYMENT = "M000001", "drill"
WECHAT_CHANNEL = """[[channels]]
number = 2
name = "wechat"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
access = ["https://{address}"]
ca = "channels/wechat-ca.pem"

[[routes]]
methods = ["MICROPAY"]
channels = [2]

[keys]"""
CHECKOUT = """[notices]
listen = "{notices}"
public = "http://{notices}"

[checkout]
listen = "{listen}"
url = "http://{listen}"
link_key = "link.key"
wechat_appid = "{appid}"
wechat_secret = "channels/reset.secret"
wechat_api = "{api}"
wechat_ca = "channels/wechat-ca.pem"

[keys]"""


class Deployment(Processes):
    def __init__(self, folder: Path, programs: Path) -> None:
        super().__init__(folder)
        self.payswitch = programs / "payswitch"
        self.loadgen = programs / "loadgen"
        self.base = free_ports()
        self.sites = range(0)
        self.cell = 0
        self.environment: list[str] = []

    def close(self) -> None:
        super().close()
        release_ports(self.base)

    def port(self, kind: int, site: int = 1) -> int:
        return self.base + (site - 1) * SITE_STEP + kind

    def init(self, sites: int = 1, **settings: str) -> None:
        """Writes the files. `settings` are lines for the tables that they are named by."""
        self.sites = range(1, sites + 1)
        options = [f"--sites={sites}", "--merchants=40", f"--port-base={self.base}"]
        self.run(self.payswitch, "init", "--dir=.", f"--cell={self.cell}", *options)
        self.configure("log", "segment_mib = 8\nreserve_mib = 8")
        # A busy machine shall cause no elections.
        self.configure("replication", "round_trip_ms = 60")
        for table, lines in settings.items():
            self.configure(table, lines)

    def configure(self, table: str, lines: str) -> None:
        for site in self.sites:
            self.edit(f"site-{site}.toml", rf"^\[+{table}\]+$", rf"\g<0>\n{lines}")

    def edit(self, file: str, pattern: str, new: str) -> None:
        path = self.folder / file
        text, found = re.subn(pattern, new, path.read_text(), flags=re.MULTILINE)
        if not found:
            raise Failure(f"{file} has no {pattern}")
        path.write_text(text)

    def up(self, sites: int = 1, **settings: str) -> None:
        self.init(sites, **settings)
        self.start_all()

    def start_all(self) -> None:
        (self.folder / "channel.plan").touch()
        files = ["--config=channel.toml", "--plan=channel.plan"]
        self.start("channel", self.loadgen, "channel", *files)
        for site in self.sites:
            self.serve(site)
        wait_until("all sites are ready", lambda: all(map(self.is_ready, self.sites)))

    def serve(self, site: int = 1) -> None:
        serve = [str(self.payswitch), "serve", f"--config={self.folder}/site-{site}.toml"]
        self.start(f"site-{site}", "env", *self.environment, *serve)

    def restart(self) -> None:
        self.stop("site-1")
        self.serve()

    def reload(self, name: str) -> None:
        self.running[name].send_signal(signal.SIGHUP)

    def is_ready(self, site: int) -> bool:
        return bool(request(self.port(ADMIN, site), "/ready"))

    def wait_for(self, metric: str, least: int, site: int = 1) -> None:
        """Until the series of a metric add up to so much."""

        def total() -> int:
            page = request(self.port(ADMIN, site), "/metrics")
            return sum(map(int, re.findall(rf"payswitch_{metric}{{.*}} (\d+)", page)))

        wait_until(f"{metric} is {least}", lambda: total() >= least)

    def admin(self, *words: str) -> None:
        self.run(self.payswitch, "admin", "--config=site-1.toml", *words)

    def load(self, rate: int) -> None:
        options = ["--config=gateway.toml", f"--rate={rate}", "--duration=180"]
        self.start("load", self.loadgen, "run", *options)

    def pay(self, number: str = PAYMENT, **fields: object) -> None:
        """One payment at a site that is alone."""
        order = {"amount": 100, "currency": "CNY", "method": "MICROPAY", "scene": "POS"}
        order["payer_token"] = "134567890123456789"
        order["time_expire"] = int(time.time() + 1800) * 1000
        self.put(number, json.dumps(order | fields))

    def refund(self) -> None:
        """Of what `pay` has paid."""
        self.put(f"{PAYMENT}/refunds/1", json.dumps({"amount": 100, "currency": "CNY"}))

    def put(self, name: str, body: str) -> None:
        token = (self.folder / "http.token").read_text().strip()
        path = f"/v1/payments/{MERCHANT}/{name}"
        wait_until(f"{name} is taken", lambda: request(self.port(HTTP), path, body, token))

    def channel_faults(self, *faults: str) -> None:
        (self.folder / "channel.plan").write_text("\n".join(faults))
        said = self.output("channel")
        self.reload("channel")
        wait_until("the channel has its plan", lambda: self.output("channel") != said)

    def up_with_wechat(self, *faults: str, **settings: str) -> None:
        """A site whose `pay` goes to the simulated WeChat Pay."""
        self.init(sites=1, **settings)
        listen = address(self.port(WECHAT))
        service = [str(self.loadgen), "channel", "--config=wechatpay.toml"]
        self.run(*service, "--init=wechatpay", f"--listen={listen}")
        self.start("wechat", *service, *faults)
        self.edit("site-1.toml", r"^\[keys\]", WECHAT_CHANNEL.format(address=listen))
        self.start_all()
        self.wait_for("channel_up", 2)
        keys = tomllib.loads((self.folder / "channels/wechat.toml").read_text())
        self.admin("account", MERCHANT, "wechatpay", keys["accounts"][0]["mchid"])

    def up_with_checkout(self, account_line: str = "") -> str:
        """A checkout with a wrong AppSecret. Returns the path of a collection code."""
        self.up_with_wechat()
        listen, api = address(self.port(UNUSED)), f"https://{address(self.port(WECHAT))}"
        appid = tomllib.loads((self.folder / "channels/wechat.toml").read_text())["appid"]
        for name, text in [("link.key", "5a" * 32), ("channels/reset.secret", "0" * 32)]:
            (self.folder / name).touch(0o600)
            (self.folder / name).write_text(text)
        self.edit("channels/wechat.toml", r"\A", f'oauth_api = "{api}"\n')
        self.edit("channels/wechat.toml", r"^\[\[accounts\]\]$", rf"\g<0>\n{account_line}")
        self.edit("site-1.toml", r'^product = "code"', 'product = "order"')
        self.edit("site-1.toml", r'^methods = \["MICROPAY"\]', 'methods = ["QR_CODE", "WALLET"]')
        notices = address(self.port(RELAY))
        sections = CHECKOUT.format(listen=listen, notices=notices, api=api, appid=appid)
        self.edit("site-1.toml", r"^\[keys\]", sections)
        self.restart()
        self.wait_for("channel_up", 2)
        self.admin("merchant", "code", "create", MERCHANT)
        return self.output("command").split(listen)[-1].strip()

    def sign_in(self, code: str) -> None:
        """Scans a collection code inside WeChat, and returns from its OAuth."""
        headers = {"User-Agent": "MicroMessenger"}
        with closing(HTTPConnection(address(self.port(UNUSED)), timeout=10)) as connection:
            connection.request("GET", code, headers=headers)
            scanned = connection.getresponse()
            scanned.read()
            state = scanned.getheader("Location", "").split("&state=")[-1].split("#")[0]
            headers["Cookie"] = scanned.getheader("Set-Cookie", "").split(";")[0]
            connection.request("GET", f"/oauth?code=any&state={state}", headers=headers)
            connection.getresponse()

    def preload_faults(self, directory: str = "worker-0") -> None:
        """Lets `machine_faults` reach the site's clock and a directory of its data."""
        self.run("cc", "-shared", "-fPIC", "-O1", "-o", "faults.so", SHIM, "-ldl")
        (self.folder / "faults.plan").write_bytes(bytes(4096))
        self.environment = [
            f"LD_PRELOAD={self.folder}/faults.so",
            f"PAYSWITCH_FAULT_PLAN={self.folder}/faults.plan",
            f"PAYSWITCH_FAULT_DIR={self.folder}/data/site-1/{directory}",
        ]

    def machine_faults(self, ahead_s: int = 0, capacity: int = 0, errno: int = 0) -> None:
        """The first words of the shim's `struct plan`."""
        with (self.folder / "faults.plan").open("r+b") as plan:
            plan.write(struct.pack("3q", ahead_s * 10**9, capacity, errno))

    def delay_writes(self, milliseconds: int) -> None:
        """The shim's `write_delay_ms`. It needs the log's blocking backend."""
        with (self.folder / "faults.plan").open("r+b") as plan:
            plan.seek(struct.calcsize("8q"))
            plan.write(struct.pack("q", milliseconds))

    def start_relay(self) -> None:
        """Between site 1, which must not run yet, and site 2."""
        relay, peer = address(self.port(RELAY)), address(self.port(PEER, 2))
        control = f"--control={address(self.port(RELAY_CONTROL))}"
        self.edit("site-1.toml", peer, relay)
        self.start("relay", self.loadgen, "wan", f"--link=1>2={relay}={peer}", control)

    def relay_faults(self, line: str) -> None:
        control = ("127.0.0.1", self.port(RELAY_CONTROL))
        with socket.create_connection(control, timeout=10) as relay:
            relay.sendall(f"{line}\n".encode())
            if not relay.recv(1024).startswith(b"ok"):
                raise Failure(f"the relay refuses {line}")
