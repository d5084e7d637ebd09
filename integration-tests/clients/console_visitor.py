"""A visitor of the console in Chromium, for console.py and console_faults.py."""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from html import unescape
from urllib.parse import urlencode, urljoin

from playwright.sync_api import Browser, ConsoleMessage, Dialog, Locator, Request, expect, sync_playwright

WAIT_S = 60
# As after DNS rebinding, this name leads to the console. No other name is looked up.
REBOUND = "rebound.test"
# These double the cost of a page: the address bar, which is made of web pages too, and new renderers.
# The list replaces Playwright's, and so repeats those of its entries that matter here.
FEATURES_OFF = """WebUIOmniboxPopup WebUIOmniboxAimPopup InitialWebUI RenderDocument SpareRendererForSitePerProcess
    AimEnabled AvoidUnnecessaryBeforeUnloadCheckSync AvoidCorsURLLoaderRestartOnRedirect DestroyProfileOnBrowserClose
    HttpsUpgrades HttpsFirstBalancedModeAutoEnable LensOverlay MediaRouter NetworkTimeServiceQuerying OptimizationHints
    PaintHolding PreconnectToSearch ThirdPartyStoragePartitioning"""
FLAGS = [
    f"--host-resolver-rules=MAP {REBOUND} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-proxy-server",
    f"--disable-features={','.join(FEATURES_OFF.split())}",
    "--disable-gpu",
    "--disable-gpu-compositing",
    "--disable-software-rasterizer",
    "--force-prefers-reduced-motion",
    "--disable-quic",
]


class Visitor:
    """Somebody with cookies of their own, who notes errors of scripts, alerts, and requests to elsewhere."""

    def __init__(self, browser: Browser, address: str) -> None:
        self.address = address
        self.base = urljoin(address, ".")
        self.problems: list[str] = []
        self.context = browser.new_context(color_scheme="light", reduced_motion="reduce", timezone_id="Europe/Berlin")
        self.context.set_default_timeout(WAIT_S * 1000)
        self.page = self.context.new_page()
        self.page.on("console", self.logged)
        self.page.on("dialog", self.asked)
        self.page.on("pageerror", lambda error: self.problems.append(str(error)))
        self.page.on("request", self.requested)
        self.main = self.page.get_by_role("main")

    def logged(self, message: ConsoleMessage) -> None:
        # Chromium logs refused pages, too. The steps check their status.
        if message.type == "error" and not re.search(r"status of (40[013]|422)", message.text):
            self.problems.append(f"{message.location['url']}: {message.text}")

    def asked(self, dialog: Dialog) -> None:
        if dialog.type != "confirm":
            self.problems.append(f"a script ran: {dialog.message}")
        dialog.accept()

    def requested(self, request: Request) -> None:
        if not request.url.startswith((self.base, "data:", "blob:")):
            self.problems.append(f"a request to {request.url}")

    def open(self, path: str, status: int = 200, **query: str) -> None:
        url = urljoin(self.base, path) + (f"?{urlencode(query)}" if query else "")
        response = self.page.goto(url)
        assert response and response.status == status, f"{url}: {response and response.status}"

    def fetch(self, path: str, status: int = 200, **query: str) -> str:
        """The main part of a page, or a file, without the browser."""
        response = self.context.request.get(urljoin(self.base, path) + (f"?{urlencode(query)}" if query else ""))
        assert response.status == status, f"{response.url}: {response.status} {response.text()}"
        return response.text().split("<main")[-1]

    def post(self, path: str, status: int = 200, **fields: str) -> str:
        """Sends a form without the browser, and returns the next page."""
        token = re.findall(r'name="csrf" value="(.*?)"', self.fetch("topics/new"))[0]
        response = self.context.request.post(urljoin(self.base, path), form={"csrf": token, **fields})
        assert response.status == status, f"{response.url}: {response.status} {response.text()}"
        return response.text()

    def submit(self, button: str, **fields: str) -> None:
        """Fills in the form that has this button, and waits for the next page."""
        named = self.page.get_by_role("button", name=button, exact=True, include_hidden=True)
        form = self.page.locator("form").filter(has=named)
        for summary in self.page.locator("details:not([open])").filter(has=named).locator("summary").all():
            summary.click()
        for name, value in fields.items():
            control = form.locator(f"[name={name}]")
            # Unlike evaluate, count does not load Playwright's script into the page a second time.
            if form.locator(f"select[name={name}]").count():
                control.select_option(value)
            else:
                control.fill(value)
        with self.page.expect_navigation():
            named.click()

    def follow(self, link: str) -> None:
        with self.page.expect_navigation():
            self.main.get_by_role("link", name=link, exact=True).first.click()

    def log_in(self, user: str) -> None:
        self.submit("Log in", user=user, password=f"{user}-secret")

    def create_topic(self, name: str, settings: str = "") -> None:
        self.post("topics/new", name=name, partitions="1", settings=settings)

    def send(self, topic: str, **fields: str) -> None:
        self.open("records/send", topic=topic)
        self.submit("Send record", **fields)

    def topic(self, name: str) -> Locator:
        return self.main.get_by_role("link", name=name, exact=True)


@contextmanager
def visiting(browser: Browser, address: str) -> Iterator[Visitor]:
    visitor = Visitor(browser, address)
    try:
        yield visitor
    except Exception:
        print(f"at {visitor.page.url}:\n{visitor.page.inner_text('body')}", visitor.problems, file=sys.stderr)
        raise
    visitor.context.close()
    assert not visitor.problems, visitor.problems


def text_of(html: str) -> str:
    return unescape(re.sub("<.*?>", "", html))


def visit(browser: Browser, address: str, steps: Sequence[Callable[[Visitor], None]], remark: str = "") -> None:
    with visiting(browser, address) as visitor:
        for step in steps:
            print(step.__name__, remark, flush=True)
            step(visitor)


@contextmanager
def chromium() -> Iterator[Browser]:
    path = shutil.which("chromium")
    assert path, "chromium is missing: make setup"
    expect.set_options(timeout=WAIT_S * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=FLAGS)
        yield browser
        browser.close()
