#!/usr/bin/env python3
"""The HTTP thread's CPU time for a payment, compared with nginx, and the CPU time of a webhook.

    cargo build --release
    benches/http_api.py [--only wrk,webhook] [--seconds 4] [--rounds 3] [--binaries OLD NEW]

Needs wrk and nginx. `wrk` sends payments over 250 connections, to a site and to an nginx that
responds from memory. `webhook` pays at a fixed rate, at one site without webhooks and at one whose
200 merchants each have a stored webhook. nginx receives them, without TLS. All cases take turns.
"""

import argparse
import contextlib
import dataclasses
import re
import shutil
import statistics
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

from deployment import PORT_BASE, RELEASE, Cell, Setup, Times, thread_times, wait_until

MERCHANTS = 200
ALLOW_LOOPBACK = 'webhook_networks = ["127.0.0.1"]'
PAID = (
    '{"state":"PAID","reason":"NONE","final":true,"replayed":false,"mch_id":"M000001",'
    '"out_trade_no":"order-1001","transaction_id":"105000000000000003","amount":1250,'
    '"currency":"CNY","refunded":0,"refunding":0,"finished_at":1797620948736,"channel":1,'
    '"channel_ref":"P98062243f248"}'
)
NGINX = """
daemon off; master_process off; pid pid;
events { worker_connections 4096; }
http {
    access_log off; keepalive_requests 1000000; default_type application/json;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
    uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:%d;
        location /v1 { return 200 '%s'; }
        location /webhook { return 204; }
    }
}
"""
WRK = """
local template, count = nil, 0
function init(args)
    local body = '{"amount":1250,"currency":"CNY","method":"WALLET","scene":"APP",'
        .. '"payer_token":"tok_1","time_expire":' .. (os.time() + 1800) .. '000}'
    local headers = {Authorization = "Bearer " .. args[1], ["Content-Type"] = "application/json"}
    template = wrk.format("PUT", "/v1/payments/M%06d/" .. os.time() .. "-%d", headers, body)
end
function request()
    count = count + 1
    return template:format(count % 200 + 1, count)
end
"""


@dataclasses.dataclass(frozen=True)
class Run:
    requests: int
    times: Times

    def micros(self, *threads: str) -> float:
        """For one request; of all threads if none is named."""
        return sum(self.times[name] for name in threads or self.times) / self.requests / 1e3


def delivered(cell: Cell) -> int:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://127.0.0.1:{cell.base + 6}/metrics", timeout=5) as response:
        return sum(map(int, re.findall(rb'result="taken"} (\d+)', response.read())))


class Bench:
    def __init__(self, args: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.args, self.stack, self.cells = args, stack, 0
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        self.nginx_port = args.port_base + 92
        (self.folder / "pay.lua").write_text(WRK)
        (self.folder / "nginx.conf").write_text(NGINX % (self.nginx_port, PAID))
        command = [args.nginx, "-p", self.folder, "-c", "nginx.conf", "-e", "stderr"]
        self.nginx = stack.enter_context(subprocess.Popen(command))
        stack.callback(self.nginx.kill)

    def cell(self, binaries: Path) -> Cell:
        # One generator for all builds, so that they get the same batches.
        programs = (binaries / "payswitch", self.args.binaries[0] / "loadgen")
        setup = Setup(*programs, port_base=self.args.port_base, http=ALLOW_LOOPBACK)
        self.cells += 1
        return Cell(setup, self.stack, self.cells - 1)

    def add_webhooks(self, cell: Cell) -> None:
        url = f"http://127.0.0.1:{self.nginx_port}/webhook"
        for mch in range(1, MERCHANTS + 1):
            cell.run(f"payswitch admin --config site-1.toml merchant webhook set M{mch:06} {url}")

    def wrk(self, server: subprocess.Popen[bytes], port: int, token: str) -> Run:
        line = f"wrk -t1 -c250 -d{self.args.seconds} -s pay.lua http://127.0.0.1:{port} -- {token}"
        before = thread_times([server])
        report = subprocess.check_output(line.split(), cwd=self.folder, text=True)
        if "Non-2xx" in report or "Socket errors" in report:
            raise SystemExit(f"{report}some requests failed")
        requests = int(re.findall(r"(\d+) requests in", report)[0])
        return Run(requests, thread_times([server]) - before)

    def paced(self, cell: Cell, has_webhooks: bool) -> Run:
        rate, seconds = self.args.rate, self.args.seconds
        events, records = delivered(cell), cell.metric("books_lines_total")[0]
        before = thread_times(cell.sites)
        cell.start_load(
            f"--rate {rate} --mix pay=100 --tick-us {self.args.tick_us} --duration {seconds} "
            f"--warmup 0 --http 127.0.0.1:{cell.base + 6} --connections 16"
        ).wait()
        paid = cell.paid()
        if paid < 0.95 * rate * seconds:
            cell.fail(f"only {paid} payments succeeded: lower --rate")
        wait_until("the webhooks", lambda: delivered(cell) >= events + paid * has_webhooks)
        cell.wait_for_books(records + paid)
        return Run(paid, thread_times(cell.sites) - before)

    def cases(self) -> dict[str, Callable[[], Run]]:
        cases: dict[str, Callable[[], Run]] = {}
        if "wrk" in self.args.only:
            cases["nginx"] = partial(self.wrk, self.nginx, self.nginx_port, "0" * 64)
        for build in self.args.binaries:
            if "wrk" in self.args.only:
                cell = self.cell(build)
                token = (cell.folder / "http.token").read_text().strip()
                cases[f"{build}: wrk"] = partial(self.wrk, cell.sites[0], cell.base + 6, token)
            if "webhook" in self.args.only:
                plain, notifying = self.cell(build), self.cell(build)
                self.add_webhooks(notifying)
                cases[f"{build}: no webhook"] = partial(self.paced, plain, False)
                cases[f"{build}: webhook"] = partial(self.paced, notifying, True)
        return cases


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.1f} ({min(values):.1f} to {max(values):.1f})"


def report(runs: dict[str, list[Run]], args: argparse.Namespace) -> None:
    print("| case | requests/s | HTTP thread, µs | all threads, µs |\n|---|---|---|---|")
    for name, rounds in runs.items():
        rate = statistics.median(run.requests for run in rounds) / args.seconds
        own = spread([run.micros("http", "nginx") for run in rounds])
        print(f"| {name} | {rate:,.0f} | {own} | {spread([run.micros() for run in rounds])} |")
    for build in args.binaries:
        if "wrk" in args.only:
            pairs = zip(runs[f"{build}: wrk"], runs["nginx"], strict=True)
            ratios = [ours.micros("http") / nginx.micros() for ours, nginx in pairs]
            print(f"{build}: the HTTP thread takes {spread(ratios)} times as long as nginx")
        if "webhook" in args.only:
            pairs = zip(runs[f"{build}: webhook"], runs[f"{build}: no webhook"], strict=True)
            added = [notifying.micros() - plain.micros() for notifying, plain in pairs]
            print(f"{build}: a webhook adds {spread(added)} µs")


def main() -> None:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=formatter)
    parser.add_argument("--only", default="wrk,webhook", type=lambda text: set(text.split(",")))
    parser.add_argument("--rate", type=int, default=10_000, help="payments/s for `webhook`")
    parser.add_argument("--tick-us", type=int, default=10_000, help="time between their batches")
    parser.add_argument("--seconds", type=int, default=4, help="length of each run")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each case")
    parser.add_argument("--binaries", type=Path, nargs="+", default=[RELEASE])
    parser.add_argument("--nginx", default="nginx", help="the program")
    parser.add_argument("--port-base", type=int, default=PORT_BASE)
    args = parser.parse_args()
    if args.only - {"wrk", "webhook"}:
        parser.error("--only: wrk, webhook or both")
    if min(args.rate, args.seconds, args.rounds) < 1:
        parser.error("--rate, --seconds and --rounds: at least 1")
    for program in ["wrk", args.nginx, *(it.resolve() / "payswitch" for it in args.binaries)]:
        if not shutil.which(program):
            parser.error(f"{program} is missing")
    with contextlib.ExitStack() as stack:
        cases = Bench(args, stack).cases()
        runs: dict[str, list[Run]] = {name: [] for name in cases}
        for name in list(cases) * args.rounds:
            runs[name].append(cases[name]())
    report(runs, args)


if __name__ == "__main__":
    main()
