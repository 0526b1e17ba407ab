"""The life of a Helm release, step by step. Start it with tests/kubernetes/run.

A step that exceeds a time limit fails, and the next one still runs. Any other failure ends the suite.
"""

import argparse
import contextlib
import datetime
import json
import os
import pathlib
import secrets
import socket
import ssl
import subprocess
import sys
import time

from daemon import run
from previous import previous_chart
from release import CHART, NODE, Release, eventually
from resp import Closed, Failed, Late, Refused, expect
from workload import Workload, check_list


class Suite:
    def __init__(self, work, is_timed):
        self.work, self.is_timed = work, is_timed
        self.too_slow = []
        self.release = Release("store")
        self.workload = None
        self.backup = None
        self.minio = None
        key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90")
        self.openssl = ("openssl", "req", "-x509", *key)
        run(*self.openssl, "-subj", "/CN=test CA", "-keyout", work / "ca.key", "-out", work / "ca.crt")

    def limit(self, what, seconds, seconds_max):
        print(f"    {what}: {seconds:.2f} s (limit {seconds_max} s)", flush=True)
        if self.is_timed and seconds > seconds_max:
            self.too_slow.append(what)

    def issue(self, certificate, key, names):
        run(
            *(*self.openssl, "-subj", "/CN=test", "-CA", self.work / "ca.crt", "-CAkey", self.work / "ca.key"),
            *("-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={','.join(names)}"),
            *("-keyout", key, "-out", certificate),
        )

    def backup_values(self):
        """Starts MinIO with a private CA, once. Returns the values for a backup to it."""
        if self.backup:
            return self.backup
        certificates, data, password = self.work / "minio-certificates", self.work / "minio", secrets.token_hex(16)
        certificates.mkdir()
        (data / "backups").mkdir(parents=True)
        self.issue(certificates / "public.crt", certificates / "private.key", [f"IP:{NODE}"])
        environment = dict.fromkeys(("MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"), "off")
        self.minio = subprocess.Popen(
            ["minio", "server", data, "--quiet", "--certs-dir", certificates, "--address", f"{NODE}:9000"],
            env=os.environ | environment | {"MINIO_ROOT_USER": "quorate", "MINIO_ROOT_PASSWORD": password},
            stdout=subprocess.DEVNULL,
        )

        def is_listening():
            with socket.socket() as probe:
                return probe.connect_ex((NODE, 9000)) == 0

        eventually("MinIO listens", is_listening)
        create = ("create", "secret", "generic")
        keys = ("--from-literal=AWS_ACCESS_KEY_ID=quorate", f"--from-literal=AWS_SECRET_ACCESS_KEY={password}")
        self.release.kubectl(*create, "s3", *keys)
        self.release.kubectl(*create, "s3-ca", f"--from-file={self.work / 'ca.crt'}")
        self.backup = {
            "backup.url": "s3://backups/store",
            "backup.endpoint": f"https://{NODE}:9000",
            "backup.existingSecret": "s3",
            "backup.caSecret": "s3-ca",
        }
        return self.backup


def expect_failure(what, kind, words, call):
    try:
        call()
    except kind as error:
        if words not in str(error):
            raise Failed(f"{what}: expected {words!r}, got {error}") from error
    else:
        raise Failed(f"{what}: expected a failure with {words!r}")


def expect_no_restart(release, before):
    now = release.processes()
    expect("pods and their restarts", before, {name: now[name] for name in before})


def install(suite):
    release, start = suite.release, time.time()
    notes = release.apply("install", {})
    release.wait_until_ready()
    suite.limit("ready after helm install", time.time() - start, 30)
    release.wait_for_members()

    expect("the notes have the address", True, f"redis://{release.host}:6379" in notes)
    export = next(line for line in notes.splitlines() if "export REDISCLI_AUTH" in line)
    expect(
        "the notes yield the password",
        True,
        run("bash", "-c", f"{export}; printenv REDISCLI_AUTH") == release.password(),
    )
    with release.connect(release.host) as client:
        expect_failure("a client without the password", Refused, "NOAUTH", lambda: client("GET", "ready"))
    release.helm("test", "quorate")
    suite.workload = Workload(release)


def rolling_update(suite):
    """Enabling the backup changes the pod template."""
    release, values = suite.release, suite.backup_values()
    before, password, start = release.processes(), release.password(), time.time()
    release.apply("upgrade", values)
    release.wait_until_ready()
    suite.limit("longest pause", suite.workload.longest_pause(start), 1)
    expect("errors", [], [error for error in suite.workload.errors(start) if error[0] != "disconnected"])
    expect("pods that were not replaced", set(), set(before.items()) & set(release.processes().items()))
    expect("the password is unchanged", True, release.password() == password)


def delete_a_volume(suite):
    release = suite.release
    ids = release.wait_for_members()
    # Node 1 founds new clusters, so it is the node that could start a second one.
    release.kubectl("delete", "persistentvolumeclaim", "data-quorate-0", "--wait=false")
    release.delete_pods("quorate-0")
    now = release.wait_for_members()
    expect("nodes with a new id", [1], [number for number in ids if now[number] != ids[number]])


def delete_all_pods(suite):
    release = suite.release
    ids = release.wait_for_members()
    release.delete_pods()
    deleted = time.time()
    suite.workload.progress()
    served = min(at for writer in suite.workload.writers for at in writer.times if at > deleted)
    expect("members", ids, release.wait_for_members())
    # Kubernetes rounds these times down, so the measured duration is an upper bound.
    states = [pod["status"]["containerStatuses"][0]["state"]["running"] for pod in release.pods().values()]
    running = max(datetime.datetime.fromisoformat(state["startedAt"]).timestamp() for state in states)
    suite.limit("serving after the pods run", served - running, 10)


def scale(suite):
    release = suite.release
    before = release.processes()
    for replicas in (5, 3, 5):
        start = time.time()
        release.apply("upgrade", {"replicas": replicas})
        release.wait_for_members()
        print(f"    {replicas} voters after {time.time() - start:.0f} s", flush=True)
        # The limit allows for elections: a terminating leader may transfer leadership to the other terminating pod.
        suite.limit(f"longest pause while scaling to {replicas}", suite.workload.longest_pause(start), 5)
        expect_no_restart(release, before)
    expect_failure("five to one", Failed, "would lose its quorum", lambda: release.apply("upgrade", {"replicas": 1}))


def change_password_and_settings(suite):
    release = suite.release
    before, old, new, start = release.processes(), release.password(), secrets.token_hex(16), time.time()
    release.kubectl("patch", "secret", "quorate", "--patch", json.dumps({"stringData": {"password": new}}))
    release.apply("upgrade", {"settings.maxmemory": "200mb"})
    expect("the upgrade keeps the edited password", True, release.password() == new)
    for pod in release.pods().values():
        address = pod["status"]["podIP"]
        eventually("the new password works", lambda address=address: release.call("PING", address=address))
        suite.workload.password = new
        with release.connect(address) as client:
            expect_failure("the old password", Refused, "WRONGPASS", lambda client=client: client("AUTH", old))
    print(f"    in effect after {time.time() - start:.0f} s", flush=True)
    eventually("maxmemory", lambda: release.call("CONFIG", "GET", "maxmemory") == ["maxmemory", str(200 << 20)])
    expect_no_restart(release, before)


def rotate_the_password(suite):
    release = suite.release
    old, new, start = release.password(), secrets.token_hex(16), time.time()

    def store(keys):
        release.kubectl("patch", "secret", "quorate", "--patch", json.dumps(keys))
        release.deliver_files()

    def is_rejected(password):
        try:
            return not release.call("PING", login=[password])
        except Refused as error:
            return "WRONGPASS" in str(error)

    store({"stringData": {"alternate-password": new}})
    eventually("the new password works", lambda: release.call("PING", login=[new]))
    store({"stringData": {"password": new, "alternate-password": old}})
    suite.workload.password = new
    eventually("the keys are swapped", lambda: release.call("CONFIG", "GET", "requirepass")[1] == new)
    expect("the old password is rejected", False, is_rejected(old))
    store({"data": {"alternate-password": None}})
    eventually("the old password is rejected", lambda: is_rejected(old))
    expect("errors", {}, dict(suite.workload.errors(start)))


def typo_in_settings(suite):
    release = suite.release
    release.apply("upgrade", {"settings.maxmemory": "256Mi"})
    release.deliver_files()
    wanted, good = ["maxmemory", str(256 << 20)], release.values
    eventually("maxmemory", lambda: release.call("CONFIG", "GET", "maxmemory") == wanted)
    release.apply("upgrade", {"settings.maxmemory": "lots"})
    expect_failure("helm test", Failed, "quorate-test failed", lambda: release.helm("test", "quorate"))
    expect("the test names the line", True, "invalid maxmemory" in release.kubectl("logs", "quorate-test"))
    release.delete_pods()
    release.wait_until_ready()
    expect("the setting", wanted, release.call("CONFIG", "GET", "maxmemory"))
    release.rollback(good)
    release.helm("test", "quorate")


def bad_value(suite):
    """First with a rollback. Then the value reaches all pods, and is corrected."""
    release, bad = suite.release, {"config.election": "soon"}
    good, start = release.values, time.time()

    def has_crashed():
        pods = release.pods().values()
        return any(status["restartCount"] for pod in pods for status in pod["status"].get("containerStatuses", []))

    release.apply("upgrade", bad)
    eventually("a pod crashes", has_crashed)
    release.rollback(good)
    release.wait_until_ready()
    suite.limit("longest pause", suite.workload.longest_pause(start), 5)

    release.apply("upgrade", bad)
    release.delete_pods()
    eventually("a pod crashes", has_crashed)
    release.values = good
    notes = release.apply("upgrade", {})
    with release.deleting(seconds=120):
        run(*next(line for line in notes.splitlines() if "delete pods" in line).split(), "--wait=false")
    release.wait_until_ready()


def shrink_with_a_new_image(suite):
    release, image = suite.release, {"image.tag": "other"}
    release.apply("upgrade", {"replicas": 5})
    release.deliver_files()
    release.wait_for_members()
    start = time.time()
    expect_failure("one step", Failed, "at the same time", lambda: release.apply("upgrade", image | {"replicas": 3}))
    release.apply("upgrade", {"replicas": 3})
    release.deliver_files()
    release.wait_for_members()
    release.apply("upgrade", image)
    release.wait_for_members()
    suite.limit("longest pause", suite.workload.longest_pause(start), 5)


def recover_from_one_volume(suite):
    release, recovery = suite.release, {"recovery.id": "test", "recovery.ordinal": 2}
    release.apply("upgrade", {"replicas": 3})
    release.deliver_files()
    release.wait_for_members()

    def pause():
        release.apply("upgrade", {"replicas": 0})
        eventually("the pods are gone", lambda: not release.pods())

    def resume():
        release.apply("upgrade", {"replicas": 3})
        release.wait_for_members()
        suite.workload.progress()
        suite.workload.verify()

    # A write that the survivor lacks may be lost, so it must have caught up.
    with contextlib.ExitStack() as writers:
        for writer in suite.workload.writers:
            writers.enter_context(writer.lock)
        release.call("SET", "caught-up", "yes", address=release.pods()["quorate-2"]["status"]["podIP"])
        release.kubectl("delete", "persistentvolumeclaims", "data-quorate-0", "data-quorate-1", "--wait=false")
        release.delete_pods("quorate-0", "quorate-1")
    expect_failure("without a pause", Failed, "needs a paused cluster", lambda: release.apply("upgrade", recovery))
    pause()
    empty = recovery | {"recovery.ordinal": 0}
    expect_failure("from a lost volume", Failed, "recovery", lambda: release.apply("upgrade", empty))
    release.kubectl("delete", "pod", "quorate-recovery", "--ignore-not-found")
    if suite.backup:
        suite.backup["backup.url"] = release.values["backup.url"] = "s3://backups/recovered"
    release.apply("upgrade", recovery)
    resume()

    pause()
    release.apply("upgrade", {})
    release.values = {name: value for name, value in release.values.items() if name not in recovery}
    resume()


def upgrade_from_previous_chart(suite: Suite) -> None:
    release = Release("previous")
    release.helm("install", "quorate", previous_chart(suite.work), "--set=settings.maxmemory=100mb")
    release.wait_for_members()
    workload, password, before, start = Workload(release), release.password(), release.processes(), time.time()
    release.helm("upgrade", "quorate", CHART, "--reuse-values")
    release.wait_for_members()
    suite.limit("longest pause", workload.longest_pause(start), 1)
    workload.stop()
    print(f"    {workload.verify()} acknowledged writes verified; errors: {dict(workload.errors(start))}", flush=True)
    expect("errors", [], [error for error in workload.errors(start) if error[0] != "disconnected"])
    expect("pods that were not replaced", set(), set(before.items()) & set(release.processes().items()))
    expect("the password is unchanged", True, release.password() == password)
    release.uninstall()


def restore(suite):
    release, values = suite.release, suite.backup_values()
    release.apply("upgrade", values)
    release.wait_until_ready()
    suite.workload.stop()
    committed = release.status()["committed"]
    eventually("the archive has every write", lambda: release.metric("quorate_archive_index") >= committed)
    release.uninstall()
    release.values, start = {}, time.time()
    release.apply("install", values | {"restore.enabled": "true"})
    release.wait_for_members()
    print(f"    ready after {time.time() - start:.0f} s", flush=True)
    release.helm("test", "quorate")


def tls_users_and_one_voter(suite):
    """A second release, with the optional Secrets. It then shrinks to one node, in the two documented steps."""
    work = suite.work
    release = Release("secure", tls=ssl.create_default_context(cafile=work / "ca.crt"))
    names = [f"DNS:{name}.secure.svc.cluster.local" for name in ("quorate", "quorate-seed", "*.quorate-peers")]
    suite.issue(work / "tls.crt", work / "tls.key", names)
    create = ("create", "secret", "generic")
    release.kubectl(*create, "tls", *(f"--from-file={work / name}" for name in ("tls.crt", "tls.key", "ca.crt")))
    release.kubectl(*create, "users", "--from-literal=users.acl=user app on >app-password ~app:* +@all")
    options = ("admin.expose", "sentinel.enabled", "serviceAccount.create", "networkPolicy.egress.enabled")
    release.apply(
        "install", {"tls.existingSecret": "tls", "auth.usersSecret": "users"} | dict.fromkeys(options, "true")
    )
    release.wait_for_members()
    release.helm("test", "quorate")
    expect("SET as the declared user", "OK", release.call("SET", "app:key", "kept", login=["app", "app-password"]))
    expect_failure("another key", Refused, "NOPERM", lambda: release.call("GET", "key", login=["app", "app-password"]))
    with release.connect(tls_port=26379) as sentinel:
        expect("the master's port", "6380", sentinel("SENTINEL", "get-master-addr-by-name", "mymaster")[1])
    with socket.socket() as probe:
        address = release.pods()["quorate-0"]["status"]["podIP"]
        expect("the plaintext port is closed", True, probe.connect_ex((address, 6379)) != 0)

    release.apply("upgrade", {"voters": 1})
    release.deliver_files()
    release.wait_for_members()
    release.apply("upgrade", {"replicas": 1})
    release.wait_for_members()
    expect("the key", "kept", release.call("GET", "app:key"))
    release.uninstall()


STEPS = [
    install,
    rolling_update,
    delete_a_volume,
    delete_all_pods,
    scale,
    change_password_and_settings,
    rotate_the_password,
    typo_in_settings,
    bad_value,
    shrink_with_a_new_image,
    recover_from_one_volume,
    upgrade_from_previous_chart,
    restore,
    tls_users_and_one_voter,
]


def check_the_checker():
    check_list("list", [1, 3, 2], [1, 3], {2, 4})
    for stored, words in (([1], "lost"), ([1, 2, 2, 3], "doubled"), ([3, 1], "reordered"), ([1, 3, 5], "rejected")):
        expect_failure("check_list", Failed, words, lambda stored=stored: check_list("list", stored, [1, 3], {2, 4}))


def run_step(suite, step):
    start = time.time()
    step(suite)
    if not suite.workload.stopping.is_set():
        suite.workload.progress()
        suite.workload.forget_failed_connections()
    for (kind, text), count in sorted(suite.workload.errors(start).items()):
        print(f"    {count} × {kind}: {text}")
    print(f"    {suite.workload.verify()} acknowledged writes verified", flush=True)
    expect("container restarts", {0}, {restarts for _, restarts in suite.release.processes().values()})


def describe():
    print(run("kubectl", "get", "pods,persistentvolumeclaims", "--all-namespaces", "--output=wide"))
    for pod in json.loads(run("kubectl", "get", "pods", "--all-namespaces", "--output=json"))["items"]:
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        print(f"--- {namespace}/{name}", flush=True)
        subprocess.run(["kubectl", "logs", "--tail=25", "--namespace", namespace, name], check=False, timeout=60)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--work", type=pathlib.Path, required=True)
    parser.add_argument("--timed", choices=("yes", "no"), required=True)
    parser.add_argument("steps", nargs="*")
    args = parser.parse_args()
    known = [step.__name__ for step in STEPS]
    if unknown := set(args.steps) - set(known):
        parser.error(f"unknown steps {', '.join(unknown)}: expected some of {', '.join(known)}")
    chosen = [step for step in STEPS if not args.steps or step.__name__ in args.steps or step is install]
    for kind in ("CACHE", "CONFIG", "DATA"):
        os.environ[f"HELM_{kind}_HOME"] = str(args.work / "helm")

    check_the_checker()
    suite = Suite(args.work, args.timed == "yes")
    passed = 0
    try:
        for step in chosen:
            start = time.monotonic()
            suite.too_slow.clear()
            run_step(suite, step)
            result = f"FAILED (too slow: {', '.join(suite.too_slow)})" if suite.too_slow else "ok"
            print(f"{result} {step.__name__} ({time.monotonic() - start:.0f} s)", flush=True)
            passed += not suite.too_slow
    except (Failed, Refused, Closed, Late) as error:
        describe()
        print(f"FAILED {step.__name__}: {error}")
    finally:
        if suite.minio:
            suite.minio.kill()
            suite.minio.wait()
    print(f"kubernetes: {passed} passed, {len(chosen) - passed} failed or not reached")
    return 0 if passed == len(chosen) else 1


if __name__ == "__main__":
    sys.exit(main())
