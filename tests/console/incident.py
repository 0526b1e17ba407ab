"""The console after an incident: the page opens only once the past has happened. The tests run in order."""

import contextlib
import json
import re
import threading

from harness import ErrorReply, until
from playwright.sync_api import expect
from suite import MARKUP, READ_TOKEN, SCREENSHOTS, TOKEN, Suite, api, go, open_key, run, screenshot, search, url

HOT_KEY = f"flags:{MARKUP}"
DOCUMENT = '{"id":12345678901234567890,"path":"C:\\\\tmp","quote":"\\"é\\"","tags":[],\r\n"a":{"b":[1,2]},"a":"<b>"}'


def finding(page, name):
    return page.locator(f"#findings [data-id={name}]")


def pasted(page):
    return page.evaluate("navigator.clipboard.readText()")


class Incident(Suite):
    """A cache is full, and then loses its eviction policy. A consumer stops acknowledging, and one key is polled."""

    def set_up(self):
        for node in self.nodes:
            until(f"{node.name} to become ready", lambda node=node: node.api("/readyz"), 180, (OSError,))
        self.client = client = self.nodes[2].client()
        client("XGROUP", "CREATE", "orders", MARKUP, 0, "MKSTREAM")
        client.pipeline([("SET", "cart[17]", "exact"), ("SET", "cart1", "match"), ("SET", "user:json", DOCUMENT)])
        client("HSET", "user:hash", "profile", DOCUMENT)
        client("RPUSH", "user:list", *(f"job-{number}" for number in range(250)))
        client("SET", "user:long", json.dumps(list(range(10_000))))
        client("SETRANGE", "user:huge", 300_000, "x")
        client("CONFIG", "SET", "maxmemory", "6mb", "maxmemory-policy", "volatile-lru")
        self.is_over = threading.Event()
        threading.Thread(target=self.application, daemon=True).start()

        def points(name):
            return [point for point in api(1, "v1/history")["points"] if point[name] > 0]

        until("evictions in the history", lambda: len(points("evictions")) >= (5 if SCREENSHOTS else 2), 180)
        client("CONFIG", "SET", "maxmemory", "5mb", "maxmemory-policy", "noeviction")
        until("errors in the history", lambda: len(points("errors")) >= 2)
        self.page = self.browser.open(url(1), TOKEN, permissions=["clipboard-read", "clipboard-write"])

    def application(self):
        with self.nodes[3].client() as client:
            client("CLIENT", "SETNAME", MARKUP)
            for number in range(1_000_000):
                if self.is_over.wait(0.25):
                    return
                writes = [("SET", f"page:{number}:{part}", "x" * 20_000, "EX", 600) for part in range(4)]
                writes += [("XADD", "orders", "*", "id", number)] * 3
                writes += [("XREADGROUP", "GROUP", MARKUP, "worker-7", "STREAMS", "orders", ">")]
                for commands in ([("GET", HOT_KEY)] * 600, writes):
                    with contextlib.suppress(ErrorReply):
                        client.pipeline(commands)

    def test_the_charts_have_a_past(self):
        page = self.page
        # A line that the page has drawn by itself would start near the right edge.
        for line in ("#throughput .line.blue", "#latency .line.blue", "#memory .line.blue", "#evictions .line"):
            expect(page.locator(line)).to_have_attribute("d", re.compile(r"(L.*){3}"))
            box, plot = page.locator(line).bounding_box(), page.locator(line).locator("..").bounding_box()
            assert box["width"] > plot["width"] / 3, line
        expect(page.locator("#memory [data-id=maxmemory] b")).to_have_text("5.0 MiB")
        expect(page.locator("#memory [data-id=used_memory_bytes] b")).to_have_text(re.compile(r"^(5\.9|6\.0) MiB$"))
        expect(page.locator("#errors [data-id=errors] b")).to_have_text(re.compile(r"^[1-9]"))
        expect(page.locator("#verdict")).to_contain_text("Requests are failing")

    def test_a_finding_names_its_key_and_links_to_its_remedy(self):
        page = self.page
        expect(finding(page, "hot-key").locator(".sources")).to_have_text(f'GET "{HOT_KEY}" from 127.0.0.1 ({MARKUP})')
        assert page.locator("main img, main script").count() == 0
        screenshot(page, "incident")
        finding(page, "requests-failing").get_by_role("link").click()
        expect(page.locator("#runbook")).to_contain_text("INFO errorstats")
        expect(page.locator("#runbook")).not_to_contain_text("generated")
        screenshot(page, "incident-remedy")
        page.locator("#runbook").get_by_role("link", name="memory-high").first.click()
        expect(page.locator("#runbook-title")).to_have_text("memory-high")
        page.keyboard.press("Escape")

    def test_errors_commands_and_hot_keys(self):
        page = self.page
        go(page, "Commands")
        expect(page.locator("#error-list tbody tr").first).to_have_text(re.compile(r"^OOM[1-9]"))
        expect(page.locator("#command-list tr", has_text="xreadgroup")).to_have_count(1)
        expect(page.locator("#hot-list .key").first).to_have_text(HOT_KEY)
        expect(page.locator("#hot-list .clip").first).to_have_text(f"127.0.0.1 ({MARKUP})")
        assert page.locator("main img, main script").count() == 0
        screenshot(page, "incident-commands")

    def test_the_read_only_token_gets_no_names(self):
        with self.browser.open(url(2), READ_TOKEN) as page:
            expect(finding(page, "hot-key")).to_contain_text("need admin rights")
            go(page, "Commands")
            expect(page.locator("#hot-list")).to_contain_text("read-only token")
            expect(page.locator("#error-list")).to_contain_text("OOM")
            assert "flags:" not in page.content()

    def test_clients_by_address(self):
        page = self.page
        go(page, "Clients")
        expect(page.locator("#host-list tbody tr")).to_have_text([re.compile(r"^127\.0\.0\.1<img.* \(1\)2")])
        screenshot(page, "incident-clients")
        self.is_over.set()

    def test_memory_by_prefix(self):
        page = self.page
        go(page, "Largest keys")
        page.get_by_role("button", name="Find the largest keys").click()
        expect(page.locator("#prefix-list .key")).to_have_text(["page:", "user:"])
        screenshot(page, "incident-prefixes")

    def test_the_groups_of_a_stream(self):
        page = self.page
        go(page, "Keys")
        search(page, "orders")
        cells = open_key(page, "orders").locator("#groups tbody td")
        expect(cells.nth(0)).to_have_text(MARKUP)
        expect(cells.nth(2)).to_have_text(f"{self.client('XPENDING', 'orders', MARKUP)[0]:,}")
        screenshot(page, "incident-groups")

    def test_a_name_that_looks_like_a_pattern(self):
        search(self.page, "cart[17]")
        expect(self.page.locator("#key-list .key")).to_have_text(["cart[17]", "cart1"])
        expect(open_key(self.page, "cart[17]").locator("pre")).to_have_text("exact")

    def test_a_collection_has_pages(self):
        search(self.page, "user:*")
        detail = open_key(self.page, "user:list")
        for button, first, rows in (("Next", 100, 100), ("Next", 200, 50), ("Previous", 100, 100)):
            detail.get_by_role("button", name=button).click()
            expect(detail.locator("tbody td").nth(1)).to_have_text(f"job-{first}")
            expect(detail.locator("tbody tr")).to_have_count(rows)

    def test_json_is_shown_and_copied_as_it_is_stored(self):
        page = self.page
        shown = open_key(page, "user:json").locator("pre").inner_text()
        assert "".join(shown.split()) == "".join(DOCUMENT.split()) and '\n  "tags": [],\n' in shown, shown
        screenshot(page, "incident-json")
        for name, stored in {
            "user:json": DOCUMENT,
            "user:long": json.dumps(list(range(10_000))),
            "user:hash": DOCUMENT,
        }.items():
            open_key(page, name).get_by_role("button", name="Copy JSON").click()
            assert pasted(page) == stored, name
        detail = open_key(page, "user:huge")
        expect(detail).to_contain_text("only part of this value")
        expect(detail.locator(".copy")).to_have_count(0)


if __name__ == "__main__":
    run(Incident)
