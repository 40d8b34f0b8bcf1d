#!/usr/bin/env python3
"""Compares payswitch with the servers that could store its payments, each at its best.

A payment is two records of 256 bytes, written one after the other and each flushed to disk
before it is acknowledged. A client has one payment in flight. Every server is measured with one
client, at its best concurrency, and with an application that batches many payments into each
request. The servers run on loopback, and clients connect to the node that leads their data.

    cargo build --release
    go build -C benches/peers/client -o ../../../target/peers-client
    benches/peers/peers.py
    benches/peers/peers.py --round-trip-ms 30 --load clients=256 --load clients=256,batch=16

The default loads were the best on two cores. To tune a server for another machine:

    benches/peers/peers.py --only postgres-2 --load clients=64 --load clients=128,commit_delay=500

Short runs end before any background work begins, and the peers' maintenance is off. --sustained
turns it on, and gives each load one run of ten minutes on new servers:

    benches/peers/peers.py --sustained --only payswitch-3,nats-3,postgres-2 --mode requests

PATH must have PostgreSQL's programs, redis-server 7.2, etcd and nats-server 2.15, or later ones.
A server that is missing or fails is named, and the exit code is 3. Needs Python 3.15.
For results and caveats, see docs/internals/benchmarks.md.
"""

import abc
import argparse
import contextlib
import copy
import dataclasses
import functools
import http.client
import json
import math
import os
import pathlib
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

TARGET = pathlib.Path(__file__).resolve().parents[2] / "target"
CLOCK = os.sysconf("SC_CLK_TCK")
# Go servers trade memory for less garbage collection.
GO_SERVER = {"GOGC": "400", **os.environ}
# The relay's TCP timers fire up to this much late. It is deducted, in favour of the peers.
TCP_LATENESS_MS = 1.5
MODES = ("one", "requests", "batched")
FREE_BYTES_MIN = 2 << 30

Row = dict[str, Any]


@dataclasses.dataclass(frozen=True)
class Load:
    clients: int
    batch: int = 1  # Clients that share a request. payswitch has no such request.
    commit_delay: int = 0  # PostgreSQL's, in microseconds.
    streams: int = 1  # Of NATS.
    threads: int = 1  # Of the peers' client.

    @classmethod
    def parse(cls, text: str) -> Load:
        load = cls(**{key: int(value) for key, value in (pair.split("=") for pair in text.split(","))})
        if min(load.clients, load.batch, load.streams, load.threads) < 1 or load.clients % load.batch:
            raise argparse.ArgumentTypeError("counts must be positive, and clients a multiple of batch")
        return load

    def mode(self) -> str:
        return "one" if self.clients == 1 else "requests" if self.batch == 1 else "batched"

    def settings(self) -> str:
        return ", ".join(f"{field.name}={getattr(self, field.name)}" for field in dataclasses.fields(self)[1:]
                         if getattr(self, field.name) != field.default)


class Skip(Exception):
    """This peer cannot be measured here; why."""


def find(name: str) -> str:
    path = shutil.which(name)
    if path is None:
        raise Skip(f"{name} is not installed")
    return path


def capture(command: Sequence[object], **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False, **options)


def cpu_of(pids: set[int]) -> float:
    """CPU seconds of processes and their children that have ended or run."""
    total, parents, of = 0, {}, {}
    for entry in os.listdir("/proc"):
        if entry.isdigit():
            try:
                fields = pathlib.Path(f"/proc/{entry}/stat").read_text().rsplit(") ", 1)[1].split()
            except (OSError, IndexError):
                continue
            parents[int(entry)] = int(fields[1])
            of[int(entry)] = sum(int(field) for field in fields[11:15])
    for pid, ticks in of.items():
        at = pid
        while at in parents and at not in pids:
            at = parents[at]
        total += ticks if at in pids else 0
    return total / CLOCK


class Servers:
    """Processes of one peer and their folder."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="peers-", dir=args.folder))
        os.chmod(self.folder, 0o755)
        self.running: list[subprocess.Popen[Any]] = []
        self.relay: subprocess.Popen[Any] | None = None
        # payswitch takes the first hundred.
        self.next_port: int = args.port_base + 100

    def ports(self, count: int) -> list[int]:
        self.next_port += count
        ports = list(range(self.next_port - count, self.next_port))
        for port in ports:
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError as error:
                raise Skip(f"{error}: choose another --port-base") from error
        return ports

    def distant(self, targets: list[int], lateness_ms: float = TCP_LATENESS_MS) -> list[int]:
        """For each target, a port that reaches it with --round-trip-ms of delay."""
        if not self.args.round_trip_ms:
            return targets
        control, *ports = self.ports(len(targets) + 1)
        links = [f"--link=1>{at}=127.0.0.1:{port}=127.0.0.1:{target}"
                 for at, (port, target) in enumerate(zip(ports, targets), 2)]
        loadgen = find(str(self.args.binaries / "loadgen"))
        self.relay = self.start([loadgen, "wan", "--control", f"127.0.0.1:{control}", *links])
        self.wait("the relay", lambda: listens(control))
        with socket.create_connection(("127.0.0.1", control), timeout=5) as connection:
            connection.sendall(f"set 1-* delay={self.args.round_trip_ms / 2 - lateness_ms}ms\n".encode())
            if (response := connection.makefile().readline().strip()) != "ok":
                raise Skip(f"the relay: {response}")
        return ports

    def start(self, command: Sequence[object], **options: Any) -> subprocess.Popen[Any]:
        with open(self.folder / f"out-{len(self.running)}", "wb") as log:
            process = subprocess.Popen(
                [str(word) for word in command], stdin=subprocess.DEVNULL, stdout=log,
                stderr=subprocess.STDOUT, start_new_session=True, **options)
        self.running.append(process)
        return process

    def wait(self, what: str, holds: Callable[[], bool], seconds: float = 30) -> None:
        until = time.monotonic() + seconds
        while not holds():
            if time.monotonic() > until or any(p.poll() is not None for p in self.running):
                tails = [path.read_text(errors="replace")[-300:] for path in self.folder.glob("out-*")]
                raise Skip(f"{what} does not come up: {' '.join(' '.join(tails).split())[-300:]}")
            time.sleep(0.05)

    def drive(self, command: Sequence[object], **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs a client. A long run is stopped before it fills the disk."""
        words = [str(word) for word in command]
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **options) as client:
            try:
                while shutil.disk_usage(self.folder).free > FREE_BYTES_MIN:
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        output = client.communicate(timeout=1)
                        return subprocess.CompletedProcess(words, client.returncode, *output)
            finally:
                client.kill()
        raise Skip("the disk is nearly full: lower --seconds, or choose another --folder")

    def pids(self) -> set[int]:
        return {process.pid for process in self.running if process is not self.relay}

    def end(self, stop: signal.Signals) -> None:
        for process in self.running:
            process.send_signal(stop)
        until = time.monotonic() + 10
        for process in self.running:
            try:
                process.wait(max(0, until - time.monotonic()))
            except subprocess.TimeoutExpired:
                pass
            try:
                os.killpg(process.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass
            process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def percentile(sorted_values: list[int], share: float) -> int:
    return sorted_values[min(len(sorted_values) - 1, int(len(sorted_values) * share))]


def figures(latencies_us: list[int], seconds: float) -> Row:
    if not latencies_us:
        raise Skip("no payment ended")
    ordered = sorted(latencies_us)
    return {"rate": len(ordered) / seconds, "p50": percentile(ordered, 0.5) / 1e3,
            "p99": percentile(ordered, 0.99) / 1e3}


class Peer(abc.ABC):
    name: str
    version = ""
    # The data is discarded, so there is no need for a clean shutdown.
    stop = signal.SIGKILL

    def __init__(self, nodes: int, *best: Load) -> None:
        self.nodes, self.loads = nodes, [Load(1), *best]

    @abc.abstractmethod
    def start(self, servers: Servers) -> None: ...

    @abc.abstractmethod
    def run(self, servers: Servers, load: Load, seconds: float, run: int) -> Row | None:
        """None if this load does not apply."""


class Store(Peer):
    """A peer that the Go client writes to."""

    kind: str

    @abc.abstractmethod
    def leaders(self, load: Load) -> list[int]:
        """The ports that the client connects to."""

    def run(self, servers: Servers, load: Load, seconds: float, run: int) -> Row | None:
        addresses = ",".join(f"127.0.0.1:{port}" for port in self.leaders(load))
        done = servers.drive(
            [find(str(servers.args.client)), "-clients", load.clients, "-batch", load.batch, "-run", run,
             f"-duration={seconds}s", f"-replicated={self.nodes > 1}", self.kind, addresses],
            env={"GOMAXPROCS": str(load.threads), "PGOPTIONS": f"-c commit_delay={load.commit_delay}"})
        if done.returncode:
            raise Skip(f"the client: {done.stderr.strip()[-300:]}")
        return dict(json.loads(done.stdout))


class Disk(Peer):
    """The floor: two appends of 512 bytes, each with fdatasync, by one process."""

    name = "disk alone: write, fdatasync"

    def start(self, servers: Servers) -> None:
        (servers.folder / "floor").write_bytes(bytes(32 << 20))

    def run(self, servers: Servers, load: Load, seconds: float, run: int) -> Row | None:
        if load.clients > 1:
            return None
        with open(servers.folder / "floor", "r+b", buffering=0) as file:
            os.fsync(file)
            latencies, until = [], time.monotonic() + seconds
            while (began := time.monotonic()) < until:
                for _ in range(2):
                    file.write(b"x" * 512)
                    os.fdatasync(file)
                latencies.append(round((time.monotonic() - began) * 1e6))
        return figures(latencies, seconds)


class Postgres(Store):
    """A row for each record, with a primary key. A commit waits for the standby's disk, if any."""

    name, kind = "PostgreSQL", "postgres"
    # The immediate shutdown also ends the backends and frees the shared memory.
    stop = signal.SIGQUIT

    def __init__(self, nodes: int, *best: Load) -> None:
        super().__init__(nodes, *best)
        # It refuses to run as root.
        nobody = {"user": "nobody", "group": "nogroup", "extra_groups": []}
        self.options: dict[str, Any] = {"cwd": "/", **(nobody if os.geteuid() == 0 else {})}

    def serve(self, servers: Servers, create: list[str], port: int, **more: str) -> None:
        data = servers.folder / f"data-{port}"
        data.mkdir(mode=0o700)
        if "user" in self.options:
            shutil.chown(data, "nobody")
        made = capture([find(create[0]), *create[1:], "-D", data], **self.options)
        if made.returncode:
            raise Skip(f"{create[0]}: {made.stderr.strip()[-200:]}")
        settings = {"port": port, "listen_addresses": "127.0.0.1", "unix_socket_directories": "",
                    "fsync": "on", "synchronous_commit": "on", "full_page_writes": "on",
                    "shared_buffers": "1GB", "max_wal_size": "8GB",
                    "autovacuum": "on" if servers.args.sustained else "off",
                    "max_connections": 10 + max(load.clients // load.batch for load in self.loads), **more}
        flags = [f"--{key}={value}" for key, value in settings.items()]
        servers.start([find("postgres"), "-D", data, *flags], **self.options)

    def sql(self, statement: str) -> str:
        command = [find("psql"), "-XAtc", statement, *self.url]
        return capture(command).stdout.strip()

    def start(self, servers: Servers) -> None:
        port, standby = servers.ports(2)
        self.port = port
        self.url = ["-h", "127.0.0.1", "-p", str(port), "-U", "bench", "postgres"]
        self.serve(servers, ["initdb", "--no-sync", "-A", "trust", "-U", "bench"], port,
                   synchronous_standby_names="standby" if self.nodes > 1 else "")
        servers.wait("PostgreSQL", lambda: self.sql("SELECT 1") == "1")
        if self.nodes > 1:
            (primary,) = servers.distant([port])
            self.serve(servers, ["pg_basebackup", "--no-sync", "-c", "fast", *self.url[:-1], "-R"], standby,
                       primary_conninfo=f"host=127.0.0.1 port={primary} user=bench application_name=standby")
            servers.wait("the standby", lambda: self.sql("SELECT sync_state FROM pg_stat_replication") == "sync")
        self.sql("CREATE TABLE records (id bigint PRIMARY KEY, record bytea)")
        self.version = self.sql("SHOW server_version").split()[0]

    def leaders(self, load: Load) -> list[int]:
        return [self.port]

    def run(self, servers: Servers, load: Load, seconds: float, run: int) -> Row | None:
        if load.clients > 1:
            return super().run(servers, load, seconds, run)
        # pgbench is a tenth faster than the Go client with one connection, and slower with many.
        script, log = servers.folder / "payment.sql", servers.folder / f"log{run}"
        script.write_text(2 * f"\\set id :id + 1\nINSERT INTO records VALUES (:id, '{'r' * 256}');\n")
        done = capture([find("pgbench"), "-n", "-M", "prepared", "-T", seconds, "-D", f"id={run << 48}",
                        "-f", script, "-l", "--log-prefix", log, *self.url])
        if done.returncode:
            raise Skip(f"pgbench: {done.stderr.strip()[-300:]}")
        lines = next(servers.folder.glob(f"{log.name}.*")).read_text().splitlines()
        latencies = [int(line.split()[2]) for line in lines[len(lines) // 5 :]]
        return figures(latencies, sum(latencies) / 1e6)


class Redis(Store):
    """A key for each payment, with appendfsync always. WAITAOF waits for the replica's disk, if any."""

    name, kind = "Redis", "redis"

    @staticmethod
    def serve(servers: Servers, port: int, *more: object) -> None:
        data = servers.folder / f"data-{port}"
        data.mkdir()
        maintenance = (["--maxmemory", servers.args.retain_mib << 20, "--maxmemory-policy", "allkeys-random"]
                       if servers.args.sustained else ["--auto-aof-rewrite-percentage", 0])
        servers.start([find("redis-server"), "--port", port, "--bind", "127.0.0.1", "--dir", data, "--save", "",
                       "--appendonly", "yes", "--appendfsync", "always", *maintenance,
                       "--repl-diskless-sync-delay", 0, *more])
        servers.wait("Redis", lambda: listens(port))

    def start(self, servers: Servers) -> None:
        self.port, replica = servers.ports(2)
        self.version = capture([find("redis-server"), "--version"]).stdout.split("v=")[1].split()[0]
        self.serve(servers, self.port)
        if self.nodes > 1:
            self.serve(servers, replica, "--replicaof", "127.0.0.1", *servers.distant([self.port]))
            cli, probe = [find("redis-cli"), "-p", self.port], "SET probe 1\nWAITAOF 1 1 300\n"
            servers.wait("the replica", lambda: capture(cli, input=probe).stdout.split() == ["OK", "1", "1"])

    def leaders(self, load: Load) -> list[int]:
        return [self.port]


class Etcd(Store):
    """A key for each payment, on a majority's disks."""

    name, kind = "etcd", "etcd"

    def start(self, servers: Servers) -> None:
        etcd, ports = find("etcd"), servers.ports(2 * self.nodes)
        self.ports, peers = ports[: self.nodes], ports[self.nodes :]
        advertised = [f"http://127.0.0.1:{port}" for port in servers.distant(peers)]
        cluster = ",".join(f"n{at}={url}" for at, url in enumerate(advertised))
        for at, (client, peer) in enumerate(zip(self.ports, peers)):
            urls = [f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"]
            servers.start([etcd, "--name", f"n{at}", "--data-dir", servers.folder / f"n{at}",
                           "--listen-client-urls", urls[0], "--advertise-client-urls", urls[0],
                           "--listen-peer-urls", urls[1], "--initial-advertise-peer-urls", advertised[at],
                           "--initial-cluster", cluster, "--quota-backend-bytes", 8 << 30,
                           "--auto-compaction-retention", "1m" if servers.args.sustained else "0",
                           "--max-txn-ops", 4096, "--log-level", "error"], env=GO_SERVER)
        servers.wait("etcd", lambda: all(listens(port) for port in self.ports))
        self.version = capture([etcd, "--version"]).stdout.split()[2]
        servers.wait("etcd's leader", lambda: any(map(self.leads, self.ports)))

    @staticmethod
    def leads(port: int) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
        try:
            connection.request("GET", "/metrics")
            return b"\netcd_server_is_leader 1" in connection.getresponse().read()
        except OSError:
            return False
        finally:
            connection.close()

    def leaders(self, load: Load) -> list[int]:
        return list(filter(self.leads, self.ports))


class Nats(Store):
    """A message for each record. Without sync_interval always, NATS acknowledges before it flushes."""

    name, kind = "NATS JetStream", "nats"

    def start(self, servers: Servers) -> None:
        nats, ports = find("nats-server"), servers.ports(2 * self.nodes)
        self.version = capture([nats, "--version"]).stdout.split()[-1].lstrip("v")
        self.ports, routes = ports[: self.nodes], ports[self.nodes :]
        advertised = [f"127.0.0.1:{port}" for port in servers.distant(routes)]
        for at, (client, route) in enumerate(zip(self.ports, routes)):
            others = ", ".join(f'"nats://{address}"' for address in advertised if address != advertised[at])
            cluster = (f'cluster {{ name: c, listen: "127.0.0.1:{route}", advertise: "{advertised[at]}", '
                       f"routes: [{others}] }}")
            config = servers.folder / f"n{at}.conf"
            config.write_text(
                f'server_name: n{at}\nlisten: "127.0.0.1:{client}"\n'
                f'jetstream {{ store_dir: "{servers.folder}/n{at}", sync_interval: always }}\n'
                + (cluster if self.nodes > 1 else ""))
            servers.start([nats, "-c", config], env=GO_SERVER)
        servers.wait("NATS", lambda: all(listens(port) for port in self.ports))
        streams = max(load.streams for load in self.loads)
        max_bytes = (servers.args.retain_mib << 20) // streams if servers.args.sustained else 0
        for number in range(streams):
            servers.wait("the stream", functools.partial(self.create, number, max_bytes or -1))

    def create(self, number: int, max_bytes: int) -> bool:
        config = {"name": f"PAY{number}", "subjects": [f"pay.{number}"], "storage": "file", "max_bytes": max_bytes,
                  "num_replicas": self.nodes, "allow_batched" if self.nodes > 1 else "allow_atomic": True}
        return "config" in self.ask(f"CREATE.PAY{number}", json.dumps(config))

    def leader(self, number: int) -> int:
        """The client port of a stream's leader."""
        name = self.ask(f"INFO.PAY{number}").get("cluster", {}).get("leader") if self.nodes > 1 else "n0"
        if not name:
            raise Skip(f"stream {number} has no leader")
        return self.ports[int(name[1:])]

    def ask(self, subject: str, body: str = "") -> Row:
        with socket.create_connection(("127.0.0.1", self.ports[0]), timeout=1) as connection:
            connection.sendall('CONNECT {"verbose":false}\r\nSUB _INBOX.a 1\r\n'
                               f"PUB $JS.API.STREAM.{subject} _INBOX.a {len(body)}\r\n{body}\r\n".encode())
            try:
                return next((json.loads(line) for line in connection.makefile() if line.startswith("{")), {})
            except OSError:
                return {}

    def leaders(self, load: Load) -> list[int]:
        return list(map(self.leader, range(load.streams)))


class Payswitch(Peer):
    """The switch with its simulated channel in a process of its own, `loadgen run --closed N`."""

    name = "payswitch"

    def start(self, servers: Servers) -> None:
        switch, self.loadgen = servers.args.binaries / "payswitch", servers.args.binaries / "loadgen"
        for binary in (switch, self.loadgen):
            if not binary.exists():
                raise Skip(f"{binary} is not built: cargo build --release")
        self.folder, base = servers.folder / "d", servers.args.port_base
        made = capture([switch, "init", "--dir", self.folder, "--merchants", "200", "--sites",
                        str(self.nodes), "--port-base", str(base)])
        if made.returncode:
            raise Skip("payswitch init: " + made.stderr.strip())
        # The packaged service cannot keep idle cores awake.
        for config in self.folder.glob("site-*.toml"):
            config.write_text(config.read_text().replace("[worker]\n", "[worker]\nawake_from_rate = 0\n"))
        if servers.args.round_trip_ms:
            self.separate(servers)
        servers.start([self.loadgen, "channel", "--config", self.folder / "channel.toml"])
        for site in range(1, self.nodes + 1):
            servers.start([switch, "serve", "--config", self.folder / f"site-{site}.toml"])
        self.version = capture([switch, "--version"]).stdout.split()[1]
        # Elections and the moves of shards to their sites take a number of round trips.
        time.sleep(3 + servers.args.round_trip_ms / 15)

    def separate(self, servers: Servers) -> None:
        """Routes the traffic between the sites through the relay."""
        peers = [servers.args.port_base + 10 * at + 1 for at in range(self.nodes)]
        pairs = [(at, port) for at in range(self.nodes) for port in peers if port != peers[at]]
        relayed = dict(zip(pairs, servers.distant([port for _, port in pairs], lateness_ms=0)))
        section = f"[replication]\nround_trip_ms = {servers.args.round_trip_ms}"
        for at in range(self.nodes):
            config = self.folder / f"site-{at + 1}.toml"
            text = config.read_text().replace("[replication]", section)
            for port in peers:
                text = text.replace(f':{port}"', f':{relayed.get((at, port), port)}"')
            config.write_text(text)

    def run(self, servers: Servers, load: Load, seconds: float, run: int) -> Row | None:
        if load.batch > 1:
            return None
        out = servers.folder / f"run-{run}.json"
        done = servers.drive([self.loadgen, "run", "--config", self.folder / "gateway.toml", "--closed",
                              load.clients, "--duration", seconds, "--warmup", seconds / 5, "--json", out])
        if not out.exists():
            raise Skip("loadgen: " + done.stderr.strip()[-300:])
        told = json.loads(out.read_text())
        offered, paid = told["sales"]["offered"], told["sales"]["completed"]
        if paid != offered:
            print(f"# payswitch: {offered - paid} of {offered} payments not paid", file=sys.stderr)
        if servers.args.sustained:
            print(f"# payswitch: {told['sustained']['reason']}", file=sys.stderr)
        # What was not paid is infinitely slow.
        p50, p99 = (float("inf") if us is None else us / 1e3
                    for us in (told["outcome_latency_us"]["p50"], told["outcome_latency_us"]["p99"]))
        return {"rate": told["completed_rate"], "p50": p50, "p99": p99}


def tuned_peers() -> dict[str, Peer]:
    """Each server with its number of nodes, and its best loads without and with batches."""
    return {
        "disk": Disk(1),
        "payswitch-1": Payswitch(1, Load(4096)),
        "postgres": Postgres(1, Load(64, commit_delay=200, threads=2), Load(8192, batch=2048)),
        "redis": Redis(1, Load(512), Load(8192, batch=2048)),
        "etcd-1": Etcd(1, Load(256), Load(4096, batch=512)),
        "nats-1": Nats(1, Load(64, streams=8), Load(4000, batch=1000, streams=4)),
        "payswitch-3": Payswitch(3, Load(4096)),
        "postgres-2": Postgres(2, Load(64, threads=2), Load(8192, batch=2048)),
        "redis-2": Redis(2, Load(512), Load(4096, batch=1024)),
        "etcd-3": Etcd(3, Load(512), Load(4096, batch=256)),
        "nats-3": Nats(3, Load(4096, streams=3), Load(4096, batch=512)),
    }


def measure(peer: Peer, args: argparse.Namespace) -> list[Row]:
    servers, rows = Servers(args), []
    try:
        peer.start(servers)
        for run, load in enumerate(peer.loads):
            # No run pays for the dirty pages of an earlier one.
            os.sync()
            seconds = args.seconds if load.clients > 1 else math.ceil(args.seconds / 3)
            before = cpu_of(servers.pids())
            result = peer.run(servers, load, seconds, run)
            if result is None:
                continue
            if not result["rate"]:
                raise Skip("no payment completed")
            if result["p50"] < 2 * (args.round_trip_ms - 2 * TCP_LATENESS_MS):
                raise Skip(f"p50 is {result['p50']} ms: its writes do not wait for a distant node")
            # The load ran for the whole time, warm-up too.
            result["cpu_us"] = (cpu_of(servers.pids()) - before) / (result["rate"] * seconds) * 1e6
            rows.append({"peer": peer.name, "version": peer.version, "nodes": peer.nodes, "load": load, **result})
            print(f"# {peer.name} ({peer.nodes}): {result['rate']:.0f} payments/s, p99 {result['p99']:.1f} ms, "
                  f"{load.clients} clients {load.settings()}", file=sys.stderr)
    finally:
        servers.end(peer.stop)
    return rows


def measure_apart(peer: Peer, args: argparse.Namespace) -> Iterator[Row]:
    """Starts new servers for each load, so that none inherits the maintenance of another's data."""
    for load in peer.loads:
        alone = copy.copy(peer)
        alone.loads = [load]
        yield from measure(alone, args)


def medians(measured: list[Row]) -> list[Row]:
    """One row for each peer and load."""
    groups: dict[tuple[str, int, Load], list[Row]] = {}
    for row in measured:
        groups.setdefault((row["peer"], row["nodes"], row["load"]), []).append(row)
    rows = []
    for group in groups.values():
        middle = {key: statistics.median(row[key] for row in group) for key in ("rate", "p50", "p99", "cpu_us")}
        rates = [row["rate"] for row in group]
        rows.append({**group[0], **middle, "least": min(rates), "most": max(rates)})
    return rows


def print_table(title: str, rows: list[Row]) -> None:
    """Prints each server's best row: single nodes, then replicated ones, the fastest first."""
    if not rows:
        return
    best: dict[tuple[str, bool], Row] = {}
    for row in sorted(rows, key=lambda row: (row["nodes"] > 1, -row["rate"])):
        best.setdefault((row["peer"], row["nodes"] > 1), row)
    print(f"### {title}\n\n| Server | Nodes | Clients | Settings | Payments/s | p50, ms | p99, ms "
          "| Server CPU per payment, µs | payswitch is |\n" + "|---" * 9 + "|")
    for (name, replicated), row in best.items():
        ours = best.get((Payswitch.name, replicated))
        ratio = f"{ours['rate'] / row['rate']:.2f}x" if ours and name not in (Payswitch.name, Disk.name) else "-"
        rates = f"{row['rate']:,.0f} ({row['least']:,.0f}-{row['most']:,.0f})"
        print(f"| {name} {row['version']} | {row['nodes']} | {row['load'].clients} | {row['load'].settings()} "
              f"| {rates} | {row['p50']:.2f} | {row['p99']:.2f} | {row['cpu_us']:.0f} | {ratio} |")
    print()


def print_tables(rows: list[Row]) -> None:
    concurrent = [row for row in rows if row["load"].clients > 1]
    print_table("Best against best, a request for each write", [row for row in concurrent if row["load"].batch == 1])
    if any(row["load"].batch > 1 for row in rows):
        print_table("Best against best, the peers' writes batched by the application", concurrent)
    print_table("One client", [row for row in rows if row["load"].clients == 1])


def parse_arguments() -> tuple[argparse.Namespace, dict[str, Peer]]:
    peers = tuned_peers()
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", type=Load.parse, action="append", metavar="KEY=N,...",
                        help="replaces the default loads; may be repeated. Keys: "
                        + ", ".join(field.name for field in dataclasses.fields(Load)))
    parser.add_argument("--mode", choices=MODES, action="append",
                        help="only the loads with one client, a request per write, or batches; may be repeated")
    parser.add_argument("--sustained", action="store_true",
                        help="with the peers' maintenance; defaults to one round of 600 s instead of three of 3 s")
    parser.add_argument("--retain-mib", type=int, default=1024,
                        help="with --sustained, what a node of NATS or Redis retains; 0: all (default: 1024)")
    parser.add_argument("--seconds", type=float, default=3,
                        help="length of each run, a fifth of it warm-up; one client runs for a third")
    parser.add_argument("--rounds", type=int, default=3, help="alternating rounds; the tables show medians")
    parser.add_argument("--only", default="", help=f"of {', '.join(peers)}; or replicated")
    parser.add_argument("--round-trip-ms", type=int, default=0, help="between the nodes of the replicated servers")
    parser.add_argument("--port-base", type=int, default=18_000, help="first of 120 ports")
    parser.add_argument("--binaries", type=pathlib.Path, default=TARGET / "release")
    parser.add_argument("--client", type=pathlib.Path, default=TARGET / "peers-client")
    parser.add_argument("--folder", help="where the temporary folders are made: on the disk to be measured")
    parser.add_argument("--json", type=pathlib.Path, help="write the figures here, too")
    if parser.parse_args().sustained:
        parser.set_defaults(seconds=600, rounds=1)
    args = parser.parse_args()
    if not 1 <= args.seconds <= 3600 or not 1 <= args.rounds <= 99 or args.retain_mib < 0:
        parser.error("--seconds: 1 to 3600, --rounds: 1 to 99, --retain-mib: at least 0")
    if args.round_trip_ms and not (5 <= args.round_trip_ms <= 200 and args.load):
        parser.error("--round-trip-ms: 5 to 200, and with --load, because the default loads are tuned for loopback")
    if args.round_trip_ms or args.only == "replicated":
        peers = {name: peer for name, peer in peers.items() if peer.nodes > 1}
    wanted = [name for name in args.only.split(",") if name not in ("", "replicated")] or list(peers)
    if unknown := [name for name in wanted if name not in peers]:
        parser.error(f"--only: no {', '.join(unknown)}")
    for peer in peers.values():
        peer.loads = [load for load in args.load or peer.loads if load.mode() in (args.mode or MODES)]
    if not (wanted := [name for name in wanted if peers[name].loads]):
        parser.error("--mode: these servers have no such load")
    return args, {name: peers[name] for name in wanted}


def main() -> int:
    args, peers = parse_arguments()
    # The servers have sessions of their own, so only this process can end them.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    measured: list[Row] = []
    skipped: dict[str, str] = {}
    for _ in range(args.rounds):
        for name, peer in peers.items():
            if name not in skipped:
                try:
                    measured += measure_apart(peer, args) if args.sustained else measure(peer, args)
                except Skip as reason:
                    skipped[name] = f"{name}: skipped: {reason}"
    rows = medians(measured)
    print_tables(rows)
    print("\n".join(skipped.values()))
    if args.json:
        report = {"rows": rows, "measured": measured, "skipped": skipped}
        args.json.write_text(json.dumps(report, indent=2, default=dataclasses.asdict) + "\n")
    return 3 if skipped else 0


if __name__ == "__main__":
    sys.exit(main())
