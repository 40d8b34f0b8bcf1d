#!/usr/bin/env python3
"""Checks the libraries' licences against deny.toml, and collects their notices.

packaging/licences.py        only checks
packaging/licences.py DIR    also writes the notices to DIR
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
POLICY = tomllib.loads((ROOT / "deny.toml").read_text("utf-8"))
VENDOR = ROOT / "switch/web/vendor"
NOTICE_NAME = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)
HEADER = """\
payswitch and loadgen are built with the libraries below. Where a library offers a choice of
licences, all are reproduced, and a permissive one is chosen. rust-std.html has the notices of
Rust's standard library.
"""


@dataclass(frozen=True)
class Crate:
    name: str
    licence: str
    folder: Path


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8")


def permits(allowed: Collection[str], expression: str) -> bool:
    """Evaluates an SPDX expression. Older crates write / for OR.

    >>> [permits({"A", "B"}, it) for it in ("X/A", "A OR X AND Y", "(X OR (A AND B)) AND B")]
    [True, True, True]
    >>> [permits({"A"}, it) for it in ("", "A AND X", "(A OR X) AND Y", "A WITH X", "(A")]
    [False, False, False, False, False]
    """
    if inner := re.search(r"\(([^()]*)\)", expression):
        value = "+" if permits(allowed, inner[1]) else "-"
        return permits(allowed, expression.replace(inner[0], value))
    return any(
        all(term.strip() in {"+", *allowed} for term in choice.split(" AND "))
        for choice in re.split(" OR |/", expression)
    )


def known_crates() -> dict[str, Crate]:
    targets = [f"--filter-platform={it}" for it in POLICY["graph"]["targets"]]
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", *targets))
    crates = (
        Crate(f"{it['name']} v{it['version']}", it["license"] or "", Path(it["manifest_path"]).parent)
        for it in metadata["packages"]
        if it["source"]
    )
    return {crate.name: crate for crate in crates}


def used_crates(known: dict[str, Crate], edges: str) -> list[Crate]:
    """`cargo metadata` also lists optional dependencies that no feature enables."""
    options = ["--locked", "--workspace", "--prefix=none", "--color=never", f"--edges={edges}"]
    targets = [f"--target={it}" for it in POLICY["graph"]["targets"]]
    lines = output("cargo", "tree", *options, *targets).splitlines()
    names = {" ".join(line.split()[:2]) for line in lines if line and f"({ROOT}/" not in line}
    return [known[name] for name in sorted(names)]


def vendored_licences() -> dict[str, str]:
    """Each file's licence, or "" if no paragraph of LICENSES lists the file."""
    licences = {file.name: "" for file in VENDOR.iterdir() if file.name != "LICENSES"}
    for paragraph in (VENDOR / "LICENSES").read_text("utf-8").split("\n\n"):
        for name in re.findall(r"^[0-9a-f]{64}  (\S+)", paragraph, re.MULTILINE):
            licences[name] = paragraph.splitlines()[0].partition(", ")[2]
    return licences


def texts_of(crate: Crate) -> dict[str, str]:
    """Searches all subfolders, because bundled C libraries keep their notices there."""
    paths = (file.relative_to(crate.folder) for file in sorted(crate.folder.rglob("*")))
    texts = {
        str(path): (crate.folder / path).read_text("utf-8", errors="replace")
        for path in paths
        if any(map(NOTICE_NAME.match, path.parts)) and (crate.folder / path).is_file()
    }
    if texts:
        return texts
    # Unlike MIT and BSD, these two need no copyright line from the crate.
    if permits({"Apache-2.0"}, crate.licence):
        return {"standard text": (ROOT / "LICENSE").read_text("utf-8")}
    if permits({"0BSD"}, crate.licence):
        return {"no text": "The 0BSD licence requires no notice."}
    sys.exit(f"{crate.name} has no licence file, but {crate.licence} requires its notice")


def notices(crates: list[Crate]) -> str:
    """Each distinct text once, below the libraries that it applies to."""
    users = {(VENDOR / "LICENSES").read_text("utf-8"): ["JavaScript libraries"]}
    for crate in crates:
        for file, text in texts_of(crate).items():
            users.setdefault(text.strip("\n"), []).append(f"{crate.name} ({crate.licence}): {file}")
    parts = ("\n".join(["=" * 100, *names, "-" * 100, text, ""]) for text, names in users.items())
    return "\n".join([HEADER, *parts])


def main() -> None:
    parser = argparse.ArgumentParser(description="Check the libraries' licences.")
    parser.add_argument("dir", nargs="?", type=Path, help="write their notices to this directory")
    folder = parser.parse_args().dir
    known = known_crates()
    licences = {crate.name: crate.licence for crate in used_crates(known, "normal,build,dev")}
    licences |= vendored_licences()
    if errors := [
        f"{name}: deny.toml does not allow {licence or 'an unknown licence'}"
        for name, licence in licences.items()
        if not permits(POLICY["licenses"]["allow"], licence)
    ]:
        sys.exit("\n".join(errors))
    text = notices(used_crates(known, "normal"))
    if folder is None:
        print(f"The licences of {len(licences)} crates and vendored files are allowed.")
        return
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "third-party.txt").write_text(text, "utf-8")
    sysroot = Path(output("rustc", "--print", "sysroot").strip())
    shutil.copyfile(sysroot / "share/doc/rust/COPYRIGHT-library.html", folder / "rust-std.html")


if __name__ == "__main__":
    main()
