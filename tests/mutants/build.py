"""Builds the unit tests of a copy of the workspace that contains all mutants of a sample."""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from source import Mutant, combine

TREE = Path("target/mutants").resolve()
LIBRARIES = ["admin", "base", "channel", "engine", "http", "replica", "worker"]
PACKAGES = ["switch", *(f"switch-{it}" for it in LIBRARIES)]


def copy_sources(mutants: dict[int, Mutant]) -> dict[str, dict[int, range]]:
    """Writes only the files that differ, so that cargo rebuilds no more than it must."""
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
    places = {}
    for file in subprocess.check_output(listing, text=True).split("\0"):
        if not Path(file).is_file():
            continue
        content, copy = Path(file).read_bytes(), TREE / file
        if own := {number: it for number, it in mutants.items() if it.file == file}:
            content, places[file] = combine(content, own)
        if not copy.exists() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
            shutil.copymode(file, copy)
    return places


def culprits(error: dict[str, Any], places: dict[str, dict[int, range]]) -> set[int]:
    found = {
        number
        for span in error["spans"]
        for number, place in places.get(span["file_name"], {}).items()
        if span["byte_start"] in place
    }
    if error["spans"] and not found:
        sys.exit(error["rendered"])
    return found


def build(mutants: dict[int, Mutant]) -> tuple[dict[str, str], set[int]]:
    """Returns each crate's test program, and the mutants that the compiler has rejected."""
    places = copy_sources(mutants)
    command = ["cargo", "test", "--locked", "--lib", "--no-run", "--message-format=json", "--quiet"]
    command += [f"--package={it}" for it in PACKAGES]
    cargo = subprocess.run(command, cwd=TREE, stdout=subprocess.PIPE, check=False)
    programs, rejected = {}, set()
    for message in map(json.loads, cargo.stdout.splitlines()):
        if message.get("executable"):
            programs[message["executable"]] = str(Path(message["manifest_path"]).parent)
        elif message["reason"] == "compiler-message" and message["message"]["level"] == "error":
            rejected |= culprits(message["message"], places)
    if cargo.returncode and not rejected:
        sys.exit("the build failed")
    return programs, rejected
