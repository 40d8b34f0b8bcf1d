"""A Prometheus that judges sites by the alert rules, in fast motion."""

import json
import re
from pathlib import Path
from urllib.parse import quote

from processes import Failure, Processes, address, request, wait_until

FASTER = 20
INTERVAL = f"{5000 // FASTER}ms"
UNIT_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def alert_names(rules: str) -> list[str]:
    return re.findall(r"- alert: (\w+)", rules)


def shortened(rules: str) -> str:
    """The same rules with shorter ranges, offsets and `for`. Thresholds stay."""
    return re.sub(
        r"(\[|offset |for: )(\d+)([smhd])\b",
        lambda it: f"{it[1]}{int(it[2]) * UNIT_MS[it[3]] // FASTER}ms",
        rules,
    )


class Prometheus:
    def __init__(self, processes: Processes, port: int) -> None:
        self.processes = processes
        self.port = port

    def start(self, program: Path, rules: str, jobs: dict[str, list[int]]) -> None:
        scrapes = [
            {"job_name": job, "static_configs": [{"targets": list(map(address, ports))}]}
            for job, ports in jobs.items()
        ]
        targets = sum(map(len, jobs.values()))
        config = {
            "global": {"scrape_interval": INTERVAL, "evaluation_interval": INTERVAL},
            "rule_files": ["alerts.yml"],
            "scrape_configs": scrapes,
        }
        (self.processes.folder / "prometheus.yml").write_text(json.dumps(config))
        (self.processes.folder / "alerts.yml").write_text(shortened(rules))
        files = ["--config.file=prometheus.yml", "--storage.tsdb.path=series"]
        listen = f"--web.listen-address={address(self.port)}"
        self.processes.start("prometheus", program, *files, listen, "--log.level=warn")
        wait_until("Prometheus is ready", lambda: request(self.port, "/-/ready"))
        wait_until("it reads all sites", lambda: self.query(f"sum(up) == {targets}"))

    def query(self, expression: str) -> list[dict[str, str]]:
        """The labels of the series that an expression yields."""
        answer = request(self.port, f"/api/v1/query?query={quote(expression)}")
        if not answer:
            raise Failure(f"Prometheus does not answer {expression}")
        return [series["metric"] for series in json.loads(answer)["data"]["result"]]

    def fired(self) -> set[str]:
        """The alerts that have fired since its start."""
        series = self.query('last_over_time(ALERTS{alertstate="firing"}[1h])')
        return {labels["alertname"] for labels in series}

    def is_silent(self, alert: str) -> bool:
        """Whether an alert has not even been pending of late."""
        return not self.query(f'last_over_time(ALERTS{{alertname="{alert}"}}[2s])')
