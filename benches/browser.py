"""Times a page's first screen in Chromium, with a slow network and CPU and an empty cache."""

import contextlib
import json
import subprocess
import tempfile
from typing import Any

from deployment import wait_until

# Lighthouse's mobile profile: 150 ms, 1.6 Mbit/s down and 750 kbit/s up, and a quarter of the CPU.
NETWORK = {"latency": 150, "downloadThroughput": 200_000, "uploadThroughput": 93_750}
CPU_SLOWDOWN = 4
CHROMIUM = [
    # It reads commands from descriptor 3, and responds on 4.
    *("sh", "-c", 'exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1', "sh", "--remote-debugging-pipe"),
    *("--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--no-proxy-server"),
    # The browser's own requests stay on this machine too.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
]
WATCH = """
new MutationObserver(() => document.querySelector(%s) && (window.shown_ms ??= performance.now()))
    .observe(document, { subtree: true, childList: true, attributes: true });
"""


class Tab:
    def __init__(self, browser: subprocess.Popen[bytes]) -> None:
        assert browser.stdin and browser.stdout
        self.commands, self.responses = browser.stdin, browser.stdout
        self.session: dict[str, str] = {}
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", **target, flatten=True)

    def call(self, method: str, **params: object) -> dict[str, Any]:
        command = {"id": 1, "method": method, "params": params, **self.session}
        self.commands.write(json.dumps(command).encode() + b"\0")
        self.commands.flush()
        message: dict[str, Any] = {}
        while "id" not in message:  # Events have none.
            text = bytearray()
            while (byte := self.responses.read(1)) != b"\0":
                if not byte:
                    raise SystemExit("Chromium exited")
                text += byte
            message = json.loads(text)
        if "error" in message:
            raise SystemExit(f"{method}: {message['error']}")
        return dict(message["result"])

    def shown_ms(self) -> float:
        """0 until the screen is there."""
        response = self.call("Runtime.evaluate", expression="window.shown_ms ?? 0")
        return float(response["result"]["value"])


def first_screen(url: str, selector: str) -> float:
    """Seconds from the start of the navigation until the page has an element."""
    with contextlib.ExitStack() as stack:
        profile = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        command, pipe = [*CHROMIUM, f"--user-data-dir={profile}"], subprocess.PIPE
        browser = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
        stack.callback(browser.terminate)
        tab = Tab(browser)
        tab.call("Page.enable")
        tab.call("Network.enable")
        tab.call("Network.emulateNetworkConditions", offline=False, **NETWORK)
        tab.call("Emulation.setCPUThrottlingRate", rate=CPU_SLOWDOWN)
        tab.call("Emulation.setTimezoneOverride", timezoneId="Asia/Shanghai")
        tab.call("Page.addScriptToEvaluateOnNewDocument", source=WATCH % json.dumps(selector))
        tab.call("Page.navigate", url=url)
        wait_until(f"{selector} in the page", lambda: tab.shown_ms() > 0)
        return tab.shown_ms() / 1e3
