"""Access control and the audit trail of a real node. The table of all routes is in crates/server/src/admin/tests."""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

from harness import Client, until

ROOT, SERVICE, OTHER, NOBODY = 0, 990, 991, 65534
RESP, ADMIN = 6379, 8379
PASSWORD, READ_TOKEN, TOKEN = "hunter2-default", "hunter2-read-only-token", "hunter2-the-admin-token"


@contextlib.contextmanager
def as_user(uid):
    """A socket belongs to the user that creates it."""
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(ROOT)


def request(uid, method, path, body=None, headers=None, host="127.0.0.1"):
    with as_user(uid), contextlib.closing(http.client.HTTPConnection(host, ADMIN, timeout=60)) as connection:
        connection.request(method, path, body and json.dumps(body), {"Host": "localhost"} | (headers or {}))
        response = connection.getresponse()
        return response.status, response.read()


def expect(status, *args, **options):
    got, body = request(*args, **options)
    assert got == status, f"{args} {options}: expected {status}, got {got}: {body[:300]}"
    return body


def redis(*commands):
    """Sends the commands on one connection, and returns the replies."""
    with Client(RESP, timeout=60) as client:
        for command in commands:
            client.send(*command)
        return [client.reply() for _ in commands]


def basic(login):
    return {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()}


def is_ready():
    with contextlib.suppress(OSError):
        return request(ROOT, "GET", "/readyz")[0] == 200


@contextlib.contextmanager
def node(work, *flags, uid=SERVICE, wrapper=(), peers="1=127.0.0.1:16379", ready=is_ready):
    data = pathlib.Path(tempfile.mkdtemp(dir=work))
    os.chown(data, uid, uid)
    log = data.with_suffix(".log")
    command = [*wrapper, work / "quorate", "serve", "--node", "1", "--peers", peers, "--data-dir", data]
    command += ["--peer-bind", "127.0.0.1:16379", "--resp-bind", f"127.0.0.1:{RESP}", "--log-format", "json"]
    command += ["--admin-bind", f"127.0.0.1:{ADMIN} -[::1]:{ADMIN}", *flags]
    with log.open("w") as output:
        process = subprocess.Popen(command, stderr=output, user=uid, group=uid, extra_groups=[], cwd=data)
    try:
        until("the node to start", lambda: process.poll() is not None or ready())
        assert process.poll() is None, "the node has exited"
        yield log
    except BaseException:
        print(log.read_text())
        raise
    finally:
        process.kill()
        process.wait()


def cli(work, *arguments, **environment):
    command = [work / "quorate", *arguments]
    return subprocess.run(command, user=OTHER, env=environment, capture_output=True, text=True, check=False)


def local_users(work):
    expect(201, OTHER, "POST", "/v1/backups")
    assert redis(["CONFIG", "SET", "requirepass", PASSWORD]) == [b"OK"]
    hosts = ["127.0.0.1"] + (["::1", "::ffff:127.0.0.1"] if os.path.exists("/proc/net/if_inet6") else [])
    for host in hosts:
        for uid, status in [(ROOT, 200), (SERVICE, 200), (OTHER, 401), (NOBODY, 401)]:
            expect(status, uid, "PATCH", "/v1/settings", {"timeout": 0}, host=host)
            expect(200, uid, "GET", "/v1/cluster", host=host)
    backup = "/v1/backups/" + json.loads(expect(201, ROOT, "POST", "/v1/backups"))["id"]
    refusal = expect(401, OTHER, "GET", backup)
    assert b"admin-token-file" in refusal and b"admin-open" in refusal, refusal
    expect(401, ROOT, "GET", backup, headers={"X-Forwarded-For": "192.0.2.1"})
    expect(200, OTHER, "GET", backup, headers=basic(f"default:{PASSWORD}"))
    expect(401, OTHER, "GET", backup, headers=basic("hunter2:wrong"))
    expect(403, OTHER, "GET", backup, headers={"Authorization": f"Bearer {READ_TOKEN}"})
    expect(200, OTHER, "GET", "/v1/settings", headers={"Authorization": f"Bearer {READ_TOKEN}"})

    assert cli(work, "cluster", "status").returncode == 0
    refused = cli(work, "cluster", "snapshot", QUORATE_PASSWORD=PASSWORD)
    assert refused.returncode == 3 and "--user" in refused.stderr, refused
    assert cli(work, "cluster", "snapshot", "--user", "default", QUORATE_PASSWORD=PASSWORD).returncode == 0
    made = cli(work, "backup", work / "out/backup", "--password-file", work / "password")
    assert made.returncode == 0, made


def audit_trail(log):
    login, name = ["AUTH", PASSWORD], "eve\n\x1b[2J"
    redis(
        login,
        ["ACL", "SETUSER", "ops", "on", ">hunter2-ops", "+@all"],
        ["AUTH", "ops", "hunter2-ops"],
        ["CONFIG", "SET", "requirepas", "hunter2-typo"],
        ["MULTI"],
        ["CONFIG", "SET", "timeout", "77", "masterauth", "hunter2-master"],
        ["ACL", "DELUSER", name],
        ["EXEC"],
        ["SAVE"],
        ["CONFIG", "SET", "loglevel", "warning"],
        ["CONFIG", "SET", "loglevel", "notice"],
    )
    expect(400, ROOT, "PATCH", "/v1/settings", {"requirepas": "hunter2-typo"})
    expect(200, OTHER, "PATCH", "/v1/settings", {"MasterAuth": "hunter2-x", "timeout": 5}, basic("ops:hunter2-ops"))
    expect(404, SERVICE, "DELETE", "/v1/nodes/9/drain")

    def entries():
        lines = [json.loads(line) for line in log.read_text().splitlines(keepends=True) if line.endswith("}\n")]
        return [line for line in lines if line["target"] == "audit"]

    until("the last audit entry", lambda: any("drain" in entry["action"] for entry in entries()))
    assert all(entry["client"].startswith(("127.0.0.1:", "[::1]:")) for entry in entries())
    trail = [(entry["user"], entry["action"], entry["result"]) for entry in entries()]
    for expected in [
        (f"uid {OTHER}", "POST /v1/backups", "ok"),
        ("default", "CONFIG SET requirepass (redacted)", "ok"),
        (f"uid {OTHER}", "PATCH /v1/settings", "denied"),
        ("default", "ACL SETUSER ops on >(redacted) +@all", "ok"),
        ("ops", "CONFIG SET", "failed"),
        ("ops", "CONFIG SET timeout 77 masterauth (redacted)", "ok"),
        ("ops", f"ACL DELUSER {name}", "ok"),
        ("ops", "SAVE", "ok"),
        ("ops", "CONFIG SET loglevel warning", "ok"),
        ("ops", "CONFIG SET loglevel notice", "ok"),
        ("uid 0", "PATCH /v1/settings", "failed"),
        ("ops", 'PATCH /v1/settings {"MasterAuth":"(redacted)","timeout":5}', "ok"),
        (f"uid {SERVICE}", "DELETE /v1/nodes/9/drain", "failed"),
    ]:
        assert expected in trail, expected
    assert "hunter2" not in log.read_text()


def is_live():
    with contextlib.suppress(OSError):
        return request(ROOT, "GET", "/livez")[0] == 200


def main(work):
    work.chmod(0o755)
    shutil.copy(sys.argv[1], work / "quorate")
    (work / "out").mkdir()
    os.chown(work / "out", OTHER, OTHER)
    for name, secret in [("password", PASSWORD), ("read-token", READ_TOKEN), ("token", TOKEN)]:
        (work / name).write_text(f"{'#' * 20}\n# for the tests\n{secret}\n")
        (work / name).chmod(0o644)
    password = ["--requirepass-file", work / "password"]

    with node(work, "--admin-read-token-file", work / "read-token") as log:
        local_users(work)
        audit_trail(log)
    with node(work, *password, "--admin-open"):
        expect(201, OTHER, "POST", "/v1/backups")
    with node(work, *password, "--admin-token-file", work / "token"):
        expect(401, ROOT, "POST", "/v1/backups")
        expect(401, ROOT, "GET", "/v1/cluster", headers={"Authorization": "Bearer " + "#" * 20})
        assert cli(work, "cluster", "snapshot", "--token-file", work / "token").returncode == 0
    # The second node never starts, so the first cannot know whether there is a password.
    with node(work, peers="1=127.0.0.1:16379,2=127.0.0.1:16380", ready=is_live):
        expect(503, OTHER, "GET", "/v1/backups/any")
        expect(200, OTHER, "GET", "/v1/node")
    # In this user namespace, the node's uid is also the one that stands for all unmapped users.
    wrapper = ["unshare", f"--map-user={NOBODY}", f"--map-group={NOBODY}"]
    with node(work, *password, uid=ROOT, wrapper=wrapper):
        expect(401, OTHER, "POST", "/v1/backups")
    print("access control and the audit trail work")


with tempfile.TemporaryDirectory() as directory:
    main(pathlib.Path(directory))
