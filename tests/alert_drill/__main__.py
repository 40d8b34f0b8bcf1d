"""Causes each alert at real sites, and requires that Prometheus fires it then and not before.

Needs Python 3.15, cc and openssl. Clocks and disks go wrong for the sites' processes only.
"""

import argparse
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from deployment import ADMIN, HTTP, PROMETHEUS, Deployment
from processes import INTERRUPTED, Failure, pause, wait_until
from prometheus import Prometheus, alert_names
from scenarios import SCENARIOS, Scenario

ROOT = Path(__file__).resolve().parents[2]
# How long a sound deployment is watched.
QUIET_S = 4
# Only a bug in the switch can cause these. alerts_test.yml tests their rules.
BUG_ALERTS = {"PayswitchInvariantViolated"}


@dataclass
class Drill:
    programs: Path
    prometheus: Path
    rules: str

    def passes(self, scenario: Scenario) -> bool:
        if INTERRUPTED.is_set():
            return False
        if not set(SCENARIOS[scenario]) & set(alert_names(self.rules)):
            say("FAILED", scenario, "no such rule")
            return False
        with (
            TemporaryDirectory(prefix="alert-drill-") as folder,
            closing(Deployment(Path(folder).resolve(), self.programs)) as deployment,
        ):
            try:
                say("ok", scenario, self.play(scenario, deployment))
            except (Failure, OSError, subprocess.TimeoutExpired) as failure:
                say("FAILED", scenario, f"{failure}{deployment.last_words()}")
                return False
        return True

    def play(self, scenario: Scenario, deployment: Deployment) -> str:
        alerts, steps = set(SCENARIOS[scenario]), scenario(deployment)
        next(steps)
        prometheus = self.watch_sound(deployment, alerts)
        began = time.monotonic()
        next(steps, None)
        wait_until("the alert fires", lambda: alerts <= prometheus.fired())
        others = "".join(f", with {name}" for name in sorted(prometheus.fired() - alerts))
        return f"fired within {time.monotonic() - began:.1f} s{others}"

    def watch_sound(self, deployment: Deployment, alerts: set[str]) -> Prometheus:
        prometheus = Prometheus(deployment, deployment.port(PROMETHEUS))
        ports = [deployment.port(ADMIN, site) for site in deployment.sites]
        servers = [deployment.port(HTTP)] if "http" in deployment.running else []
        jobs = {"payswitch": ports, "payswitch-http": servers}
        prometheus.start(self.prometheus, self.rules, jobs)
        pause(QUIET_S)
        wait_until(
            "the alert is silent",
            lambda: all(map(prometheus.is_silent, alerts)) or prometheus.fired() & alerts,
        )
        if early := prometheus.fired() & alerts:
            raise Failure(f"fired without a cause: {', '.join(early)}")
        return prometheus


def say(verdict: str, scenario: Scenario, text: str) -> None:
    alerts = ", ".join(SCENARIOS[scenario])
    print(f"{verdict:8}{alerts} ({scenario.__name__}): {text}\n", end="", flush=True)


def existing(path: str) -> Path:
    if not Path(path).exists():
        raise argparse.ArgumentTypeError(f"{path} does not exist")
    return Path(path).resolve()


def named(name: str) -> list[Scenario]:
    found = [
        scenario
        for scenario, alerts in SCENARIOS.items()
        if {name, f"Payswitch{name}"} & {scenario.__name__, *alerts}
    ]
    if not found:
        raise argparse.ArgumentTypeError(f"no alert or scenario is called {name}")
    return found


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", type=named, help="alerts or scenarios; default: all")
    add("--jobs", type=int, default=3, help="scenarios at a time; default: 3")
    for option, path in [
        ("--programs", "target/release"),
        ("--prometheus", "target/prometheus/usr/bin/prometheus"),
        ("--rules", "packaging/alerts.yml"),
    ]:
        add(option, type=existing, default=str(ROOT / path), help=f"default: {path}")
    return parser.parse_args()


def main() -> None:
    options = arguments()
    drill = Drill(options.programs, options.prometheus, options.rules.read_text())
    if not (alerts := set(alert_names(drill.rules))):
        sys.exit(f"{options.rules} has no alerts")
    if missing := alerts.difference(BUG_ALERTS, *SCENARIOS.values()):
        sys.exit(f"no scenario causes {', '.join(sorted(missing))}")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: INTERRUPTED.set())
    chosen = dict.fromkeys(scenario for found in options.names for scenario in found)
    with ThreadPoolExecutor(options.jobs) as pool:
        passed = list(pool.map(drill.passes, chosen or SCENARIOS))
    print(f"{passed.count(False)} of {len(passed)} scenarios failed")
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
