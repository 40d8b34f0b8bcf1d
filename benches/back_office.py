#!/usr/bin/env python3
"""Times reconciliation, reports, webhooks and pages at N and 10 N records, and prints one table.

    cargo build --release && cargo build --release -p benches --example bill_input
    benches/back_office.py [BIN_DIR] [--records 600000] [--only NAME,...] [--keep DIR]

Needs the module duckdb, nginx and Chromium. A wrong result ends the run. The Back office section
of docs/internals/benchmarks.md describes the rows.
"""

import argparse
import base64
import contextlib
import dataclasses
import importlib.util
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

from browser import first_screen
from deployment import RELEASE, Cell, Setup
from receiver import NGINX, delivered

TODAY = datetime.now(timezone(timedelta(hours=8))).date()
# Its bill is due, and its last refund has ended.
DAY = TODAY - timedelta(days=2)
YEAR_AGO = DAY - timedelta(days=364)
ZONE = "utc_offset=%2B08:00"
# The arguments of bill_input after the number of records.
INPUTS = {
    "day": f"{DAY} 1 1 wechatpay alipay csv",
    "accounts": f"{DAY} 1 2000 wechatpay",
    "today": f"{TODAY} 1 1",
    "year": f"{YEAR_AGO} 365 1",
}
ACCOUNT, SHOP, ID_END = "1900000000", "M000105", "0427"
BILLS = {"wechatpay": "WeChat Pay's", "alipay": "Alipay's", "csv": "a CSV"}
FINDINGS = {"only_here": 1, "amount": 1}
FEES = f"[[fees]]\nservice = 'wechatpay'\naccount = '%s'\nfrom = '{DAY}'\npercent = '0.6'\n"
CSV_BILL = f"[[bills]]\nname = 'own'\nchannels = [1]\ncurrencies = ['CNY']\nfrom = '{DAY}'\n"
JOIN = """
import duckdb
database = duckdb.connect(config={"autoinstall_known_extensions": False})
database.sql("set enable_progress_bar = false")
print(database.sql('''
    select count(*) from read_csv('books.csv', types = {channel_ref: 'varchar'}) books
    full join read_csv('bill.csv', types = {reference: 'varchar'}) bill on channel_ref = reference
    where books.moved is distinct from bill.amount''').fetchall()[0][0])
"""


@dataclasses.dataclass(frozen=True)
class Took:
    """In seconds."""

    wall: float
    cpu: float | None = None


type Rows = Iterator[tuple[str, Took]]


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise SystemExit(f"{what}: expected {expected}, found {found}")


class Site(Cell):
    """A single site with generated books."""

    def settled(self) -> bool:
        with contextlib.suppress(urllib.error.HTTPError):  # The books are still loading.
            return super().settled() and "as_of" in self.admin("/v1/books/lines?state=open")
        return False

    def add_books(self) -> None:
        """No restart may follow: the site would notice that its log lacks these records."""
        own = self.folder / "data/site-1/books"
        shutil.copytree(self.folder / "input/books", own, dirs_exist_ok=True)
        os.sync()  # Otherwise the first row would wait for these writes.

    def cpu(self) -> float:
        """Of the site and of all commands that have ended."""
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        # The clock of clock_getcpuclockid, which unlike /proc counts exited threads exactly.
        site = time.clock_gettime(~self.sites[0].pid << 3 | 2)
        return commands.ru_utime + commands.ru_stime + site

    def timed[T](self, work: Callable[..., T], *args: object) -> tuple[T, Took]:
        cpu, started = self.cpu(), time.monotonic()
        return work(*args), Took(time.monotonic() - started, self.cpu() - cpu)

    def reports(self, line: str, code: int = 0) -> list[Any]:
        """The JSON objects that a command prints."""
        command = self.command(f"payswitch {line} --config site-1.toml --json")
        run = subprocess.run(command, cwd=self.folder, stdout=subprocess.PIPE, check=False)
        expect(f"the exit code of {line}", run.returncode, code)
        return list(json.loads(b"[%s]" % run.stdout.replace(b"}\n{", b"},{")))


@dataclasses.dataclass
class Bench:
    args: argparse.Namespace
    records: int
    stack: contextlib.ExitStack

    def input(self, name: str) -> Path:
        folder: Path = self.args.keep / f"{name}-{self.records}-{TODAY}"
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=self.args.keep) as draft:
                command = [self.args.tools / "examples/bill_input", f"{draft}/input"]
                subprocess.check_call([*command, str(self.records), *INPUTS[name].split()])
                Path(draft, "input").rename(folder)
            os.sync()
        return folder

    def site(self, books: str | None = None, service: str | None = None) -> Site:
        programs = (self.args.bin_dir / "payswitch", self.args.tools / "loadgen")
        site = Site(Setup(*programs, service=service, port_base=self.args.port_base), self.stack)
        if books:
            (site.folder / "input").symlink_to(self.input(books))
        return site

    def check_bills(self, reports: list[Any]) -> None:
        expect("rows", sum(it["bill"]["lines"] for it in reports), self.records - 1)
        expect("findings", sum((Counter(it["counts"]) for it in reports), Counter[str]()), FINDINGS)

    def files(self) -> Rows:
        site = self.site("day")
        site.restart(f"{FEES % ACCOUNT}{CSV_BILL}clearing_days = 0\n")
        for kind, name in BILLS.items():
            account = "ownCNY" if kind == "csv" else ACCOUNT
            line = f"reconcile --dir input/books --service {kind} --account {account} --day {DAY}"
            reports, took = site.timed(site.reports, f"{line} --bill input/{kind}-{ACCOUNT}.csv", 1)
            self.check_bills(reports)
            yield f"`reconcile --dir`, {name} bill", took

    def duckdb(self) -> Rows:
        site = self.site("day")
        site.run(f"payswitch books --dir input/books export --from {YEAR_AGO} --out books.csv")
        (site.folder / "bill.csv").symlink_to(f"input/csv-{ACCOUNT}.csv")
        command = [sys.executable, "-c", JOIN]
        found, took = site.timed(lambda: subprocess.check_output(command, cwd=site.folder))
        expect("differences", int(found), len(FINDINGS))
        yield "DuckDB's join of the CSV bill and the books as CSV", took

    def timer(self, books: str, accounts: str) -> Rows:
        """Runs the hourly command, with each account's bill as if it were already downloaded."""
        site = self.site(books)
        stored, bills = site.folder / "data/site-1/bills", [*site.folder.glob("input/wechatpay-*")]
        for bill in bills:
            for folder in ("results", bill.stem):
                (stored / folder).mkdir(parents=True, exist_ok=True)
            (stored / bill.stem / f"{DAY}.txt").symlink_to(bill)
            kind, account = bill.stem.split("-")
            results = {"service": kind, "account": account, "expected": [str(DAY)], "days": {}}
            (stored / f"results/{bill.stem}.json").write_text(json.dumps(results))
        site.restart("".join(FEES % bill.stem.split("-")[1] for bill in bills))
        site.add_books()
        reports, took = site.timed(site.reports, "reconcile", 1)
        expect("accounts", len(reports), len(bills))
        self.check_bills(reports)
        yield f"`reconcile` through a site, {accounts}", took
        [statement], took = site.timed(site.reports, f"statement --from {DAY} --to {DAY}", 1)
        expect("fees", statement["total"]["fees"], sum(it["bill"]["fees"] for it in reports))
        yield f"All merchants' statement with fees for that day, {accounts}", took

    def one_account(self) -> Rows:
        return self.timer("day", "one account")

    def accounts(self) -> Rows:
        return self.timer("accounts", "2,000 accounts")

    def totals(self) -> Rows:
        site, stop = self.site("today"), threading.Event()
        site.add_books()
        line = f"books totals --dir input/books --mch {SHOP} --day {TODAY} --utc-offset +08:00"
        [expected] = site.reports(line)

        def median() -> Took:
            path = f"/v1/totals/{SHOP}?day={TODAY}&{ZONE}"
            runs = [site.timed(site.api, "GET", path) for _ in range(21)]
            for totals, _ in runs:
                expect("the shop's totals", totals["groups"], expected["groups"] or "some")
            return sorted((took for _, took in runs), key=lambda it: it.wall)[len(runs) // 2]

        def search() -> set[str]:
            # A full page would end the search early.
            path, ends = f"/v1/books/lines?id_suffix={ID_END}&limit=1000", set[str]()
            after = ""
            while after or not stop.is_set():
                page = site.admin(path + after)
                ends |= {it["channel_ref"][-4:] for it in page["lines"]}
                goes_on = "next" in page and not (ends and stop.is_set())
                after = f"&after={page['next']}" if goes_on else ""
            return ends

        yield "A shop's totals of a day", median()
        with ThreadPoolExecutor() as pool:
            searching = pool.submit(search)
            try:
                beside = median()
            finally:
                stop.set()
            expect("the ends of the IDs", searching.result(), {ID_END})
        yield "The same, beside an operator's search by the end of an ID", Took(beside.wall)

    def overview(self) -> Rows:
        site = self.site("today")
        site.add_books()
        for name in ("first load", "reload"):
            totals, took = site.timed(site.admin, f"/v1/books/totals?day={TODAY}&{ZONE}&by=channel")
            expect("payments", totals["groups"][0]["paid_count"], self.records - self.records // 50)
            yield f"The totals of the console's Overview, {name}", took

    def year(self) -> Rows:
        site = self.site("year")
        site.add_books()
        [page], took = site.timed(site.reports, "books list --number order-0")
        expect("orders", [it["out_trade_no"] for it in page["lines"]], ["order-0"])
        yield "Finding the oldest order ID in a year of books", took
        line = f"books export --from {YEAR_AGO} --to {DAY + timedelta(days=1)} --utc-offset +08:00"
        _, took = site.timed(site.run, f"payswitch {line} --config site-1.toml --out year.csv")
        with (site.folder / "year.csv").open("rb") as export:
            expect("exported records", sum(1 for _ in export) - 1, self.records)
        yield "Exporting that year as CSV", took

    def webhooks(self) -> Rows:
        rate, secret = max(self.records // 3000, 10), base64.b64encode(os.urandom(32)).decode()
        for state in ("live", "dead"):
            site = self.site()
            port = site.base + 92
            if state == "live":
                (site.folder / "nginx.conf").write_text(NGINX % port)
                command = [self.args.nginx, "-p", site.folder, "-c", "nginx.conf", "-e", "stderr"]
                self.stack.callback(self.stack.enter_context(subprocess.Popen(command)).kill)
            site.restart(
                f"[[webhooks]]\nname = 'all'\nurl = 'http://127.0.0.1:{port}/webhook'\n"
                f"secret = 'whsec_{secret}'\nmerchants = ['*']\n"
            )
            load = f"--rate {rate} --duration 30 --http 127.0.0.1:{site.base + 6} --notify"
            site.start_load(load).wait()
            result = site.result()
            expect("99.9% were paid", site.paid() >= 0.999 * result["sales"]["offered"], True)
            expect("events were delivered", delivered(site) > 0.9 * site.paid(), state == "live")
            p99 = result["outcome_latency_us"]["p99"] / 1e6
            yield f"Payments' p99, with a {state} `[[webhooks]]` receiver", Took(p99)
            self.stack.close()

    def screens(self) -> Rows:
        site = self.site("today", service="wechatpay")
        config, callbacks = site.folder / "site-1.toml", f"127.0.0.1:{site.base + 4}"
        # The checkout needs QR orders instead of barcode payments.
        text = config.read_text().replace('"code"', '"order"').replace("MICROPAY", "QR_CODE")
        config.write_text(f"{text}[notices]\nlisten = '{callbacks}'\npublic = 'http://{callbacks}'")
        site.enable_checkout()
        site.add_books()
        link = {"amount": 1250, "currency": "CNY", "subject": "Latte"}
        link["time_expire"] = int(time.time() + 3600) * 1000
        checkout = site.api("PUT", f"/v1/links/{SHOP}/link", link)["url"]
        yield "The checkout's first screen", Took(first_screen(checkout, "#pay-wechatpay:enabled"))
        portal = site.api("POST", f"/v1/portal-sessions/{SHOP}", {"user": "owner"})["url"]
        yield "The portal's first screen", Took(first_screen(portal, ".summary"))
        console = site.run("payswitch admin --config site-1.toml console").split()[0]
        yield "The console's first screen", Took(first_screen(console, ".takings"))


FEATURES = (
    *(Bench.files, Bench.duckdb, Bench.one_account, Bench.accounts, Bench.totals),
    *(Bench.overview, Bench.year, Bench.webhooks, Bench.screens),
)


def duration(seconds: float | None) -> str:
    if seconds is None:
        return "–"
    return f"{seconds:.1f} s" if seconds >= 1 else f"{seconds * 1e3:.{int(seconds < 0.01)}f} ms"


def parse_arguments() -> argparse.Namespace:
    formatter, names = argparse.RawDescriptionHelpFormatter, [it.__name__ for it in FEATURES]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=formatter)
    parser.add_argument("bin_dir", nargs="?", type=Path, default=RELEASE, help="has payswitch")
    parser.add_argument("--records", type=int, default=600_000, help="the smaller size")
    parser.add_argument("--only", default=names, type=lambda it: it.split(","), help=str(names))
    parser.add_argument("--keep", type=Path, help="keep the input here, for other runs today")
    parser.add_argument("--tools", type=Path, default=RELEASE, help="has loadgen and examples/")
    parser.add_argument("--nginx", default="nginx", help="the program")
    parser.add_argument("--port-base", type=int, default=31_000)
    args = parser.parse_args()
    if set(args.only) - set(names) or args.records < 2_000:
        parser.error(f"--only takes {','.join(names)}, and --records at least 2000")
    for name, tool in {"duckdb": "duckdb", "webhooks": args.nginx, "screens": "chromium"}.items():
        find = importlib.util.find_spec if name == "duckdb" else shutil.which
        if name in args.only and not find(tool):
            parser.error(f"{tool} is missing: install it, or leave {name} out with --only")
    return args


def main() -> None:
    args = parse_arguments()
    sizes = (args.records, 10 * args.records)
    print("| Feature |" + "".join(f" {size:,} records | CPU time |" for size in sizes))
    print("|---" * 5 + "|")
    with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
        args.keep = (args.keep or Path(scratch)).resolve()
        args.keep.mkdir(parents=True, exist_ok=True)
        for feature in (it for it in FEATURES if it.__name__ in args.only):
            rows: dict[str, list[str]] = {}
            for size in sizes:
                with contextlib.ExitStack() as stack:
                    for name, took in feature(Bench(args, size, stack)):
                        rows.setdefault(name, []).extend(map(duration, (took.wall, took.cpu)))
            for name, cells in rows.items():
                print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
