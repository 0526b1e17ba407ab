"""Checks the alert rules and the dashboard against promtool, the runbook, and the metrics of a running node."""

import json
import pathlib
import re
import subprocess
import tempfile
import urllib.request

import yaml
from common import ROOT, RULES, dashboard_queries, dashboard_variables, issue_certificate
from dev import DevCluster
from harness import QUORATE, TIMEOUT, UNAVAILABLE, Failed, call, until

BASE_PORT = 16451
UNIT_TESTS = RULES.with_name("quorate.rules.test.yml")


def promtool(*arguments, stdin=None):
    done = subprocess.run(["promtool", *arguments], input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"promtool {' '.join(map(str, arguments))}:\n{done.stdout}{done.stderr}")


def expect_none(problem, found):
    if found:
        raise Failed(f"{problem}: {sorted(found)}")


def check_unit_tests(alerts):
    """The tests pass, and each rule fires in one of them."""
    promtool("test", "rules", UNIT_TESTS)
    tests = yaml.safe_load(UNIT_TESTS.read_text())["tests"]
    checks = [check for test in tests for check in test["promql_expr_test"]]
    fired = [sample["labels"] for check in checks for sample in check["exp_samples"]]
    for alert in alerts:
        labels = (f'alertname="{alert["alert"]}"', f'severity="{alert["labels"]["severity"]}"')
        if not any(all(label in sample for label in labels) for sample in fired):
            raise Failed(f"no test fires {labels}")


def check_runbook(alerts):
    """Each alert links to the section for its finding, and that section names the alert."""
    parts = re.split(r"^#+ (.*)\n", (ROOT / "docs/runbook.md").read_text(), flags=re.MULTILINE)
    sections = dict(zip(parts[1::2], parts[2::2], strict=True))
    for alert in alerts:
        name, finding = alert["alert"], alert["labels"]["finding"]
        if not alert["annotations"]["runbook_url"].endswith(f"/runbook.md#{finding}"):
            raise Failed(f"{name} does not link to runbook.md#{finding}")
        if f"`{name}`" not in sections.get(finding, ""):
            raise Failed(f"docs/runbook.md has no section {finding} that names {name}")
    named = set(re.findall(r"`(Quorate[A-Z]\w+)`", "".join(parts)))
    expect_none("alerts in the runbook that have no rule", named - {alert["alert"] for alert in alerts})


def check_dashboard_syntax(directory):
    """promtool parses queries only in rules."""
    queries = [query.replace("$__rate_interval", "1m") for _, query in dashboard_queries()]
    rules = [{"record": f"query:{index}", "expr": query} for index, query in enumerate(queries)]
    file = directory / "dashboard.yml"
    file.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", file)


def check_metrics(directory, names):
    """A node exports all these metrics, and promtool accepts its classic format."""
    issue_certificate(directory, days=365)
    files = {"cert": "node.crt", "key": "node.key", "ca-cert": "node.crt"}
    tls = [f"--peer-tls-{kind}-file={directory / name}" for kind, name in files.items()]
    archive = f"--archive={directory / 'archive'}"
    (directory / "settings").write_text("timeout 600\n")
    settings = f"--cluster-settings-file={directory / 'settings'}"
    with DevCluster(QUORATE, directory / "dev", BASE_PORT, "--peer-tls=yes", *tls, archive, settings) as cluster:
        request = urllib.request.Request(cluster.started(1)["admin"] + "/metrics", headers={"accept": "text/plain"})
        until("CONFIG SET", lambda: call(cluster.ports[0], "CONFIG", "SET", "maxmemory", "1gb"), retry=UNAVAILABLE)

        def scrape():
            with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
                return response.read().decode()

        def missing():
            return names - set(re.findall(r"^\w+", scrape(), flags=re.MULTILINE))

        # Some series appear only after the first measurement.
        until("the node to export all metrics", lambda: not missing(), explain=lambda: f"missing: {sorted(missing())}")
        promtool("check", "metrics", stdin=scrape())


def main():
    rules = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
    alerts = [rule for rule in rules if "alert" in rule]
    queries = [rule["expr"] for rule in rules] + [query for _, query in dashboard_queries()]
    text = " ".join([*queries, *dashboard_variables().values()])
    metrics = set(re.findall(r"\bquorate_\w+", text))
    recorded = {rule["record"] for rule in rules if "record" in rule}

    promtool("check", "rules", "--lint-fatal", RULES)
    expect_none("series that no rule records", set(re.findall(r"\bquorate:[\w:]+", text)) - recorded)
    check_unit_tests(alerts)
    check_runbook(alerts)
    with tempfile.TemporaryDirectory() as directory:
        check_dashboard_syntax(pathlib.Path(directory))
        check_metrics(pathlib.Path(directory), metrics)
    print(f"{len(alerts)} alert rules, {len(dashboard_queries())} dashboard queries and {len(metrics)} metrics passed")


if __name__ == "__main__":
    main()
