#!/usr/bin/env python3
"""Checks the manual that build.sh has built: its files, and then its pages in Chromium.

packaging/manual/check.py [DIR]    default: target/manual
"""

import argparse
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

HEADINGS = {"h1", "h2", "h3", "h4", "h5", "h6"}
# Any other element is probably a <PLACEHOLDER> outside backticks, which readers would not see.
MARKDOWN = HEADINGS | {
    *("a", "blockquote", "br", "code", "del", "div", "em", "hr", "img", "li", "ol", "p", "pre"),
    *("strong", "sub", "sup", "table", "tbody", "td", "th", "thead", "tr", "ul"),
}
# The classes of the elements that mdBook puts around an image, so that a click enlarges it.
IMAGE_ZOOM = {"checkbox-label", "checkbox-img", "img-wrapper"}
# Each query, with a page that must be among its results.
SEARCHES = {
    "restore window": "reference/restore-window.html",
    "keep_mib": "reference/configuration.html",
    "部署": "zh-CN/deploy.html",
}
CHROMIUM = [
    *("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"),
    *("--no-first-run", "--disable-background-networking", "--disable-component-update"),
    # The browser's own requests stay on this machine too.
    "--host-resolver-rules=MAP * ~NOTFOUND",
    # Virtual time passes only while the page is idle, so a busy machine changes nothing.
    *("--virtual-time-budget=10000", "--enable-logging=stderr", "--dump-dom"),
]


class Page(HTMLParser):
    def __init__(self, html: str) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[str] = []
        self.resources: list[str] = []
        self.elements: set[str] = set()
        self.headings: dict[str, str] = {}
        self.diagrams = html.count('<code class="language-mermaid')
        self.in_main = False
        self.heading: str | None = None
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = {name: value or "" for name, value in attrs}
        self.ids.add(values.get("id", ""))
        urls = self.links if tag == "a" else self.resources
        urls.extend(values[name] for name in ("href", "src") if name in values)
        if self.in_main and values.get("class") not in IMAGE_ZOOM:
            self.elements.add(tag)
            if tag in HEADINGS:
                self.heading = values.get("id", "")
                self.headings[self.heading] = ""
        self.in_main |= tag == "main"

    def handle_endtag(self, tag: str) -> None:
        self.in_main &= tag != "main"
        if tag in HEADINGS:
            self.heading = None

    def handle_data(self, data: str) -> None:
        if self.heading is not None:
            self.headings[self.heading] += data


def differing_anchors(page: Page) -> Iterator[str]:
    seen: Counter[str] = Counter()
    for anchor, title in page.headings.items():
        name = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        expected = f"{name}-{seen[name]}" if seen[name] else name
        seen[name] += 1
        if anchor != expected:
            yield f"the anchor #{anchor} is #{expected} on GitHub"


def load(url: str) -> tuple[str, list[str]]:
    """The document after its scripts have run, and its console messages."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        command = [*CHROMIUM, f"--user-data-dir={profile}", url]
        run = subprocess.run(
            command, capture_output=True, check=True, encoding="utf-8", timeout=300
        )
    # The highlighter warns about each language that it lacks, and leaves those blocks plain.
    harmless = re.compile(r"chrome://|/highlight\.js")
    lines = run.stderr.splitlines()
    return run.stdout, [line for line in lines if ":CONSOLE" in line and not harmless.search(line)]


class Book:
    def __init__(self, manual: Path) -> None:
        self.manual = manual
        self.root = manual / "html"
        files = sorted(self.root.rglob("*.html"))
        self.pages = {file: Page(file.read_text("utf-8")) for file in files}

    def resolves(self, file: Path, url: str) -> bool:
        parts = urlsplit(url)
        target = (file.parent / unquote(parts.path)).resolve() if parts.path else file
        if not (target.is_relative_to(self.root) and target.exists()):
            return False
        anchor = unquote(parts.fragment)
        return not anchor or (target in self.pages and anchor in self.pages[target].ids)

    def page_errors(self, file: Path) -> Iterator[str]:
        page = self.pages[file]
        for url in page.links + page.resources:
            if re.match(r"\w+:|//", url):
                if url in page.resources:
                    yield f"loads {url} from another host"
            elif not self.resolves(file, url):
                yield f"{url} has no target"
        for element in sorted(page.elements - MARKDOWN):
            yield f"<{element}> is read as HTML; put it in backticks"
        yield from differing_anchors(page)

    def file_errors(self) -> Iterator[str]:
        listed = self.pages[self.root / "toc.html"].links
        for source in sorted(file.relative_to(self.manual) for file in self.manual.rglob("*.md")):
            if str(source.with_suffix(".html")) not in listed:
                yield f"{source}: the navigation lacks this page; add it to SUMMARY.md"
        for file in self.pages:
            yield from (f"{file.relative_to(self.root)}: {it}" for it in self.page_errors(file))

    def script_errors(self) -> Iterator[str]:
        for file, page in self.pages.items():
            # head.hbs explains why this anchor is a risk.
            if page.diagrams or "exports" in page.ids:
                document, messages = load(file.as_uri())
                drawn = len(re.findall('<figure class="diagram"[^>]*><svg', document))
                if drawn != page.diagrams:
                    messages.append(f"{drawn} of {page.diagrams} diagrams were drawn")
                yield from (f"{file.relative_to(self.root)}: {it}" for it in messages)

    def search_errors(self) -> Iterator[str]:
        for query, wanted in SEARCHES.items():
            document, messages = load(f"{self.root.as_uri()}/index.html?search={quote(query)}")
            if f'href="{wanted}?highlight=' not in document:
                messages.append(f"{wanted} was not found")
            yield from (f"search for {query}: {it}" for it in messages)


def main() -> None:
    default = Path(__file__).resolve().parents[2] / "target/manual"
    parser = argparse.ArgumentParser(description="Check the built manual.")
    parser.add_argument("dir", nargs="?", type=Path, default=default, help="the parent of html")
    book = Book(parser.parse_args().dir.resolve())
    if errors := [*book.file_errors(), *book.script_errors(), *book.search_errors()]:
        sys.exit("\n".join(errors))
    diagrams = sum(page.diagrams for page in book.pages.values())
    print(f"{len(book.pages)} pages, {diagrams} diagrams and {len(SEARCHES)} searches are correct.")


if __name__ == "__main__":
    main()
