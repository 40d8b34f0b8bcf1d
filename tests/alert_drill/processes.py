"""Processes, ports and requests, all on loopback."""

import random
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

PATIENCE_S = 60
PORTS = 100
# Below the default ports, and those of the tests and of loadgen. Each is reused as late as possible.
BASES = random.sample(range(2_000, 7_000, PORTS), 50)
INTERRUPTED = threading.Event()


class Failure(Exception):
    """Why a scenario has not shown its alert."""


def address(port: int) -> str:
    return f"127.0.0.1:{port}"


def free_ports() -> int:
    """The first of `PORTS` free ones."""
    while BASES:
        base = BASES.pop()
        with suppress(OSError):
            for port in range(base, base + PORTS):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(type=kind) as probe:
                        probe.bind(("127.0.0.1", port))
            return base
    raise Failure("no free ports")


def release_ports(base: int) -> None:
    BASES.insert(0, base)


def request(port: int, path: str, put: str | None = None, token: str = "") -> str:
    """The body of a good answer; empty without one."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    connection = HTTPConnection(address(port), timeout=10)
    with closing(connection), suppress(OSError, HTTPException):
        connection.request("PUT" if put else "GET", path, put, headers)
        answer = connection.getresponse()
        if answer.status < 300:
            return answer.read().decode()
    return ""


def pause(seconds: float) -> None:
    if INTERRUPTED.wait(seconds):
        raise Failure("interrupted")


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            raise Failure(f"not within {PATIENCE_S} s: {what}")
        pause(0.2)


class Processes:
    """What runs in one folder, by name. Each writes to `NAME.out` there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, *command: str | Path) -> None:
        with (self.folder / f"{name}.out").open("w") as out:
            self.running[name] = subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=out)

    def run(self, *command: str | Path) -> None:
        self.start("command", *command)
        if self.running["command"].wait(PATIENCE_S) != 0:
            raise Failure(f"{command[0]}: {self.output('command')}")

    def output(self, name: str) -> str:
        return (self.folder / f"{name}.out").read_text()

    def stop(self, name: str) -> None:
        self.running[name].terminate()
        self.running[name].wait(PATIENCE_S)

    def kill(self, *names: str) -> None:
        for name in names:
            self.running[name].kill()
            self.running[name].wait()

    def last_words(self) -> str:
        return "".join(
            f"\n    {name}: {line}"
            for name in self.running
            for line in self.output(name).splitlines()[-4:]
        )

    def close(self) -> None:
        self.kill(*self.running)
