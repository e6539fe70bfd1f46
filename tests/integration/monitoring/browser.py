"""Headless Chromium, driven by its own protocol (Chrome DevTools Protocol) over a pipe.

``python -m tests.integration.monitoring.browser URL FOLDER`` saves images of a page for those who work on its design.
"""

import base64
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from tests.integration.waiting import eventually

__all__ = ["CHROMIUM", "Browser"]

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")

FLAGS = (
    "--headless",
    "--remote-debugging-pipe",
    # It must dial nothing but the servers of the test.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--disable-extensions",
    "--no-first-run",
    "--disable-gpu",
    "--hide-scrollbars",
)

KEY_DETAILS: dict[str, dict[str, Any]] = {
    "Enter": {"windowsVirtualKeyCode": 13, "text": "\r"},
    "Escape": {"windowsVirtualKeyCode": 27},
}
"""What the browser needs to submit a form or to close a dialog."""


class Browser:
    """One browser with one page. ``profile`` is an empty folder."""

    def __init__(self, profile: Path) -> None:
        assert CHROMIUM is not None
        sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []
        # Chromium reads commands from descriptor 3 and writes answers to 4.
        shell = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null', "sh"]
        self._process = subprocess.Popen(
            [*shell, CHROMIUM, *FLAGS, *sandbox, f"--user-data-dir={profile}", "about:blank"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        self._received = b""
        self._calls = 0
        self._session: dict[str, str] = {}
        self.complaints: list[str] = []
        """Errors of scripts, refused content and failed requests."""
        self.questions: list[str] = []
        """The types of the browser's own dialogs, such as ``beforeunload``. Each was accepted."""
        targets = self.call("Target.getTargets")["targetInfos"]
        page = next(each["targetId"] for each in targets if each["type"] == "page")
        attached = self.call("Target.attachToTarget", targetId=page, flatten=True)
        self._session = {"sessionId": attached["sessionId"]}
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._session = {}
        self.call("Browser.close")
        self._process.communicate()

    def call(self, method: str, **parameters: Any) -> Any:
        """Calls a method of the protocol and returns its result."""
        number = self._send(method, parameters)
        while True:
            answer = self._next()
            if answer.get("id") == number:
                assert "error" not in answer, answer["error"]
                return answer["result"]
            if answer.get("method") in ("Runtime.exceptionThrown", "Log.entryAdded"):
                self.complaints.append(json.dumps(answer["params"]))
            if answer.get("method") == "Page.javascriptDialogOpening":
                self.questions.append(answer["params"]["type"])
                self._send("Page.handleJavaScriptDialog", {"accept": True})

    def _send(self, method: str, parameters: dict[str, Any]) -> int:
        assert self._process.stdin is not None
        self._calls += 1
        message = {"id": self._calls, "method": method, "params": parameters, **self._session}
        self._process.stdin.write(json.dumps(message).encode() + b"\0")
        self._process.stdin.flush()
        return self._calls

    def _next(self) -> dict[str, Any]:
        assert self._process.stdout is not None
        while b"\0" not in self._received:
            data = os.read(self._process.stdout.fileno(), 1 << 20)
            assert data, "Chromium has ended"
            self._received += data
        message, _, self._received = self._received.partition(b"\0")
        answer: dict[str, Any] = json.loads(message)
        return answer

    # ---- the page ------------------------------------------------------------------------------------------

    def open(self, url: str) -> None:
        self.call("Page.navigate", url=url)

    def run(self, script: str, *arguments: Any) -> Any:
        """Runs the body of an asynchronous function with these arguments ``$0``, ``$1``, ... Returns its result."""
        names = ", ".join(f"${index}" for index in range(len(arguments)))
        values = ", ".join(map(json.dumps, arguments))
        expression = f"(async ({names}) => {{ {script} }})({values})"
        result = self.call("Runtime.evaluate", expression=expression, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in result, result["exceptionDetails"]
        return result["result"].get("value")

    def text(self, selector: str = "body") -> str:
        """Returns the text of an element; empty if it is not visible."""
        script = (
            "const found = document.querySelector($0); return found?.checkVisibility() ? found.innerText : ''"
        )
        return str(self.run(script, selector))

    def click(self, words: str) -> None:
        """Clicks on the visible link, button or label with this text. An open dialog covers the page."""
        script = """
            const top = document.querySelector("dialog[open]") ?? document;
            const all = [...top.querySelectorAll("a, button, label")].filter((each) => each.checkVisibility());
            const found = all.find((each) => each.innerText.trim() === $0);
            if (!found) throw new Error(`There is no ${$0}, only ${all.map((each) => each.innerText)}`);
            found.click();
        """
        self.run(script, words)

    def type(self, selector: str, text: str) -> None:
        """Replaces the text of a field, as if the user had typed it."""
        self.run("const field = document.querySelector($0); field.focus(); field.select();", selector)
        self.call("Input.insertText", text=text)

    def press(self, key: str) -> None:
        """Presses a key, such as ``ArrowLeft``."""
        for event in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=event, key=key, **KEY_DETAILS.get(key, {}))

    def use_screen(self, width: int, *, dark: bool) -> None:
        """Shows the page in this width and colour scheme."""
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.call("Emulation.setEmulatedMedia", features=[scheme])
        screen = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600}
        self.call("Emulation.setDeviceMetricsOverride", **screen)
        self.run("await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")

    def save_image(self, file: Path) -> None:
        image = self.call("Page.captureScreenshot", captureBeyondViewport=True)
        file.write_bytes(base64.b64decode(image["data"]))


def save_images(url: str, folder: Path) -> None:
    """Saves images of a server's page on a phone and on a desk, light and dark."""
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as profile, Browser(Path(profile)) as browser:
        browser.open(url)
        eventually(lambda: browser.text("h1") or browser.text("#key-list p"), "page")
        for width, dark in itertools.product((360, 1440), (False, True)):
            browser.use_screen(width, dark=dark)
            browser.save_image(folder / f"{width}-{'dark' if dark else 'light'}.png")


if __name__ == "__main__":
    save_images(sys.argv[1], Path(sys.argv[2]))
