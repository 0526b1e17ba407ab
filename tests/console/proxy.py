"""The console behind a real nginx, under a path. Pages of another origin must still be unable to change anything."""

import shutil
import subprocess

from browser import sign_in
from harness import UNAVAILABLE, Cluster, Process, call, http, until
from playwright.sync_api import expect
from suite import QUORATE, act, card, confirm, go, open_key, run, screenshot, search

PROXY, OTHER_SITE = "http://127.0.0.1:18080", "http://localhost:18081"
PASSWORD = "the-password-of-the-cluster"
# By default, nginx replaces `Host` with the node's address.
REPLACED, PASSED_ON = f"{PROXY}/ops/quorate/", f"{PROXY}/with-host/"
CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log access.log;
    {temporary}
    server {{
        listen 127.0.0.1:18080;
        proxy_set_header X-Forwarded-For $remote_addr;
        location /ops/quorate/ {{ proxy_pass {node}/; }}
        location /with-host/ {{
            proxy_pass {node}/;
            proxy_set_header Host $http_host;
            proxy_set_header X-Forwarded-For $remote_addr;
        }}
        location / {{ return 404; }}
    }}
    server {{
        listen 127.0.0.1:18081;
        access_log off;
        default_type text/html;
        return 200 "<!doctype html><title>Another site</title>";
    }}
}}
"""


class Proxy:
    def __init__(self, servers, browser):
        self.browser, self.work = browser, servers.directory
        self.nodes = Cluster(servers, QUORATE)
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        temporary = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
        (self.work / "nginx.conf").write_text(CONFIG.format(node=self.nodes[1].url, temporary=temporary))
        nginx = shutil.which("nginx") or "/usr/sbin/nginx"
        Process(servers, "nginx", nginx, "-p", self.work, "-c", "nginx.conf", "-e", "stderr")

    def set_up(self):
        self.nodes.wait_until_ready()
        until("nginx to start", lambda: http(REPLACED + "readyz"), retry=UNAVAILABLE)
        call(self.nodes[1].port, "SET", "greeting", "hello")

    def requests(self):
        """The method, the path and the status of each request that nginx has served."""
        lines = [line.split() for line in (self.work / "access.log").read_text().splitlines()]
        return [(words[5].lstrip('"'), words[6], int(words[8])) for words in lines]

    def drain_and_undrain(self, page):
        act(page, 3, "Drain")
        expect(card(page, 3).locator(".state")).to_have_text("draining")
        assert self.nodes[3].api("/v1/node")["draining"]
        act(page, 3, "Undrain")

    def test_another_site_changes_nothing_even_without_a_password(self):
        with self.browser.chromium.new_page() as page:
            page.goto(OTHER_SITE)
            for base in (REPLACED, PASSED_ON):
                before = len(self.requests())
                page.evaluate(
                    """async (base) => {
                        await fetch(base + "v1/leader/transfer", { method: "POST", mode: "no-cors" });
                        await fetch(base + "v1/keys", { mode: "no-cors" });
                        const headers = { "Quorate-Console": "1" };
                        await fetch(base + "v1/nodes/3/drain", { method: "PUT", headers }).catch(() => {});
                    }""",
                    base,
                )
                until("nginx to log the requests", lambda before=before: len(self.requests()) >= before + 3)
                results = [(method, status) for method, _, status in self.requests()[before:]]
                assert results == [("POST", 403), ("GET", 403), ("OPTIONS", 403)], results
        assert not self.nodes[3].api("/v1/node")["draining"]

    def test_actions_need_no_sign_in_if_the_proxy_passes_on_the_host(self):
        with self.browser.open(PASSED_ON) as page:
            self.drain_and_undrain(page)
        with self.browser.open(REPLACED) as page:
            confirm(page, 3, "Drain")
            expect(page.locator("#confirm-error")).to_contain_text("sign in first")

    def test_views_and_actions_work_after_signing_in(self):
        call(self.nodes[1].port, "CONFIG", "SET", "requirepass", PASSWORD)
        # nginx adds the missing slash.
        for base in (REPLACED.removesuffix("/"), PASSED_ON):
            with self.browser.open(base) as page:
                go(page, "Keys")
                expect(page.locator("#key-list")).to_contain_text("Sign in first")
                page.get_by_role("button", name="Sign in").first.click()
                sign_in(page, PASSWORD)
                expect(page.locator("#login")).to_be_hidden()
                search(page, "greet*")
                expect(open_key(page, "greeting").locator("pre")).to_have_text("hello")
                go(page, "Commands")
                expect(page.locator("#command-list")).to_contain_text("config|set")
                go(page, "Overview")
                act(page, 3, "Drain")
                page.locator("#findings [data-id=node-draining]").get_by_role("link").click()
                expect(page.locator("#runbook-text")).to_contain_text("undrain")
                page.keyboard.press("Escape")
                act(page, 3, "Undrain")
                page.get_by_role("button", name="Download a backup").click()
                with page.expect_download() as download:
                    page.locator("#confirm-run").click()
                download.value.save_as(self.work / "backup")
                subprocess.run([QUORATE, "verify", self.work / "backup"], check=True, stdout=subprocess.DEVNULL)
                screenshot(page, "behind-nginx")

    def test_no_request_has_left_the_path(self):
        paths = {path for _, path, status in self.requests() if status == 404}
        assert not paths, paths


if __name__ == "__main__":
    run(Proxy)
