"""examples/feed/feed.py, while sites, its command and the feed itself fail."""

import json
import sys
from datetime import UTC, datetime

from audit import believed
from cluster import ROOT, SITES, Cluster
from common import Failure, now_ms, until
from driver import Order

SMALL_PAGES = f"""import sys; sys.path.insert(0, {str(ROOT / "examples/feed")!r})
import feed; feed.PAGE_SIZE = 7; feed.main()"""


def follow(cluster: Cluster, command: str) -> None:
    arguments = ["feed/admin.toml", "position", "sh", "-c", command]
    cluster.spawn("feed", sys.executable, "-c", SMALL_PAGES, *arguments)


async def start(cluster: Cluster) -> None:
    """Needs records. Two runs end without storing their batch, one of them by a crash."""
    profile = ["feed.viewer.payswitch", "--ca=certs", "--profile=site-1.toml"]
    await cluster.run(cluster.payswitch, "certificate", *profile)
    cluster.write("position", str(cluster.created_ms))
    for command in "exit 1", "kill -KILL $PPID":
        follow(cluster, command)
        await until("the feed ends", cluster.running["feed"].poll)
    follow(cluster, "cat >>feed.jsonl")


async def check(cluster: Cluster, orders: list[Order]) -> int:
    end = now_ms()
    await until("the feed catches up", lambda: int(cluster.read("position")) >= end)
    cluster.running["feed"].kill()
    cluster.running["feed"].wait()
    fed = [json.loads(line) for line in cluster.read("feed.jsonl").split("\n")[:-1]]
    export = ["books", "export", "--config=site-3.toml", "--format=jsonl", f"--to={end}"]

    async def is_export() -> bool:  # site 3 may be behind the site that the feed read last
        lines = (await cluster.run(cluster.payswitch, *export, tries=10)).splitlines()
        keys = [(it["at"], it["transaction_id"], it["ordinal"]) for it in map(json.loads, lines)]
        return sorted(keys) == [
            (it["at"], it["transaction_id"], it["ordinal"]) for it in fed if it["at"] < end
        ]

    await until("the feed has each exported record once, in order", is_export)
    paid = {(it["mch_id"], it["out_trade_no"]) for it in fed if it["state"] == "PAID"}
    if missing := {(it.merchant, it.id) for it in orders if believed(it.replies)} - paid:
        raise Failure(f"the feed lacks {missing}")
    await stops_at_deleted_days(cluster)
    return len(fed)


async def stops_at_deleted_days(cluster: Cluster) -> None:
    for site in SITES:
        cluster.write(f"data/site-{site}/books/kept-from", str(datetime.now(UTC).date()))
    cluster.write("position", position := str(now_ms() - 3 * 86_400_000))
    follow(cluster, "true")
    await until("the feed reports deleted days", lambda: "not_kept" in cluster.read("feed.out"))
    if cluster.read("position") != position:
        raise Failure("the feed skips deleted days")
