"""Where mutants are drawn from, and in which order."""

import hashlib
import re
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from source import Mutant, find

RENAMES = Path(".git-blame-ignore-revs")


@dataclass(frozen=True)
class Part:
    weight: int
    # Relative to `switch/`.
    modules: str
    only_changes: bool = False


# Only process tests reach `cli` and `serve`.
CHANGES = Part(3, """./{admin,base,channel,engine,http,replica,worker}
    src/{bills,cluster,gateway,inspect,link,callbacks}""", only_changes=True)  # fmt: skip

SAMPLES = {
    "core": [
        Part(14, """engine/src/leader/{cancel,checkout,invariants,pay,postponed,queries,refund}
            engine/src/leader/{resolve,response,restore,staff/action,staff/decision,staff/refund}
            engine/src/state/{apply,merchants/daily,proposals,restore,tombstones}"""),
        Part(9, """engine/src/site/{capacity} base/src/queues/{overload}
            worker/src/worker/{channel_rates} src/link/https/{meter,priority_queues,queue}"""),
        Part(7, """replica/src/{force,members,membership,offline}
            worker/src/worker/{membership} src/{cluster/peer/forced_out}"""),
    ],
    "release": [
        Part(3, "channel/src/{alipay,http,iso8583,unionpay,wechatpay}"),
        Part(2, "channel/src/{bill} src/{bills}"),
        Part(2, "worker/src/{backup}"),
        CHANGES,
    ],
    "changes": [CHANGES],
}  # fmt: skip


def files(modules: str) -> list[str]:
    found: list[Path] = []
    for folder, names in re.findall(r"(\S+)\{(\S+)\}", modules):
        for module in (Path("switch", folder, name) for name in names.split(",")):
            own = [*module.parent.glob(f"{module.name}.rs"), *module.rglob("*.rs")]
            assert own, f"{module} has moved"
            found += own
    return sorted(str(it) for it in found if not re.search("tests|testing|/sim[/.]", str(it)))


def changed_lines(file: str, since: str) -> set[int]:
    """Skips the commits that only renamed things, which would make most old lines look new."""
    options = ["-l", "-s", f"--ignore-revs-file={RENAMES}", f"^{since}"]
    blame = subprocess.run(
        ["git", "blame", *options, "--", file], capture_output=True, text=True, check=False
    )
    if blame.returncode != 0:
        sys.exit(f"{blame.stderr}Check --since, and add new files to git.")
    renames = RENAMES.read_text().split()
    commits = (line.split()[0] for line in blame.stdout.split("\n")[:-1])
    # Git marks the lines that are older than `since` with "^".
    return {line for line, it in enumerate(commits, 1) if it[0] != "^" and it not in renames}


def shuffled(part: Part, seed: int, since: str) -> list[tuple[str, Mutant]]:
    """Names the mutants without line numbers, so that an edit leaves most of a sample unchanged."""
    seen: Counter[str] = Counter()
    named = []
    for file in files(part.modules):
        changed = changed_lines(file, since) if part.only_changes else None
        for mutant in find(file):
            name = re.sub(r":\d+", "", str(mutant), count=1)
            seen[name] += 1
            if changed is None or mutant.line in changed:
                named.append((f"{name} #{seen[name]}", mutant))
    return sorted(named, key=lambda it: hashlib.sha256(f"{seed} {it[0]}".encode()).digest())
