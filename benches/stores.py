#!/usr/bin/env python3
"""What open shopkeepers' pages cost: a site's CPU time, and the delay until a page has a payment.

    cargo build --release
    benches/stores.py [--pages 10000] [--rate 100] [--seconds 20]

Each page has its own store and connection, without TLS as behind a proxy. The same payments run
first without pages, and that time is subtracted. `ulimit -Hn` must be twice the number of pages.
"""

import argparse
import asyncio
import contextlib
import json
import random
import resource
import ssl
import time
from pathlib import Path
from urllib.parse import urlsplit

from deployment import PORT_BASE, RELEASE, Cell, Setup, peak_memory, thread_times
from merchants import call, read_message

POLL_S = 2.5
MERCHANTS = 200


def merchant(store: int) -> str:
    return f"M{store % MERCHANTS + 1:06}"


class Stores:
    def __init__(self, cell: Cell, count: int) -> None:
        self.cell, self.count = cell, count
        self.paths: dict[int, str] = {}
        # The number of payments in each complete tally.
        self.shown: dict[int, int] = {}
        self.paid = self.polls = self.errors = 0
        self.delays: list[float] = []

    async def create(self, stores: range) -> None:
        certs, tls = self.cell.folder / "certs", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(certs / "ca.pem")
        tls.load_cert_chain(certs / "admin.pem", certs / "admin.key")
        stream = await asyncio.open_connection(
            "127.0.0.1", self.cell.base + 3, ssl=tls, server_hostname="site-1.site.payswitch"
        )
        for store in stores:
            body = {"mch": merchant(store), "name": str(store)}
            created = await call(stream, "POST /v1/merchant/store/create HTTP/1.1", body)
            self.paths[store] = urlsplit(created["url"]).path
        stream[1].close()

    async def page(self, store: int) -> None:
        await asyncio.sleep(2 * POLL_S * store / self.count)
        reader, writer = await asyncio.open_connection("127.0.0.1", self.cell.base + 5)
        headers, seen = f"host: x\r\nx-forwarded-for: 2001:db8:{store:x}::1\r\n\r\n", ""
        while True:
            due = time.monotonic() + POLL_S
            writer.write(f"GET {self.paths[store]}/tally{seen} HTTP/1.1\r\n{headers}".encode())
            head, body = await read_message(reader)
            update = json.loads(body)
            self.polls += 1
            self.errors += update.get("state") != "complete"
            if update.get("state") == "complete" and (tally := update.get("tally")):
                count = sum(total["paid_count"] for total in tally["totals"])
                new = tally["entries"][: count - self.shown.get(store, count)]
                self.delays += [time.time() - entry["at"] / 1e3 for entry in new]
                self.shown[store], seen = count, f"?seen={tally['version']}"
            await asyncio.sleep(due - time.monotonic())
            if b"connection: close" in head:
                self.errors += 1
                writer.close()
                reader, writer = await asyncio.open_connection("127.0.0.1", self.cell.base + 5)

    async def pay(self, rate: int, seconds: int) -> dict[str, float]:
        """Returns the cores that each thread has used meanwhile."""
        token = (self.cell.folder / "http.token").read_text().strip()
        stream = await asyncio.open_connection("127.0.0.1", self.cell.base + 6)
        body = {"amount": 100, "currency": "CNY", "method": "WALLET", "scene": "APP"}
        body |= {"payer_token": "tok", "time_expire": int(time.time() + 3600) * 1000}
        before, started = thread_times(self.cell.sites), time.monotonic()
        due = started
        while time.monotonic() < started + seconds:
            store = random.randrange(self.count)
            start = f"PUT /v1/payments/{merchant(store)}/{self.paid} HTTP/1.1"
            tags = {"tags": {"store": str(store)}}
            await call(stream, f"{start}\r\nauthorization: Bearer {token}", body | tags)
            self.paid, due = self.paid + 1, due + 1 / rate
            await asyncio.sleep(due - time.monotonic())
        stream[1].close()
        used = thread_times(self.cell.sites) - before
        return {name: ns / 1e9 / (time.monotonic() - started) for name, ns in used.items()}

    async def wait_for_pages(self) -> None:
        for _ in range(300):
            if len(self.shown) == self.count and sum(self.shown.values()) == self.paid:
                return
            await asyncio.sleep(0.1)
        self.cell.fail(f"{len(self.shown)} pages show {sum(self.shown.values())} of {self.paid}")


async def measure(stores: Stores, rate: int, seconds: int) -> None:
    await asyncio.gather(*(stores.create(range(first, stores.count, 20)) for first in range(20)))
    without = await stores.pay(rate, seconds // 2)
    async with asyncio.TaskGroup() as group:
        pages = [group.create_task(stores.page(store)) for store in range(stores.count)]
        await stores.wait_for_pages()
        stores.polls = stores.errors = 0
        used, polls = await stores.pay(rate, seconds), stores.polls
        await stores.wait_for_pages()
        for page in pages:
            page.cancel()
    cores = {name: share - without.get(name, 0) for name, share in used.items()}
    threads = ", ".join(f"{name} {cores[name]:.3f}" for name in ("http", "admin", "books"))
    print(f"{stores.count} pages: {sum(cores.values()):.3f} cores ({threads})")
    print(f"{polls / seconds:.0f} polls/s, {stores.errors} failed or closed their connection")
    print(f"{len(stores.delays)} payments, each shown within {max(stores.delays):.2f} s")
    print(f"peak memory {peak_memory(stores.cell.sites[0]) >> 20} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--pages", type=int, default=10_000)
    parser.add_argument("--rate", type=int, default=100, help="payments per second")
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--programs", type=Path, default=RELEASE)
    parser.add_argument("--port-base", type=int, default=PORT_BASE)
    args = parser.parse_args()
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    payswitch, loadgen = args.programs / "payswitch", args.programs / "loadgen"
    setup = Setup(payswitch, loadgen, port_base=args.port_base, http="connections_max = 256")
    with contextlib.ExitStack() as stack:
        cell = Cell(setup, stack)
        cell.enable_checkout()
        asyncio.run(measure(Stores(cell, args.pages), args.rate, args.seconds))


if __name__ == "__main__":
    main()
