"""The reader's side of the sandbox: a shell, an HTTP client and a webhook receiver."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import cached_property
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from standardwebhooks import Webhook

WAIT_MAX_SECONDS = 90


def wait_until[T](what: str, probe: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_MAX_SECONDS
    while not (result := probe()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)
    return result


def until_admitted(request: Callable[[], str]) -> str:
    """Repeats a request that a busy machine has rejected, as the manual tells its reader to."""

    def attempt() -> list[str]:
        response = request()
        return [] if "signing capacity" in response else [response]

    return wait_until("admission", attempt)[0]


class Response(NamedTuple):
    status: int
    location: str
    body: str


def send(method: str, url: str, body: str = "", headers: dict[str, str] | None = None) -> Response:
    target = urlsplit(url)
    with closing(HTTPConnection(target.netloc, timeout=WAIT_MAX_SECONDS)) as connection:
        path = f"{target.path}?{target.query}".removesuffix("?")
        connection.request(method, path, body.encode() or None, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.getheader("Location", ""), response.read().decode())


def order(**fields: object) -> dict[str, Any]:
    card = {"amount": 1250, "currency": "CNY", "method": "CARD", "scene": "WEB", "payer_token": "tok_1"}
    body = card | {"time_expire": int(time.time() + 1800) * 1000} | fields
    return {name: value for name, value in body.items() if value}


class Receiver:
    """Records every delivery. `respond` chooses its status."""

    def __init__(self, port: int) -> None:
        self.deliveries: list[tuple[str, dict[str, str]]] = []
        self.respond: Callable[[str, dict[str, str]], int] = lambda _body, _headers: 204
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                delivery = self.rfile.read(int(self.headers["Content-Length"])).decode(), dict(self.headers)
                self.send_response_only(receiver.respond(*delivery))
                receiver.deliveries.append(delivery)
                self.end_headers()

        Thread(target=ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever, daemon=True).start()

    def event(self, secret: str, kind: str, order_id: str) -> Any:
        """Waits for an event, and verifies its signature."""

        def find() -> Any:
            for body, headers in self.deliveries:
                event = json.loads(body)
                if (event["type"], event["data"]["out_trade_no"]) == (kind, order_id):
                    return Webhook(secret).verify(body, headers)
            return None

        return wait_until(f"{kind} of {order_id}", find)


class Sandbox:
    """One shell runs all examples, so they share variables and background jobs."""

    def __init__(self, folder: Path, programs: Path, port_base: int) -> None:
        self.folder, self.port_base = folder, port_base
        self.receiver = Receiver(port_base + 40)
        variables = {"PATH": f"{programs}:{os.environ['PATH']}", "TMPDIR": str(folder), "no_proxy": "127.0.0.1"}
        self.bash = subprocess.Popen(
            ["bash", "-euo", "pipefail"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=folder,
            env=os.environ | variables,
            process_group=0,
        )
        # Background jobs must end even if this process is killed.
        self.shell("trap 'kill -9 0' EXIT; curl() { command curl -sS \"$@\"; }")

    def close(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.bash.pid, signal.SIGKILL)
        self.bash.wait()

    def shell(self, commands: str) -> str:
        """Returns the output of commands, which must succeed."""
        assert self.bash.stdin and self.bash.stdout
        (self.folder / "example.sh").write_text(commands)
        print("source ./example.sh < /dev/null > example.out; echo", file=self.bash.stdin, flush=True)
        succeeded = self.bash.stdout.readline()
        output = (self.folder / "example.out").read_text()
        assert succeeded, f"failed: {commands}\n{output}"
        return output

    @cached_property
    def ready(self) -> Any:
        return json.loads((self.folder / "sandbox.json").read_text())

    @property
    def bearer(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.ready['http']['token']}"}

    def call(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        url = f"{self.ready['http']['url']}/v1/{path}"
        text = json.dumps(body) if body else ""
        return json.loads(until_admitted(lambda: send(method, url, text, headers or self.bearer).body))

    def outcome(self, path: str, pending: tuple[str, ...] = ("PROCESSING", "WAIT_PAYER")) -> Any:
        """Queries a payment, refund or share until its state is not pending."""
        headers = self.bearer | ({"Prefer": "wait=5"} if "WAIT_PAYER" in pending else {})

        def query() -> Any:
            response = self.call("GET", path, None, headers)
            is_pending = response.get("state") in pending or response.get("again") == "same"
            return None if is_pending else response

        return wait_until(f"the outcome of {path}", query)
