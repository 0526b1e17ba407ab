"""The console of a real cluster, as an operator uses it. The tests run in order and share the cluster."""

import contextlib
import pathlib
import re
import signal
import subprocess
import sys
import time

from browser import Browser, findings, sign_in
from harness import UNAVAILABLE, Cluster, Node, Ports, Servers, http, until
from playwright.sync_api import expect

QUORATE = sys.argv[1]
SCREENSHOTS = pathlib.Path(sys.argv[2]) if len(sys.argv) > 2 else None
TOKEN, READ_TOKEN = "the-admin-token-of-the-suite", "the-read-token-of-the-suite"
MARKUP = "<img/src=x/onerror=alert(1)><script>alert(2)</script>"
PHONE = {"viewport": {"width": 375, "height": 740}, "device_scale_factor": 2, "is_mobile": True, "has_touch": True}
VIEWS = ["Overview", "Commands", "Clients", "Keys", "Largest keys"]


def url(number):
    return f"http://127.0.0.1:{Ports.of(number).admin}/"


def api(number, path):
    return http(url(number) + path, token=TOKEN)


def wait_for(what, condition):
    until(what, condition, 60, UNAVAILABLE)


def wait_until_ready(node):
    until(f"{node.name} to become ready", lambda: node.api("/readyz"), 180, UNAVAILABLE, node.last_lines)


def screenshot(page, name):
    if SCREENSHOTS:
        page.screenshot(path=SCREENSHOTS / f"{name}.png", full_page=True)


def go(page, view):
    link = page.get_by_role("link", name=view, exact=True)
    link.click()
    expect(link).to_have_attribute("aria-current", "page")


def card(page, node):
    return page.get_by_role("article", name=f"Node {node}", exact=True)


def confirm(page, node, action):
    card(page, node).get_by_role("button", name=action, exact=True).click()
    page.locator("#confirm-run").click()


def act(page, node, action):
    """Runs an action that must succeed."""
    confirm(page, node, action)
    page.locator("#confirm:not([open]), #confirm-error:not(:empty)").first.wait_for(state="attached")
    assert not page.locator("#confirm").is_visible(), page.locator("#confirm-error").inner_text()


def open_key(page, name):
    page.locator("#key-list").get_by_role("button", name=name, exact=True).click()
    expect(page.locator("#key-detail h2")).to_have_text(name)
    return page.locator("#key-detail")


def search(page, pattern):
    page.locator("#key-pattern").fill(pattern)
    page.keyboard.press("Enter")
    expect(page.locator("#key-note")).to_contain_text("on this page")


def tab_to(page, target):
    for _ in range(80):
        if target.evaluate("target => target === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"the Tab key does not reach {target}")


def expect_fault_tolerance(page):
    """A busy machine may cause other findings, such as slow fsyncs, so the verdict itself may vary."""
    expect(page.locator("#summary")).to_contain_text("failures tolerated: 1")
    expect(page.locator("#findings [data-id=node-unreachable]")).to_have_count(0)


@contextlib.contextmanager
def workload():
    addresses = [f"127.0.0.1:{Ports.of(number).resp}" for number in (1, 2, 3)]
    command = [QUORATE, "bench", *addresses, "--mix", "get=3,set=1", "--rate", "200", "-c", "6", "-d", "10m"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


class Suite:
    def __init__(self, servers, browser):
        work = self.work = servers.directory
        self.browser = browser
        self.flags = ["--archive", work / "archive"]
        for flag, token in (("admin-token-file", TOKEN), ("admin-read-token-file", READ_TOKEN)):
            (work / flag).write_text(token)
            (work / flag).chmod(0o600)
            self.flags += [f"--{flag}", work / flag]
        self.nodes = Cluster(servers, QUORATE, *self.flags)

    def set_up(self):
        for node in self.nodes:
            wait_until_ready(node)
        with self.nodes[1].client() as client:
            client.pipeline([("SET", f"user:{number}", "x" * number, "EX", 86400) for number in range(250)])
            client("HSET", "demo:hash", MARKUP, MARKUP, "name", "Ada")
            client("RPUSH", "demo:list", *(f"job-{number}" for number in range(150)))
            client("SADD", "demo:set", "member")
            client("ZADD", "demo:zset", 1.5, "player")
            client("XADD", "demo:stream", "7-1", "event", "login")
            client("SET", f"demo:{MARKUP}", MARKUP)
            client("SET", b"demo:\xff\x00 &#+%\\", b"\xfe binary")
            client("SELECT", 3)
            client("SETRANGE", "largest", 1 << 20, "x")
        self.page = self.browser.open(url(1), TOKEN)

    def test_a_wrong_token_shows_no_data(self):
        with self.browser.open(url(2)) as page:
            sign_in(page, "a-wrong-token-é")
            expect(page.locator("#login-error")).to_contain_text("Invalid token")
            expect(page.locator("#verdict")).to_have_text("Sign in to see the cluster.")
            expect(page.locator(".node")).to_have_count(0)
            screenshot(page, "sign-in")
            sign_in(page, TOKEN)
            expect(page.locator(".node")).to_have_count(3)
            page.reload()
            expect(page.locator(".node")).to_have_count(3)
            assert page.context.storage_state() == {"cookies": [], "origins": []}
            page.get_by_role("button", name="Sign out").click()
            expect(page.locator("#login")).to_be_visible()
            expect(page.locator(".node")).to_have_count(0)

    def test_the_overview_is_live(self):
        page = self.page
        with workload():
            # Healthy unless the machine is too busy, in which case the page must still agree with the doctor.
            wait_for("the verdicts to agree", lambda: page.inner_text("#verdict") == api(1, "v1/doctor")["verdict"])
            expect_fault_tolerance(page)
            expect(page.locator("#throughput [data-id=commands] b")).to_have_text(re.compile(r"^[1-9][\d,]+/s$"))
            expect(page.locator("#latency [data-id=p99] b")).to_have_text(re.compile(r"^[\d.]+ [µm]?s$"))
            expect(page.locator("#events")).to_contain_text("became the leader")
            with self.nodes[2].client() as client:
                client("EVAL", "for i = 1, 5e6 do end return redis.call('SET', 'slow', 1)", 0)
                expect(page.locator("#slow .stages").first).to_have_attribute("aria-label", re.compile("apply|read"))
            if SCREENSHOTS:
                page.wait_for_timeout(60_000)  # Fills the charts.
            screenshot(page, "healthy")
            page.emulate_media(color_scheme="dark")
            expect(page.locator("body")).to_have_css("background-color", "rgb(16, 19, 24)")
            screenshot(page, "dark")
            page.emulate_media(color_scheme="light")

    def test_the_restorable_range_is_shown(self):
        archive = self.page.locator("#archive")
        expect(archive.locator("tbody tr")).to_have_count(1)
        expect(archive.locator("tbody td").last).to_have_text(re.compile(r"^0 to [\d,]+$"))
        expect(archive).to_contain_text(str(self.work / "archive"))

    def test_keys_of_every_type_stay_text(self):
        page = self.page
        go(page, "Keys")
        search(page, "demo:*")
        expect(page.locator("#key-list tbody tr")).to_have_count(7)
        for name, text in {
            f"demo:{MARKUP}": MARKUP,
            "demo:\\xff\\x00 &#+%\\\\": "\\xfe binary",
            "demo:list": "job-99",
            "demo:set": "member",
            "demo:zset": "1.5",
            "demo:stream": "7-1",
            "demo:hash": MARKUP + MARKUP,
        }.items():
            expect(open_key(page, name)).to_contain_text(text)
            assert page.locator("main img, main script").count() == 0
        screenshot(page, "keys")
        expect(page.locator("#key-detail")).to_be_focused()
        page.keyboard.press("Escape")
        expect(page.locator("#key-list").get_by_role("button", name="demo:hash")).to_be_focused()
        log = self.work / "node-1.log"
        wait_for("the request in the audit trail", lambda: '"GET /v1/key"' in log.read_text())
        assert "demo" not in log.read_text(), "the audit trail has key names"

    def test_pages_list_every_key_once(self):
        page, names = self.page, []
        search(page, "user:*")
        while True:
            names += page.locator("#key-list .key").all_inner_texts()
            if not page.locator("#key-more").is_visible():
                break
            page.locator("#key-more").click()
            expect(page.locator("#key-note")).to_contain_text("on this page")
        assert sorted(names) == sorted(f"user:{number}" for number in range(250)), names
        search(page, "user:17")
        expect(page.locator("#key-list .key")).to_have_text(["user:17"])
        search(page, "")
        page.locator("#key-db").select_option("3")
        expect(page.locator("#key-list .key")).to_have_text(["largest"])

    def test_the_largest_key_is_found(self):
        page = self.page
        go(page, "Largest keys")
        page.get_by_role("button", name="Find the largest keys").click()
        expect(page.locator("#largest-note")).to_contain_text(" keys in ")
        expect(page.locator("#largest-list .key").first).to_have_text("largest")
        screenshot(page, "largest")
        page.locator("#largest-list .key").first.click()
        expect(page.locator("#key-detail")).to_contain_text("1,048,577 bytes")

    def test_clients_of_other_nodes_stay_text(self):
        page = self.page
        with self.nodes[3].client() as client, self.nodes[2].client() as blocked:
            client("CLIENT", "SETNAME", MARKUP)
            blocked.send("BLPOP", "nothing", 0)
            go(page, "Clients")
            expect(page.locator("#client-list")).to_contain_text("blocked")
            screenshot(page, "clients")
            page.locator("#client-filter").fill("ONERROR")
            expect(page.locator("#client-list tbody tr")).to_have_count(1)
            expect(page.locator("#host-list tbody td").nth(1)).to_have_text(f"{MARKUP} (1)")
            expect(page.locator("#client-list td").nth(1)).to_have_text("3")
            expect(page.locator("#client-list td").nth(2)).to_have_text(MARKUP)
            assert page.locator("main img, main script").count() == 0

    def test_every_view_fits_a_phone(self):
        with self.browser.open(url(2), TOKEN, **PHONE) as page, self.nodes[1].client():
            expect(page.locator(".node")).to_have_count(3)
            for view in VIEWS:
                go(page, view)
                if view == "Largest keys":
                    page.get_by_role("button", name="Find the largest keys").click()
                expect(page.locator(".view:visible table").first).to_be_visible()
                assert page.evaluate("document.documentElement.scrollWidth") == 375, view
                screenshot(page, f"phone-{view.split()[0].lower()}")

    def test_an_action_by_keyboard(self):
        page = self.page
        tab_to(page, page.get_by_role("link", name="Overview"))
        page.keyboard.press("Enter")
        drain = card(page, 3).get_by_role("button", name="Drain", exact=True)
        tab_to(page, drain)
        # An update must not move the focus.
        expect(page.locator("#source")).not_to_have_text(page.inner_text("#source"))
        expect(drain).to_be_focused()
        page.keyboard.press("Enter")
        expect(page.locator("#confirm-cancel")).to_be_focused()
        screenshot(page, "confirm")
        page.keyboard.press("Escape")
        expect(drain).to_be_focused()
        assert not api(3, "v1/node")["draining"]
        for key in ("Enter", "Tab", "Enter"):
            page.keyboard.press(key)
        expect(card(page, 3).locator(".state")).to_have_text("draining")
        assert api(3, "v1/node")["draining"]
        act(page, 3, "Undrain")
        expect_fault_tolerance(page)
        assert not api(3, "v1/node")["draining"]

    def test_leadership_snapshot_and_backup(self):
        page = self.page
        target = 2 if api(1, "v1/cluster")["leader"] != 2 else 3
        act(page, target, "Make leader")
        expect(page.locator("#events")).to_contain_text(re.compile(f"Node {target} became the leader term \\d+, lead"))
        applied = api(2, "v1/node")["applied"]
        act(page, 2, "Snapshot")
        wait_for("a new snapshot on node 2", lambda: (api(2, "v1/node")["snapshot"] or -1) >= applied)
        page.get_by_role("button", name="Download a backup").click()
        with page.expect_download() as download:
            page.locator("#confirm-run").click()
        download.value.save_as(self.work / "backup")
        subprocess.run([QUORATE, "verify", self.work / "backup"], check=True, stdout=subprocess.DEVNULL)

    def test_the_read_only_token_gets_no_keys_and_no_actions(self):
        with self.browser.open(url(2), READ_TOKEN) as page:
            confirm(page, 3, "Drain")
            expect(page.locator("#confirm-error")).to_contain_text("read-only token")
            assert not api(3, "v1/node")["draining"]
            page.keyboard.press("Escape")
            go(page, "Keys")
            expect(page.locator("#key-list")).to_contain_text("read-only token")

    def test_promote_and_remove(self):
        page = self.page
        joins = ["--node", "4", "--join", f"127.0.0.1:{self.nodes[1].ports.peer}"]
        node = Node(self.nodes.servers, QUORATE, 4, *joins, *self.flags)
        wait_until_ready(node)
        confirm(page, 4, "Promote")
        # Four voters tolerate no more failures than three.
        page.get_by_label("Override this safety check").check()
        assert not api(1, "v1/cluster")["nodes"]["4"]["voter"]
        page.locator("#confirm-run").click()
        expect(page.locator("#events")).to_contain_text("Node 4 became a voter")
        act(page, 4, "Remove")
        expect(page.locator(".node")).to_have_count(3)
        assert "4" not in api(1, "v1/cluster")["nodes"]
        node.stop(signal.SIGKILL)

    def test_another_node_dies(self):
        page = self.page
        self.nodes[3].stop(signal.SIGKILL)
        expect(page.locator("#verdict")).to_have_text("Degraded. One more node failure stops the cluster.")
        expect(card(page, 3).locator(".state")).to_have_text("unreachable")
        wait_for("a finding about node 3", lambda: ("node-unreachable", 3) in findings(page))
        screenshot(page, "degraded")
        self.nodes[2].stop(signal.SIGKILL)
        expect(page.locator("#verdict")).to_have_text("Unavailable. The cluster has no quorum.")
        expect(card(page, 1).locator(".state")).to_have_text("no quorum")
        screenshot(page, "unavailable")
        for number in (2, 3):
            self.nodes[number].start()
        expect_fault_tolerance(page)

    def test_its_own_node_hangs_or_dies(self):
        page, node = self.page, self.nodes[1]
        for stop, resume in (
            (lambda: node.process.send_signal(signal.SIGSTOP), lambda: node.process.send_signal(signal.SIGCONT)),
            (lambda: node.stop(signal.SIGKILL), node.start),
        ):
            stop()
            expect(page.locator("#verdict")).to_contain_text("Node 1, which serves this page, is not responding")
            expect(page.locator("#health")).to_have_attribute("data-status", "unknown")
            expect(page.locator("#summary")).to_contain_text(f"127.0.0.1:{Ports.of(2).admin}")
            expect(page.locator(".state:visible")).to_have_count(0)
            screenshot(page, "not-responding")
            resume()
            expect_fault_tolerance(page)

    def test_the_acl_of_a_redis_user_applies(self):
        with self.nodes[2].client() as client:
            client("ACL", "SETUSER", "ops", "on", ">pässword", "~demo:s*", "+@all")
            client("CONFIG", "SET", "requirepass", "the-default-password")
        with self.browser.open(url(2) + "#keys") as page:
            sign_in(page, "wrong", "ops")
            expect(page.locator("#login-error")).to_contain_text("Invalid user name or password")
            sign_in(page, "pässword", "ops")
            expect(page.locator("#key-list .key")).to_have_text(["demo:set", "demo:stream"])
            assert page.evaluate("sessionStorage.length") == 0
            page.locator("#key-pattern").fill("demo:hash")
            page.keyboard.press("Enter")
            expect(page.locator("#key-list")).to_contain_text("ACL of this Redis user")

    def test_the_password_alone_signs_in(self):
        with self.browser.open(url(2) + "#keys", "the-default-password") as page:
            expect(page.locator("#key-list .key").first).to_be_visible()
            assert page.evaluate("sessionStorage.length") == 0


def run(suite_class):
    if SCREENSHOTS:
        SCREENSHOTS.mkdir(parents=True, exist_ok=True)
    with Servers() as servers, Browser() as browser:
        suite = suite_class(servers, browser)
        try:
            suite.set_up()
            for name, test in vars(suite_class).items():
                if name.startswith("test_"):
                    started = time.monotonic()
                    test(suite)
                    assert not browser.errors, browser.errors
                    print(f"ok  {name} ({time.monotonic() - started:.0f} s)", flush=True)
        except BaseException:
            print("browser errors:", browser.errors)
            raise


if __name__ == "__main__":
    run(Suite)
