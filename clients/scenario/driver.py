"""One client over one transport, and the record of what it told its caller."""

import asyncio
import itertools
import json
import shlex
from asyncio.subprocess import PIPE
from contextlib import suppress

from cluster import ED25519, GATEWAY, HMAC, HTTP, LOAD, SITES, Cluster
from common import PATIENCE_S, Failure, Json, now_ms
from network import Network


class Driver:
    def __init__(self, client: str, transport: str, command: str, network: Network) -> None:
        self.name, self.transport = f"{client}-{transport}", transport
        self.command, self.network = command, network
        self.ids = itertools.count(1)
        self.pending: dict[int, asyncio.Future[Json]] = {}
        self.requests: asyncio.Queue[Json] = asyncio.Queue()
        self.orders: list[Order] = []
        self.events: list[Json] = []
        self.completed = 0

    async def settings(self, cluster: Cluster) -> Json:
        keys = {f"{self.name}-{role}": HMAC for role in ["hmac", *LOAD[::2]]}
        keys[f"{self.name}-ed25519"] = ED25519
        settings: Json = {"transport": self.transport, "keys": keys, "attempt_timeout_ms": 5000}
        if self.transport == "http":
            urls = [await self.network.relay_http(cluster.port(HTTP, site)) for site in SITES]
            return settings | {"urls": urls, "token": cluster.read("http.token").strip()}
        settings["sites"] = [self.network.relay_quic(cluster.port(GATEWAY, site)) for site in SITES]
        files = {"ca": "certs/ca.pem", "cert": f"{self.name}.pem", "key": f"{self.name}.key"}
        return settings | {name: str(cluster.folder / file) for name, file in files.items()}

    async def run(self, cluster: Cluster) -> None:
        """Serves calls until it is cancelled."""
        settings, command = await self.settings(cluster), shlex.split(self.command)
        with (cluster.folder / f"{self.name}.out").open("w") as log:
            child = await asyncio.create_subprocess_exec(
                *command, stdin=PIPE, stdout=PIPE, stderr=log
            )
        assert child.stdin and child.stdout
        writing = asyncio.create_task(self.write(child.stdin, settings))
        try:
            async for line in child.stdout:
                reply = json.loads(line)
                if "event" in reply:
                    self.events.append(reply["event"])
                elif not (future := self.pending.pop(reply["id"])).done():
                    future.set_result(reply)
            raise Failure(f"{self.name} has exited: {cluster.read(f'{self.name}.out')}")
        finally:
            writing.cancel()
            with suppress(ProcessLookupError):
                child.kill()
            await child.wait()

    async def write(self, stdin: asyncio.StreamWriter, message: Json) -> None:
        while True:
            stdin.write(json.dumps(message).encode() + b"\n")
            message = await self.requests.get()

    async def call(self, op: str, **fields: object) -> Json:
        """The reply, with its request under `request`."""
        request: Json = {"id": next(self.ids), "op": op, "timeout_ms": PATIENCE_S * 1000, **fields}
        future = self.pending[request["id"]] = asyncio.Future[Json]()
        self.requests.put_nowait(request)
        try:
            return await asyncio.wait_for(future, PATIENCE_S + 15) | {"request": request}
        except TimeoutError:
            raise Failure(f"{self.name} ignores the deadline of {request}") from None


class Order:
    def __init__(self, driver: Driver, role: str, **terms: object) -> None:
        self.driver, self.merchant = driver, f"{driver.name}-{role}"
        self.id = f"order|{len(driver.orders)}"
        self.terms: Json = {"amount": 1000 + len(driver.orders), "currency": "CNY"}
        self.terms |= {"method": "CARD", "scene": "WEB", "payer_token": "tok_1"}
        self.terms |= {"time_expire": now_ms() + 1_800_000, **terms}
        self.terms = {name: value for name, value in self.terms.items() if value is not None}
        self.replies: list[Json] = []
        driver.orders.append(self)

    async def call(self, op: str, **fields: object) -> Json:
        if op in ("pay", "authorise"):
            fields = self.terms | fields
        elif "amount" in fields:
            fields["currency"] = "CNY"
        reply = await self.driver.call(op, mch_id=self.merchant, out_trade_no=self.id, **fields)
        self.replies.append(reply)
        return reply

    async def insist(self, op: str, **fields: object) -> Json:
        """For rejections, which a single lost response turns into an unknown outcome."""
        for _ in range(10):
            if (reply := await self.call(op, **fields))["result"] != "unknown":
                break
        return reply
