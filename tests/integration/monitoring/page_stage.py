"""A cluster and a browser, for the tests of the web page. Their fixtures are in ``conftest.py``."""

import pytest

from paxos_rsm import Client
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.clients import client_at
from tests.integration.monitoring.browser import CHROMIUM, Browser
from tests.integration.waiting import eventually

BROWSER_MARKS = [
    pytest.mark.skipif(
        CHROMIUM is None, reason="NOT TESTED: there is no chromium (Debian: apt install chromium)"
    ),
    pytest.mark.nightly,
    pytest.mark.browser,
]


class Stage:
    """A cluster, a browser that shows the page of a follower or of the only server, and a client of that server."""

    def __init__(self, cluster: LocalCluster, browser: Browser) -> None:
        self.cluster = cluster
        self.browser = browser
        leader = cluster.leader() if len(cluster) > 1 else None
        self.asked = next(server for server in cluster if server.name != leader)
        self.kv: Client = client_at(self.asked.endpoint)
        self.url = f"http://{self.asked.endpoint}/"

    def open(self, view: str = "") -> None:
        """Loads a view of the page afresh."""
        self.leave()
        self.browser.open(f"{self.url}#/{view}")

    def leave(self) -> None:
        """Forgets what the last story has left on the page. Without a draft, the browser asks no question."""
        self.browser.run("document.getElementById('key-content')?.replaceChildren()")
        self.browser.open("about:blank")

    def go(self, view: str) -> None:
        """Changes the address without loading the page again, which keeps the login."""
        self.browser.run("location.hash = $0", f"#/{view}")

    def shows(self, text: str, selector: str = "body") -> None:
        """Waits until the element with this selector contains the text."""
        self._wait(lambda: text in self.browser.text(selector), f"{text!r} on the page", selector)

    def is_on_screen(self, selector: str) -> bool:
        """Whether the user sees the top and the bottom of an element without scrolling."""
        script = """const element = document.querySelector($0);
            const { left, width, top, bottom } = element.getBoundingClientRect();
            const seen = [top + 2, bottom - 2].map((y) => document.elementFromPoint(left + width / 2, y));
            return seen.every((each) => element.contains(each));"""
        return self.browser.run(script, selector)

    def _wait(self, condition, what: str, selector: str) -> None:
        try:
            eventually(condition, what)
        except AssertionError as error:
            error.add_note(f"{selector} has: {self.browser.text(selector)[:2_000]!r}")
            raise

    def buttons(self, selector: str = "#key") -> list[str]:
        """Returns the texts of the buttons that the user can click in an element."""
        script = """return [...document.querySelectorAll(`${$0} :is(button, .button)`)]
            .filter((each) => each.checkVisibility() && !each.disabled).map((each) => each.innerText)"""
        return self.browser.run(script, selector)

    def click(self, words: str, selector: str = "#key") -> None:
        """Waits until the element has this button, and clicks on it."""
        self._wait(lambda: words in self.buttons(selector), f"button {words!r}", selector)
        self.browser.click(words)

    def edit(self, value: str) -> None:
        """Types a value into the editor of the open key."""
        self.click("Edit")
        self.browser.type("#key textarea", value)

    def save(self) -> None:
        self.click("Save")
        self.click("Write", "#confirm")

    def draft(self) -> str | None:
        return self.browser.run("return document.querySelector('#key textarea')?.value")

    def intercept(self, path: str, script: str) -> None:
        """Lets a script handle the page's next request to a path. It may call ``send()``, and returns the response."""
        self.browser.run(
            f"""const real = window.fetch;
            window.fetch = async (path, request) => {{
                const send = () => real(path, request);
                if (!path.startsWith($0)) return send();
                window.fetch = real;
                {script}
            }};""",
            path,
        )

    def hold(self, path: str, script: str = "return send()", *, before: str = "") -> None:
        """Like :meth:`intercept`, but runs ``before``, and then waits for :meth:`release`."""
        self.browser.run("window.release = null")
        self.intercept(path, f"{before}; await new Promise((go) => {{ window.release = go; }}); {script}")

    def wait_until_held(self) -> None:
        eventually(lambda: self.browser.run("return Boolean(window.release)"), "held request")

    def release(self) -> None:
        self.wait_until_held()
        self.browser.run("window.release()")
