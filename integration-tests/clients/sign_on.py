"""sign_on.py BROKER CONSOLE PROVIDER KEY_STORE EVENTS: signs on to a console with OpenID Connect, in Chromium.

BROKER needs no authentication, and has the topics news and salaries, of which alice may read the first. CONSOLE and
PROVIDER present the certificate in KEY_STORE. oidc-provider/provider.mjs records its grants in the file EVENTS.

It prints the name of each step. After printing "restart the broker", it waits for a line of input.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import time
from base64 import b64encode, urlsafe_b64decode
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from urllib.parse import urljoin

from confluent_kafka import Producer
from playwright.sync_api import Browser, Cookie, Error, Page, Request, expect, sync_playwright

BROKER, CONSOLE, PROVIDER, KEY_STORE, EVENTS = sys.argv[1:]
WAIT_S = 60
TAIL = f"{CONSOLE}records/tail?topic=news"
SIGN_IN = "Sign in with single sign-on"
# The provider is at 127.0.0.1 and the console at localhost. These are different sites, so SameSite applies to cookies.
FLAGS = [
    "--host-resolver-rules=MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-proxy-server",
    "--disable-gpu",
    "--disable-gpu-compositing",
    "--disable-software-rasterizer",
    "--disable-quic",
]


class Visitor:
    """Two tabs with the same cookies, and what they have requested and received."""

    def __init__(self, browser: Browser) -> None:
        self.seen: set[str] = set()
        self.problems: list[str] = []
        self.context = browser.new_context(reduced_motion="reduce")
        self.context.set_default_timeout(WAIT_S * 1000)
        self.context.on("request", lambda request: self.seen.add(request.url))
        self.context.on("requestfinished", self.received)
        self.context.on("weberror", lambda error: self.problems.append(str(error.error)))
        self.tabs = [self.context.new_page(), self.context.new_page()]
        self.page = self.tabs[0]

    def received(self, request: Request) -> None:
        # A redirect has no body, and Chromium discards those of a page that has been left.
        with suppress(Error):
            if request.resource_type in ("document", "fetch") and (response := request.response()):
                self.seen.add(str(response.all_headers()))
                self.seen.add(response.text())

    def record_pages(self) -> None:
        for tab in self.tabs:
            self.seen.update([tab.url, tab.content()])
            if tab.url.startswith(CONSOLE):
                self.seen.add(tab.evaluate("JSON.stringify([localStorage, sessionStorage])"))
        for cookie in self.context.cookies(CONSOLE):
            assert cookie["httpOnly"] and cookie["secure"], cookie
            self.seen.add(cookie["value"])

    def cookies(self, prefix: str) -> list[Cookie]:
        return [cookie for cookie in self.context.cookies(CONSOLE) if cookie["name"].startswith(prefix)]

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_S
        while not condition():
            assert time.monotonic() < deadline, f"timed out waiting for {what}"
            # Unlike time.sleep, this lets Playwright deliver events.
            self.page.wait_for_timeout(100)


def grants(grant_type: str | None = None) -> list[dict[str, str]]:
    """The provider's responses to requests for tokens. It refuses a refresh token that is used twice."""
    # The last line may be incomplete.
    events = [json.loads(line) for line in Path(EVENTS).read_text().split("\n")[:-1]]
    errors = [event["error"] for event in events if "error" in event]
    assert not errors, f"the provider has refused a request: {errors}"
    return [event for event in events if grant_type in (None, event["grant_type"])]


def expiry(grant: dict[str, str]) -> int:
    return int(json.loads(urlsafe_b64decode(grant["access_token"].split(".")[1] + "=="))["exp"])


def produce(value: str) -> None:
    producer = Producer({"bootstrap.servers": BROKER})
    producer.produce("news", value=value)
    assert producer.flush(WAIT_S) == 0


def expect_in_tails(tabs: list[Page], *values: str) -> None:
    """Each record is shown once, the newest first."""
    for tab in tabs:
        expect(tab.locator("[data-tail] tr")).to_have_text([re.compile(value) for value in reversed(values)])


def log_in(page: Page, user: str) -> None:
    expect(page).to_have_url(re.compile(f"^{re.escape(PROVIDER)}/interaction/"))
    page.get_by_label("User").fill(user)
    page.get_by_role("button", name="Continue").click()


def signing_on_leads_to_the_requested_page(visitor: Visitor) -> None:
    page = visitor.page
    page.goto(TAIL)
    log_in(page, "alice")
    page.wait_for_url(lambda url: url == TAIL)
    expect(page.locator("body")).to_contain_text("alice")


def two_tails_outlive_their_tokens(visitor: Visitor) -> None:
    visitor.tabs[1].goto(TAIL)
    produce("before the expiry")
    expect_in_tails(visitor.tabs, "before the expiry")

    # The second of these refreshes needs the refresh token that the first has returned.
    count = len(grants("refresh_token"))
    visitor.wait_until("two refreshes", lambda: len(grants("refresh_token")) >= count + 2)
    produce("after two refreshes")
    # The broker closes a connection at its first request after the expiry. The first two tokens are to be useless.
    expired = expiry(grants()[1]) + 1
    visitor.wait_until("the expiry", lambda: time.time() > expired)
    produce("after the expiry")
    expect_in_tails(visitor.tabs, "before the expiry", "after two refreshes", "after the expiry")

    assert len(grants("authorization_code")) == 1, "the visitor had to sign on again"
    refresh_tokens = [grant["refresh_token"] for grant in grants()]
    assert len(set(refresh_tokens)) == len(refresh_tokens), "the provider does not rotate refresh tokens"


def acls_decide_which_topics_are_shown(visitor: Visitor) -> None:
    page = visitor.page
    page.goto(f"{CONSOLE}topics")
    expect(page.get_by_role("main").get_by_role("link", name="news", exact=True)).to_be_visible()
    assert "salaries" not in page.content()
    response = page.goto(f"{CONSOLE}records?topic=salaries")
    assert response and response.status == 403, response
    expect(page.get_by_role("main")).to_contain_text("TOPIC_AUTHORIZATION_FAILED")


def a_restart_leads_back_to_the_same_page(visitor: Visitor) -> None:
    page, tail = visitor.tabs
    address = f"{CONSOLE}records?topic=news&filter=refreshes"
    page.goto(address)
    # For a few seconds after a sign-on, the console takes a lost session for a redirect loop.
    visitor.wait_until("the end of the loop detection", lambda: not visitor.cookies("__Host-ottla-signed-in-"))
    print("restart the broker", flush=True)
    input()
    expect(tail.locator("[data-tail-status]")).to_contain_text("Reload the page")

    # The provider still knows the visitor, and asks nothing.
    page.reload()
    page.wait_for_url(lambda url: url == address)
    expect(page.locator(".record-list tbody tr")).to_have_text([re.compile("after two refreshes")])
    tail.reload()
    tail.wait_for_url(lambda url: url == TAIL)
    produce("after the restart")
    expect_in_tails([tail], "after the restart")
    assert len(grants("authorization_code")) == 2, "the tabs do not share one new session"


def logging_out_ends_the_session(visitor: Visitor) -> None:
    page, tail = visitor.tabs
    [session] = visitor.cookies("__Host-ottla-console-")
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_role("link", name=SIGN_IN)).to_be_visible()
    expect(tail.locator("[data-tail-status]")).to_contain_text("Reload the page")
    page.goto(f"{CONSOLE}topics")
    assert page.url.startswith(f"{CONSOLE}login"), page.url
    assert len(grants("authorization_code")) == 2, "the visitor was signed on again"

    # A browser that has a copy of the session's cookie, but none of the provider's, has to log in.
    assert visitor.context.browser
    other = visitor.context.browser.new_context()
    other.set_default_timeout(WAIT_S * 1000)
    other.add_cookies([{"name": session["name"], "value": session["value"], "url": urljoin(CONSOLE, "/")}])
    copy = other.new_page()
    copy.goto(f"{CONSOLE}topics")
    expect(copy.get_by_label("User")).to_be_visible()
    assert copy.url.startswith(PROVIDER), copy.url
    other.close()


def the_next_user_has_other_acls(visitor: Visitor) -> None:
    page = visitor.page
    # Logging out of the console leaves alice's session at the provider.
    visitor.context.clear_cookies(domain="127.0.0.1")
    page.get_by_role("link", name=SIGN_IN).click()
    log_in(page, "bob")
    expect(page.get_by_role("button", name="Log out")).to_be_visible()
    page.goto(f"{CONSOLE}topics")
    expect(page.locator("h1")).to_have_text("Topics")
    expect(page.locator("body")).to_contain_text("bob")
    expect(page.get_by_role("main")).not_to_contain_text("news")


def no_token_has_reached_the_browser(visitor: Visitor) -> None:
    """Except for the ID token of the session that has ended, which the link to the provider's logout needs."""
    seen = "\n".join(visitor.seen)
    assert "auth/callback?" in seen and "<template" in seen, "URLs or responses were not recorded"
    [hint] = {grant["id_token"] for grant in grants() if f"id_token_hint={grant['id_token']}" in seen}
    seen = seen.replace(f"id_token_hint={hint}", "")
    for grant in grants():
        for kind in ["access_token", "id_token", "refresh_token"]:
            # The signature of a JWT, or all of an opaque token.
            assert grant[kind].split(".")[-1] not in seen, f"the browser has seen the {kind}"


STEPS = [
    signing_on_leads_to_the_requested_page,
    two_tails_outlive_their_tokens,
    acls_decide_which_topics_are_shown,
    a_restart_leads_back_to_the_same_page,
    logging_out_ends_the_session,
    the_next_user_has_other_acls,
    no_token_has_reached_the_browser,
]


def trust_flag() -> str:
    """Chromium has no flag for a CA file. With this one it accepts the servers' key, and checks others as usual."""
    key = subprocess.check_output(["openssl", "pkey", "-in", KEY_STORE, "-pubout", "-outform", "DER"])
    return f"--ignore-certificate-errors-spki-list={b64encode(sha256(key).digest()).decode()}"


def main() -> None:
    chromium = shutil.which("chromium")
    assert chromium, "chromium is missing: make setup"
    expect.set_options(timeout=WAIT_S * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=[*FLAGS, trust_flag()])
        visitor = Visitor(browser)
        try:
            for step in STEPS:
                print(step.__name__, flush=True)
                step(visitor)
                visitor.record_pages()
        except Exception:
            for tab in visitor.tabs:
                print(f"at {tab.url}:\n{tab.inner_text('body')}", file=sys.stderr)
            raise
        assert not visitor.problems, visitor.problems
        browser.close()
    print("all checks hold")


main()
