"""Types each query into the site's search, follows a result, and looks for the answer: `search.py INDEX [SHOTS]`."""

import pathlib
import sys

from browser import Browser
from playwright.sync_api import Page

# A reader looks at this many results.
RESULTS_MAX = 3
# Each query, with words of its answer. Error texts are as a user would paste them.
QUERIES = {
    "CLUSTERDOWN No leader could be reached in time; the command was not executed": "a majority of the voters",
    "MISCONF The disk of this node is full; the command was not executed": "grow the volume",
    "OOM command not allowed when used memory > 'maxmemory'.": "eviction policy",
    "LOADING Redis is loading the dataset in memory": "use another node",
    "DENIED Redis is running in protected mode": "CONFIG SET requirepass",
    "ERR Script aborted: it exceeded its budget of 100000000 steps": "script-max-steps",
    "waiting for all peers to form a new cluster; missing: 2, 3": "Start the missing nodes",
    "peer connection failed: the peer rejected this node's secret": "Install the same file",
    "clock skew detected: this voter's clock differs from cluster time": "Correct the clock",
    "ERR max number of clients reached": "maxclients",
    "NOAUTH Authentication required.": "quorate-cluster/password",
    "WRONGPASS invalid username-password pair or user is disabled.": "ACL LOG",
    "127.0.0.1:6379 rejected PING: NOAUTH Authentication required.": "--password-file",
    "ERR AUTH <password> called without any password configured": "omit that flag",
    "the peer's certificate has expired": "quorate init --renew",
    "rejected PSYNC": "--by-scan",
    "already exists in the target": "--on-conflict replace",
    "the target is not empty": "FLUSHALL",
    "is not empty: it has 6 keys and 0 function libraries": "--flush",
    "cutover aborted": "Stop the applications",
    "locked out": "reset-default-user",
    "forgot the password": "reset-default-user",
    "certificate expired": "quorate init --renew",
    "Redis without a password": "--no-password",
    "how to stop the cluster": "systemctl stop quorate",
    "shut down all nodes": "systemctl stop quorate",
    "uninstall": "dpkg --purge",
    "stop Sentinel": "disable --now redis-sentinel",
    "go back to Redis": "quorate export",
    "roll back HSTS": "quorate export",
    "how much memory": "75%",
    "how to add a node": "quorate init --add",
    "how to rotate a certificate": "quorate init --renew",
    "how do I change the password": "CONFIG SET requirepass",
    "restore a backup": "quorate restore",
    "undo FLUSHALL": "quorate undo",
    "how to migrate from Redis": "import",
    "which ports to open in the firewall": "16379",
    "how to upgrade without downtime": "one host at a time",
    "why are requests slow": "quorate cluster slow",
}
# The text from the heading that the address names up to the next heading.
SECTION = """() => {
    const id = decodeURIComponent(location.hash.slice(1));
    let element = id ? document.getElementById(id) : document.querySelector("main h1"), text = "";
    while ((element = element.nextElementSibling) && !/^H\\d$/.test(element.tagName)) text += element.textContent;
    return text;
}"""


def search(page: Page, index: str, query: str) -> list[str]:
    """The addresses of the first results."""
    page.goto(index)
    page.locator("#mdbook-search-toggle").click()
    page.locator("#mdbook-searchbar").fill(query)
    page.locator("#mdbook-searchbar").press("End")
    page.locator("#mdbook-searchresults-header", has_text=query).wait_for()
    return page.locator("#mdbook-searchresults a").evaluate_all("links => links.map(a => a.href)")[:RESULTS_MAX]


def has_answer(page: Page, address: str, answer: str) -> bool:
    page.goto(address)
    return answer in page.evaluate(SECTION)


def main() -> int:
    index = pathlib.Path(sys.argv[1]).as_uri()
    failed = []
    with Browser() as browser:
        page = browser.open(index)
        for query, answer in QUERIES.items():
            results = search(page, index, query)
            rank = next((rank for rank, address in enumerate(results, 1) if has_answer(page, address, answer)), None)
            print(f"ok result {rank}: {query}" if rank else f"FAILED {query}: no {answer!r} in {results}", flush=True)
            if not rank:
                failed.append(query)
        for directory in map(pathlib.Path, sys.argv[2:]):
            search(page, index, "how much memory")
            page.screenshot(path=directory / "search.png")
            for name in ("index", "runbook", "messages", "capacity", "migration", "administration"):
                page.goto(index.replace("index.html", f"{name}.html"))
                page.screenshot(path=directory / f"{name}.png")
        # These include requests for anything but files.
        for error in browser.errors:
            print(f"FAILED {error}")
        return 1 if failed or browser.errors else 0


if __name__ == "__main__":
    sys.exit(main())
