"""Headless Chromium with pages of the console. Use it from one thread only."""

import os
import shutil

from playwright.sync_api import expect, sync_playwright

# Generous, for a debug build on a busy machine.
TIMEOUT_MS = 90_000
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]


class Browser:
    """A context manager. `errors` collects uncaught exceptions, policy violations and requests to other origins."""

    def __enter__(self):
        self.errors = []
        self.playwright = sync_playwright().start()
        program = os.environ.get("CHROMIUM") or shutil.which("chromium")
        self.chromium = self.playwright.chromium.launch(executable_path=program, args=FLAGS)
        expect.set_options(timeout=TIMEOUT_MS)
        return self

    def __exit__(self, *_):
        self.chromium.close()
        self.playwright.stop()

    def open(self, url, token=None, **options):
        """Opens the console in a session of its own, and signs in if there is a token."""
        context = self.chromium.new_context(**{"viewport": {"width": 1280, "height": 900}} | options)
        context.set_default_timeout(TIMEOUT_MS)
        page = context.new_page()
        origin = "/".join(url.split("/")[:3]) + "/"

        def on_console(message):
            # Chromium also logs every failed request, and some are expected.
            if message.type == "error" and not message.text.startswith("Failed to load resource"):
                self.errors.append(message.text)

        def on_request(request):
            if not request.url.removeprefix("blob:").startswith(origin) or (token and token in request.url):
                self.errors.append(f"unexpected request: {request.url}")

        page.on("pageerror", lambda error: self.errors.append(error.stack))
        page.on("console", on_console)
        page.on("request", on_request)
        page.goto(url)
        if token:
            sign_in(page, token)
            expect(page.locator("#login")).to_be_hidden()
        return page


def sign_in(page, secret, user=""):
    """Submits the sign-in dialog, which opens by itself if the node requires credentials."""
    page.locator("#user").fill(user)
    page.locator("#token").fill(secret)
    page.keyboard.press("Enter")


def findings(page):
    """The ID and the node, or None, of each finding that the page shows."""
    pairs = page.locator("#findings li").evaluate_all("items => items.map(li => [li.dataset.id, li.dataset.node])")
    return [(finding, int(node) if node else None) for finding, node in pairs]
