"""Plants a marker in keys, values, secrets and names, provokes findings about them, and searches the bug report."""

import contextlib
import hashlib
import json
import signal
import subprocess

from harness import QUORATE, Client, Cluster, ErrorReply, Failed, Ports, Servers, until
from harness.cluster import SECRET

MARKER = "planted"
PASSWORD, TOKEN, READ_TOKEN = (f"{MARKER}-{name}-0123456789" for name in ("password", "admin-token", "read-token"))


def ports(number):
    return Ports(16470 + number, 16480 + number, 16490 + number)


def start(servers):
    files = {
        "requirepass-file": PASSWORD,
        "admin-token-file": TOKEN,
        "admin-read-token-file": READ_TOKEN,
        "cluster-settings-file": "slowlog-log-slower-than 0\n",
    }
    for name, content in files.items():
        (servers.directory / name).touch(0o600)
        (servers.directory / name).write_text(content)
    cluster = Cluster(servers, QUORATE, *(f"--{name}={servers.directory / name}" for name in files), ports=ports)
    for node in cluster:
        until(f"{node.name} to become ready", lambda node=node: node.api("/readyz"), retry=(OSError,))
    return cluster


def provoke_findings(servers, cluster):
    (servers.directory / "cluster-settings-file").write_text(f"{MARKER}-name {MARKER}-value\n")
    client = Client(cluster[2].port, PASSWORD)
    client("CLIENT", "SETNAME", f"{MARKER}-client")
    client("ACL", "SETUSER", f"{MARKER}-user", "on", f">{MARKER}-user-password", f"~{MARKER}:*")
    client("CONFIG", "SET", "masterauth", f"{MARKER}-masterauth")
    client("CONFIG", "SET", "maxmemory", "2mb", "maxmemory-policy", "allkeys-random")
    commands = [
        ("RPUSH", f"{MARKER}:queue", MARKER * 50_000),
        ("SET", f"{MARKER}:key", MARKER * 150_000),
        # Enough for `failed-logins` even if a busy machine makes few rounds.
        *[("AUTH", f"{MARKER}-user", f"{MARKER}-wrong")] * 5,
        (f"{MARKER}-command", MARKER),
        ("EVAL", f"return redis.error_reply('{MARKER.upper()} {MARKER}')", 0),
        ("EVAL", f"return redis.error_reply('OOM {MARKER}')", 0),
        ("BLPOP", f"{MARKER}:nothing", 0.5),
    ]
    expected = {"eviction-without-ttl", "failed-logins", "declared-file-not-applied", "requests-failing"}

    def findings():
        return {one["id"]: one for one in cluster[1].api("/v1/doctor/full", token=TOKEN)["findings"]}

    def are_raised():
        with contextlib.suppress(ErrorReply):
            client.pipeline(commands)
        return expected <= set(findings())

    until("the findings", are_raised, explain=findings)
    for name in ("eviction-without-ttl", "failed-logins"):
        assert MARKER in str(findings()[name]["sources"]), findings()
    return expected, client.socket.getsockname()[1]


def bug_report(servers, node, *arguments):
    command = [QUORATE, "bug-report", *arguments, "--url", node.url]
    environment = servers.environment | {"QUORATE_TOKEN_FILE": str(servers.directory / "admin-read-token-file")}
    return subprocess.run(command, cwd=servers.directory, env=environment, capture_output=True, text=True, check=False)


def main():
    with Servers() as servers:
        cluster = start(servers)
        expected, client_port = provoke_findings(servers, cluster)
        bug_report(servers, cluster[1]).check_returncode()
        [file] = servers.directory.glob("quorate-bug-report-*.json")
        text = file.read_text()
        compact = "".join(text.lower().split())
        forms = [MARKER, MARKER.encode().hex(), ",".join(map(str, MARKER.encode())), f'127.0.0.1:{client_port}"']
        for form in [*forms, SECRET, hashlib.sha256(PASSWORD.encode()).hexdigest()]:
            if (at := compact.find(form)) >= 0:
                raise Failed(f"the report holds {form}: {compact[max(0, at - 200) : at + 100]}")

        report = json.loads(text)
        assert expected <= {finding["id"] for finding in report["doctor"]["findings"]}, report["doctor"]
        assert set(report["status"]["nodes"]) == set(report["metrics"]) == set(report["nodes"]) == {"1", "2", "3"}
        assert report["nodes"]["3"]["cluster_settings"]["maxmemory-policy"] == "allkeys-random"
        assert str(cluster[3].port) in report["nodes"]["3"]["node_settings"]["resp-bind"]
        assert report["events"] and report["slow_requests"]["requests"] and report["commands"]["errors"]["other"]
        assert bug_report(servers, cluster[1], file).returncode != 0 and file.read_text() == text, "overwritten"

        for number in (2, 3):
            cluster[number].stop(signal.SIGKILL)
        done = bug_report(servers, cluster[1], "-")
        assert set(json.loads(done.stdout)["nodes"]) == {"1"} and "incomplete for node 3" in done.stderr, done.stderr
    print(f"the report has {len(text)} bytes, and no planted marker")


if __name__ == "__main__":
    main()
