"""A temporary deployment on loopback, and what /proc and its metrics report about it."""

import collections
import contextlib
import dataclasses
import json
import re
import secrets
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NoReturn

RELEASE = Path(__file__).resolve().parent.parent / "target/release"
PORT_BASE = 29_000
# Only root can keep idle cores awake.
AS_PACKAGED = "[worker]\nawake_from_rate = 0\n"
WECHATPAY = """
[[channels]]
number = 2
name = "wechat"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
ca = "channels/wechat-ca.pem"
access = ["https://{address}"]

[[routes]]
methods = ["MICROPAY"]
channels = [2]
"""

# Threads whose work differs from that of others with the same first word.
WHOLE_NAMES = ("log-archive", "history-merge")

Times = collections.Counter[str]


@dataclasses.dataclass(frozen=True)
class Setup:
    payswitch: Path
    loadgen: Path
    sites: int = 1
    service: str | None = None
    port_base: int = PORT_BASE


def thread_times(processes: Iterable[subprocess.Popen[bytes]]) -> Times:
    """Nanoseconds of CPU time, by the first word of a thread's name, or by one of WHOLE_NAMES."""
    times = Times()
    for process in processes:
        for task in Path(f"/proc/{process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name = (task / "comm").read_text().strip()
                name = name if name in WHOLE_NAMES else re.split("[-:]", name)[0]
                times[name] += int((task / "schedstat").read_text().split()[0])
    return times


def wake_ups(processes: Iterable[subprocess.Popen[bytes]]) -> int:
    """How often their threads have slept."""
    count = 0
    for process in processes:
        for status in Path(f"/proc/{process.pid}/task").glob("*/status"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                count += int(re.findall(r"\nvoluntary_ctxt_switches:\s+(\d+)", status.read_text())[0])
    return count


def written_bytes(processes: Iterable[subprocess.Popen[bytes]]) -> int:
    texts = (Path(f"/proc/{process.pid}/io").read_text() for process in processes)
    return sum(int(re.findall(r"\nwrite_bytes: (\d+)", text)[0]) for text in texts)


def peak_memory(process: subprocess.Popen[bytes]) -> int:
    """In bytes."""
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) * 1024


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    until = time.monotonic() + 60
    while not holds():
        if time.monotonic() > until:
            raise SystemExit(f"waited a minute for {what}")
        time.sleep(0.1)


def fetch(request: urllib.request.Request, *handlers: urllib.request.BaseHandler) -> Any:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), *handlers)
    try:
        with direct.open(request, timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        error.add_note(error.read().decode())
        raise


class Cell:
    """A running cluster with its simulated services. It ends with `stack`."""

    def __init__(self, setup: Setup, stack: contextlib.ExitStack) -> None:
        self.setup, self.stack = setup, stack
        self.base = setup.port_base
        self.numbers = range(1, setup.sites + 1)
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        self.run(
            f"payswitch init --dir . --merchants 200 --sites {setup.sites} "
            f"--port-base {self.base}"
        )
        for config in self.folder.glob("site-*.toml"):
            config.write_text(config.read_text().replace("[worker]\n", AS_PACKAGED))
        self.simulator = self.start("loadgen channel --config channel.toml")
        account = self.add_service(setup.service) if setup.service else None
        self.sites = [self.start(f"payswitch serve --config site-{n}.toml") for n in self.numbers]
        wait_until("the sites", self.settled)
        if account:
            self.run(f"payswitch admin --config site-1.toml account * {setup.service} {account}")
            time.sleep(3)  # The sites probe the provider.

    def command(self, line: str) -> list[str]:
        program, *words = line.split()
        path = self.setup.loadgen if program == "loadgen" else self.setup.payswitch
        return [str(path.resolve()), *words]

    def run(self, line: str) -> str:
        return subprocess.check_output(self.command(line), cwd=self.folder, text=True)

    def start(self, line: str) -> subprocess.Popen[bytes]:
        with (self.folder / "output").open("ab") as log:
            process = subprocess.Popen(self.command(line), cwd=self.folder, stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def add_service(self, kind: str) -> str:
        """Starts a simulated service, routes to it, and returns its account."""
        address = f"127.0.0.1:{self.base + 91}"
        told = self.run(f"loadgen channel --config {kind}.toml --init {kind} --listen {address}")
        _, mark, printed = told.partition("[[channels]]")
        with (self.folder / "site-1.toml").open("a") as site:
            site.write(mark + printed or WECHATPAY.format(address=address))
        self.start(f"loadgen channel --config {kind}.toml")
        return str(re.findall(r"account: ([\w/]+)", told)[0])

    def restart(self, sections: str) -> None:
        """Restarts the first site, with these lines appended to its configuration."""
        config = self.folder / "site-1.toml"
        config.write_text(f"{config.read_text()}\n{sections}")
        config.chmod(0o600)  # They may have a secret.
        self.sites[0].terminate()
        self.sites[0].wait()
        self.sites[0] = self.start("payswitch serve --config site-1.toml")
        wait_until("the site", self.settled)

    def enable_checkout(self) -> None:
        """Serves the checkout and the portal without TLS, as behind a proxy."""
        listen = f"127.0.0.1:{self.base + 5}"
        for key in ("link.key", "portal.key"):
            (self.folder / key).touch(0o600)
            (self.folder / key).write_text(secrets.token_hex(32))
        self.restart(
            f"[checkout]\nlisten = '{listen}'\nurl = 'http://{listen}'\nlink_key = 'link.key'\n"
            "portal_key = 'portal.key'\nproxies = ['127.0.0.1']\nconnections_max = 3072\n"
        )

    def get(self, site: int, path: str) -> str | None:
        url = f"http://127.0.0.1:{self.base + 10 * (site - 1) + 2}{path}"
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(url, timeout=5) as answer:
                return str(answer.read().decode())
        except (urllib.error.URLError, OSError):
            return None

    def admin(self, path: str) -> Any:
        """Queries the first site as an operator."""
        certs, tls = self.folder / "certs", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname = False
        tls.load_verify_locations(certs / "ca.pem")
        tls.load_cert_chain(certs / "admin.pem", certs / "admin.key")
        url = f"https://127.0.0.1:{self.base + 3}{path}"
        return fetch(urllib.request.Request(url), urllib.request.HTTPSHandler(context=tls))

    def api(self, method: str, path: str, body: object = None) -> Any:
        """Calls the HTTP API of a single site."""
        token = (self.folder / "http.token").read_text().strip()
        data, url = json.dumps(body).encode(), f"http://127.0.0.1:{self.base + 6}{path}"
        headers = {"Authorization": f"Bearer {token}"}
        return fetch(urllib.request.Request(url, data if body else None, headers, method=method))

    def fail(self, reason: str) -> NoReturn:
        output = (self.folder / "output").read_text(errors="replace")
        raise SystemExit(f"{output[-2000:]}\n{reason}")

    def metric(self, name: str) -> list[float]:
        """For each site, the sum over all labels."""
        sums = []
        for site in self.numbers:
            text = self.get(site, "/metrics") or ""
            values = re.findall(rf"^payswitch_{name}{{.*}} (\S+)$", text, re.MULTILINE)
            if not values:
                self.fail(f"site {site} does not report payswitch_{name}")
            sums.append(sum(map(float, values)))
        return sums

    def settled(self) -> bool:
        """Whether every site is ready, reaches the provider and leads its share of the shards."""
        if any(process.poll() is not None for process in [self.simulator, *self.sites]):
            self.fail("a process exited")
        if not all(self.get(site, "/ready") for site in self.numbers):
            return False
        led = self.metric("shard_leader")
        return 0 < min(led) >= max(led) - 1 and all(self.metric("channel_up"))

    def start_load(self, options: str) -> subprocess.Popen[bytes]:
        return self.start(f"loadgen run --config gateway.toml --json run.json {options}")

    def result(self) -> dict[str, Any]:
        """The report of the finished load."""
        path = self.folder / "run.json"
        if not path.exists() or not path.stat().st_size:
            self.fail("loadgen wrote no result")
        return dict(json.loads(path.read_text()))

    def paid(self) -> int:
        """The sales that it completed."""
        return int(self.result()["sales"]["completed"])

    def wait_for_books(self, payments: float) -> None:
        wait_until("the books", lambda: min(self.metric("books_lines_total")) >= payments)
