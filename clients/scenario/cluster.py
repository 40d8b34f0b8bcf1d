"""Three sites, an HTTP API server beside each, and two providers with ledgers."""

import asyncio
import hmac
import re
import secrets
import ssl
import subprocess
import sys
import tomllib
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

from common import HOST, Failure, Json, json_of, now_ms, request, until

ROOT = Path(__file__).resolve().parents[2]
SERVICE = ROOT / "examples/own_service/service.py"
SITES = (1, 2, 3)
GATEWAY, ADMIN, CALLBACKS, CHECKOUT, HTTP, OWN, WECHAT = 0, 2, 4, 5, 6, 91, 92

# The keys of protocol/vectors.
SECRET, SEED = b"payswitch golden vector secret 1", b"payswitch golden vector seed 002"
PUBLIC_KEY = "71c53fe61e8aa268333c01fa7c1a4833b0a1af5e53b8ad5755c414f3b6153396"
HMAC = {"id": 1, "algorithm": "hmac", "secret": SECRET.hex()}
ED25519 = {"id": 2, "algorithm": "ed25519", "secret": SEED.hex()}
# Each driver has these merchants. The numbered ones spread its load over the shards.
LOAD = [str(number) for number in range(12)]
ROLES = ["hmac", "ed25519", "webhook", "allowlist", "member", *LOAD]

MERCHANT = f"""[[merchants]]
keys = [
    {{ key_id = 1, kind = "hmac-sha256", secret = "{SECRET.hex()}" }},
    {{ key_id = 2, kind = "ed25519", public_key = "{PUBLIC_KEY}" }},
]
limits = {{ pay_per_minute = 60000, query_per_minute = 60000, refund_per_minute = 60000 }}
"""
CHANNELS = """[[channels]]
number = 1
name = "own"
kind = "http"
product = "charge"
keys = "own.toml"
access = ["http://{own}"]
authorise_max_h = 24
reverse_after_ms = 5000
{pace}

[[channels]]
number = 2
name = "wechat"
product = "order"
keys = "channels/wechat.toml"
{wechat}
sharing = true
share_after_ms = 200
{pace}

[[channels]]
number = 3
name = "wechat-sign"
product = "sign"
keys = "channels/wechat-v2.toml"
{wechat}
{pace}

[[channels]]
number = 4
name = "wechat-agreement"
product = "agreement"
keys = "channels/wechat-v2.toml"
{wechat}

[[routes]]
methods = ["WALLET"]
scenes = ["RECURRING"]
channels = [4]

[[routes]]
methods = ["CARD"]
channels = [1]

[[routes]]
methods = ["QR_CODE"]
channels = [2]

[[routes]]
methods = ["WALLET"]
channels = [2, 3]

[notices]
listen = "{callbacks}"
public = "http://{callbacks}/notice"
"""
WECHAT_CHANNEL = """kind = "wechatpay"
access = ["https://{}"]
ca = "channels/wechat-ca.pem"
payer_plan_ms = [1000]
refund_plan_ms = [500]"""
PACE = "first_query_after_ms = 200\nquery_plan_ms = [300, 500]"
HTTP_SERVER = """[checkout]
listen = "{checkout}"
url = "http://{checkout}"
link_key = "link.key"
portal_key = "portal.key"

[http]
listen = "{listen}"
webhook_networks = ["127.0.0.1"]
"""


class Cluster:
    def __init__(self, folder: Path, programs: Path, base: int) -> None:
        self.folder, self.base = folder, base
        self.created_ms = now_ms()
        self.payswitch, self.loadgen = programs / "payswitch", programs / "loadgen"
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def port(self, kind: int, site: int = 1) -> int:
        return self.base + (site - 1) * 10 + kind

    def address(self, kind: int, site: int = 1) -> str:
        return f"{HOST}:{self.port(kind, site)}"

    def read(self, name: str) -> str:
        return (self.folder / name).read_text()

    def write(self, name: str, text: str) -> None:
        (self.folder / name).touch(0o600)
        (self.folder / name).write_text(text)

    def edit(self, name: str, pattern: str, new: str) -> None:
        text, found = re.subn(f"(?ms)^{pattern}", new, self.read(name), count=1)
        if not found:
            raise Failure(f"{name} has no {pattern}")
        self.write(name, text)

    async def run(self, *command: str | Path, tries: int = 1) -> str:
        for _ in range(tries):
            done = await asyncio.to_thread(
                subprocess.run, command, cwd=self.folder, capture_output=True, text=True
            )
            if done.returncode == 0:
                return str(done.stdout)
            await asyncio.sleep(0.5)
        raise Failure(f"{command}: {done.stdout}{done.stderr}")

    async def admin(self, *words: str) -> str:
        """Retries, because a busy machine can cause an election at any time."""
        return await self.run(self.payswitch, "admin", "--config=site-3.toml", *words, tries=10)

    async def configure(self, drivers: list[str]) -> None:
        await self.run(self.payswitch, "init", "--dir=.", "--sites=3", f"--port-base={self.base}")
        wechat = ["--config=wechatpay.toml", "--init=wechatpay", f"--listen={self.address(WECHAT)}"]
        await self.run(self.loadgen, "channel", *wechat)
        self.write("own.token", secrets.token_hex(32))
        self.write("link.key", secrets.token_hex(32))
        self.write("portal.key", secrets.token_hex(32))
        self.write("own.toml", '[[accounts]]\nid = "shop"\ntoken = "own.token"\n')
        merchants = gateways = ""
        for number, name in enumerate(drivers, 3):
            owner = f"{name}.gateway.payswitch"
            await self.run(self.payswitch, "certificate", "--ca=certs", f"--out={name}", owner)
            gateways += f'[[gateways]]\nnumber = {number}\nname = "{name}"\n'
            gateways += "trust_certificate = true\n"
            for role in ROLES:
                merchants += f'{MERCHANT}id = "{name}-{role}"\ngateways = ["{name}", "http"]\n'
                merchants += f'addresses = ["{HOST}/32"]\n' if role == "allowlist" else ""
        self.write("merchants.toml", merchants)
        for site in SITES:
            self.configure_site(site, gateways)

    def configure_site(self, site: int, gateways: str) -> None:
        own, wechat = self.address(OWN), WECHAT_CHANNEL.format(self.address(WECHAT))
        callbacks = self.address(CALLBACKS, site)
        channels = CHANNELS.format(own=own, wechat=wechat, callbacks=callbacks, pace=PACE)
        file = f"site-{site}.toml"
        self.edit(file, r"\[\[channels]].*?(?=^\[\[gateways]])", channels)
        self.edit(file, r"\[books]", gateways + "[books]")
        self.edit(file, r"default_route = \[1]", "default_route = []")
        # The audit finds an order in the ledgers by its unmasked digest.
        self.edit(file, r"\[log]", "[log]\nsegment_mib = 8\nreserve_mib = 8\nnamespace = false")
        self.edit(file, r"\[replication]", "[replication]\nround_trip_ms = 60")
        listen, checkout = self.address(HTTP, site), self.address(CHECKOUT, site)
        server = HTTP_SERVER.format(listen=listen, checkout=checkout)
        self.write(f"http-{site}.toml", self.read("http.toml"))
        self.edit(f"http-{site}.toml", r"\[http].*?^listen = .*?$", server)

    def spawn(self, name: str, *command: str | Path) -> None:
        with (self.folder / f"{name}.out").open("a") as out:
            self.running[name] = subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=out)

    async def start(self) -> None:
        self.spawn("own", sys.executable, SERVICE, str(self.port(OWN)), "own.token", "own.db")
        wechat = ["--config=wechatpay.toml", "--time-lapse=600", "--payers=1s"]
        wechat += ["--test-values", "--recurring-delay-ms=2000"]
        self.spawn("wechat", self.loadgen, "channel", *wechat)
        await until(
            "the providers listen", lambda: self.read("own.out") and self.read("wechat.out")
        )
        await asyncio.gather(*map(self.start_site, SITES))
        await self.assign_wechat_account("*")
        await self.admin("account", "*", "http", "shop")

    async def assign_wechat_account(self, merchant: str) -> None:
        account = tomllib.loads(self.read("channels/wechat.toml"))["accounts"][0]["mchid"]
        await self.admin("account", merchant, "wechatpay", account)

    async def sign_offer(self, offer: str, payer: str) -> None:
        """Signs an agreement at the simulated WeChat Pay, as its payer."""
        tls = ssl.create_default_context(cafile=self.folder / "channels/wechat-ca.pem")
        with closing(HTTPSConnection(HOST, self.port(WECHAT), context=tls, timeout=30)) as wallet:
            headers = {"payer-id": payer}
            await asyncio.to_thread(wallet.request, "POST", "/payer/sign", offer.encode(), headers)
            response = await asyncio.to_thread(wallet.getresponse)
            if response.status != 204:
                raise Failure(f"the payer cannot sign: {response.read().decode()}")

    async def start_site(self, site: int) -> None:
        await self.serve(f"site-{site}", "serve", self.port(ADMIN, site))
        await self.serve(f"http-{site}", "http", self.port(HTTP, site))

    async def serve(self, name: str, command: str, port: int) -> None:
        async def is_ready() -> bool:
            if self.running[name].poll() is not None:
                raise Failure(f"{name} has exited: {self.read(f'{name}.out')}")
            return (await request(port, "GET /ready")).startswith(b"HTTP/1.1 200")

        self.spawn(name, self.payswitch, command, f"--config={name}.toml")
        await until(f"{name} is ready", is_ready)

    async def stop_site(self, site: int, signal: int) -> None:
        both = [self.running[f"site-{site}"], self.running[f"http-{site}"]]
        for process in both:
            process.send_signal(signal)
        await until(f"site {site} exits", lambda: all(it.poll() is not None for it in both))

    async def add_webhook(self, merchant: str, url: str) -> str:
        await self.admin("merchant", "webhook", "set", merchant, url)
        # Unlike a repeated `set`, this always shows a secret. Events then have two signatures.
        rotated = await self.admin("merchant", "webhook", "rotate", merchant, "--json")
        return str(re.findall(r"whsec_[\w+/=]+", rotated)[0])

    async def close_payment(self, merchant: str, order: str) -> Json:
        """A signed request that bypasses the clients and their network."""
        now = now_ms()
        form = f"key_id=1&mch_id={merchant}&nonce=1&op=close&out_trade_no={order}&timestamp={now}"
        signature = hmac.new(SECRET, form.encode(), "sha256").hexdigest()
        header = f"Payswitch-Signature: key_id=1, timestamp={now}, nonce=1, signature={signature}"
        line = f"POST /v1/payments/{merchant}/{order}/close"
        return json_of(await request(self.port(HTTP, 3), line, header))

    def close(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
