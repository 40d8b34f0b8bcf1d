"""Usage: feed.py PROFILE/admin.toml POSITION_FILE COMMAND...

Passes every final record to COMMAND, oldest first, as batches of JSON lines on its standard input.
POSITION_FILE holds the Unix milliseconds before which COMMAND has accepted all records.
"""

import itertools
import json
import os
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tomllib import loads
from typing import Any
from urllib.parse import urlencode

BATCH_MS = 10_000  # A batch must fit in memory.
PAGE_SIZE = 1000


class Site:
    def __init__(self, entry: dict[str, str], tls: ssl.SSLContext) -> None:
        self.address, self.name, self.tls = entry["admin"], entry["server_name"], tls

    def get(self, report: str, start: int, end: int, **more: object) -> Any:
        with closing(HTTPConnection(self.address, timeout=3)) as http:
            http.connect()
            http.sock = self.tls.wrap_socket(http.sock, server_hostname=self.name)
            http.sock.settimeout(60)
            query = urlencode({"from": start, "to": end, **more})
            http.request("GET", f"/v1/books/{report}?{query}")
            response = http.getresponse()
            if response.status != 200:
                raise HTTPException(response.read().decode())
            return json.load(response)

    def records(self, start: int, end: int) -> list[object]:
        pages = [self.get("lines", start, end, limit=PAGE_SIZE)]
        while "next" in pages[-1]:
            pages.append(self.get("lines", start, end, limit=PAGE_SIZE, after=pages[-1]["next"]))
        if any(page.get("as_of", 0) < end for page in pages):
            raise HTTPException("the books have restarted, and are incomplete")
        # A list skips the days that `books.keep_days` has deleted, whereas totals fail.
        self.get("totals", start, end)
        return [line for page in pages for line in page["lines"]][::-1]

    def batches(self, start: int) -> Iterator[tuple[list[object], int]]:
        """Ends at `as_of`, because records after it can still appear out of order."""
        try:
            as_of = self.get("lines", start, start + 1, limit=1).get("as_of", 0)
            while start < as_of:
                end = min(start + BATCH_MS, as_of)
                yield self.records(start, end), end
                start = end
        except (OSError, HTTPException) as error:
            print(f"{self.address}: {error}", file=sys.stderr)


def load_sites(profile: Path) -> list[Site]:
    config = loads(profile.read_text())
    files = {name: profile.parent / file for name, file in config["profile"].items()}
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(files["ca"])
    tls.load_cert_chain(files["admin_cert"], files["admin_key"])
    sites = [Site(entry, tls) for entry in config["sites"] if "admin" in entry]
    return sites or sys.exit(f"{profile}: no site has an `admin` address")


def save(position: Path, end: int) -> None:
    with open(f"{position}.new", "w") as new:
        print(end, file=new, flush=True)
        os.fsync(new)
    os.replace(new.name, position)


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    position, command = Path(sys.argv[2]), sys.argv[3:]
    if not shutil.which(command[0]):
        sys.exit(f"{command[0]}: command not found")
    # Taking turns also leaves a site that is down or behind.
    for site in itertools.cycle(load_sites(Path(sys.argv[1]))):
        for records, end in site.batches(int(position.read_text())):
            lines = "".join(json.dumps(record) + "\n" for record in records)
            if lines and subprocess.run(command, input=lines, text=True, check=False).returncode:
                sys.exit(f"{command[0]} failed; the next start repeats this batch")
            save(position, end)
        time.sleep(1)


if __name__ == "__main__":
    main()
