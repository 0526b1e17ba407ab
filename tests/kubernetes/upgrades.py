"""Tests of the templates that read the running release. Start them with tests/kubernetes/upgrades.

No kubelet runs. Most tests write the StatefulSet's status; the others run its controller, and write the pods' status.
Unless a test says otherwise, Helm has only the rights that docs/kubernetes.md requires.
"""

import base64
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

from api_server import START_TIMEOUT, ApiServer, stateful_set_controller
from previous import LAST_RELEASE, ROOT, previous_chart

CHART = ROOT / "packaging/helm/quorate"
LARGER = "resources.limits.memory=2Gi"
AT_RISK = "WARNING: This upgrade can lose the quorum"
REPLACES = "Kubernetes replaces pods from the highest ordinal down"
UNKNOWN = "this upgrade can lose the quorum"
IS_HELM_4 = subprocess.check_output(["helm", "version", "--short"], text=True).startswith("v4")
GET_PODS = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
KINDS = ["secrets", "configmaps", "services", "statefulsets", "poddisruptionbudgets", "networkpolicies"]
RULES = [
    {"apiGroups": ["*"], "resources": KINDS, "verbs": ["get", "create", "patch", "delete"]},
    # Helm stores its revisions in Secrets.
    {"apiGroups": [""], "resources": ["secrets"], "verbs": ["list", "update"]},
]
# Helm 4 watches the objects of hooks. Without this right, it fails only if the rejection arrives before the object.
if IS_HELM_4:
    RULES.append({"apiGroups": [""], "resources": ["secrets"], "verbs": ["watch"]})


class Upgrades(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.work = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.last_chart = previous_chart(cls.work)
        # Its Secrets lack the policy that keeps them, and its selectors, which can never change, ignore aliases.
        cls.chart_030 = previous_chart(cls.work, "0.3.0")
        # The last chart that has the credentials in its manifest.
        cls.chart_070 = previous_chart(pathlib.Path(tempfile.mkdtemp(dir=cls.work)), "0.7.0")
        cls.api = ApiServer(cls.work)
        cls.addClassCleanup(cls.api.stop)

    def setUp(self):
        self.namespace = self._testMethodName.replace("_", "-")
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace}})
        self.log_in("pipeline", RULES)
        # The controller of a later test would create their pods.
        self.addCleanup(self.call, "DELETE", "statefulsets")

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + START_TIMEOUT
        while not condition():
            self.assertLess(time.monotonic(), deadline, f"timed out waiting until {what}")
            time.sleep(0.1)

    def log_in(self, user: str, rules: list[dict[str, list[str]]]) -> None:
        """Makes Helm act as a new user with these rights."""
        self.user, group = user, "rbac.authorization.k8s.io"
        path, named = f"/apis/{group}/v1/namespaces/{self.namespace}", {"metadata": {"name": user}}
        self.api.call("POST", f"{path}/roles", named | {"rules": rules})
        binding = {"roleRef": {"kind": "Role", "name": user}, "subjects": [{"kind": "User", "name": user}]}
        self.api.call("POST", f"{path}/rolebindings", named | binding)
        request = {"namespace": self.namespace, "verb": "get", "resource": "services"}
        review = {"spec": {"user": user, "resourceAttributes": request}}
        reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        self.wait_until("the role takes effect", lambda: self.api.call("POST", reviews, review)["status"]["allowed"])

    def call(self, method, path, body=None):
        group = "apis/apps" if path.startswith("statefulsets") else "api"
        return self.api.call(method, f"/{group}/v1/namespaces/{self.namespace}/{path}", body)

    def helm(self, *args, fails=False):
        command = ["helm", "-n", self.namespace, f"--kube-as-user={self.user}", *args]
        done = subprocess.run(command, text=True, capture_output=True, check=False)
        self.assertEqual(done.returncode != 0, fails, done.stderr)
        return done.stderr if fails else done.stdout

    def upgrade(self, values, *flags, fails=False):
        return self.helm("upgrade", "quorate", CHART, "--reuse-values", f"--set={values}", *flags, fails=fails)

    def plan(self, values):
        """The notes of an upgrade that is accepted."""
        return self.upgrade(values, "--dry-run=server").split("\nNOTES:\n")[1]

    def override(self, values: str) -> str:
        """Expects that the upgrade stops because Helm cannot read the pods. Adds the value that the error names."""
        error = self.upgrade(values, fails=True)
        self.assertIn(UNKNOWN, error)
        self.assertNotIn("lookup", error)
        (override,) = re.findall(r"allowQuorumLossInRevision=\d+", error)
        return f"{values},{override}"

    def create_pods(self, name="quorate"):
        spec = self.call("GET", f"statefulsets/{name}")["spec"]
        for ordinal in range(spec["replicas"]):
            metadata = {"name": f"{name}-{ordinal}", "labels": spec["template"]["metadata"]["labels"]}
            self.call("POST", "pods", {"metadata": metadata, "spec": {"containers": [{"name": "a", "image": "a"}]}})

    def set_status(self, ready: int, outdated: int = 0) -> None:
        pods = self.call("GET", "statefulsets/quorate")["spec"]["replicas"]
        status = {"replicas": pods, "readyReplicas": ready, "updatedReplicas": pods - outdated}
        self.call("PATCH", "statefulsets/quorate/status", {"status": status})

    def install_with_controller(self, replicas: int) -> None:
        self.enterContext(stateful_set_controller())
        self.helm("install", "quorate", CHART, f"--set=replicas={replicas}")
        self.wait_for_status(replicas=replicas)

    def wait_for_status(self, **counts: int) -> None:
        def has_counts() -> bool:
            stateful_set = self.call("GET", "statefulsets/quorate")
            expected = counts | {"observedGeneration": stateful_set["metadata"]["generation"]}
            return all(stateful_set["status"].get(field, 0) == count for field, count in expected.items())

        self.wait_until(f"the status has {counts}", has_counts)

    def set_pod(self, ordinal: int, is_ready: bool) -> None:
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.call("PATCH", f"pods/quorate-{ordinal}/status", {"status": status})

    def set_ready(self, *ordinals: int) -> None:
        for ordinal in range(self.spec()["replicas"]):
            self.set_pod(ordinal, ordinal in ordinals)
        self.wait_for_status(readyReplicas=len(ordinals))

    def spec(self) -> dict[str, Any]:
        return self.call("GET", "statefulsets/quorate")["spec"]

    def credentials(self):
        data = self.call("GET", "secrets/quorate")["data"] | self.call("GET", "secrets/quorate-nodes")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def test_the_rights_of_the_last_chart_are_enough(self) -> None:
        for chart in (self.last_chart, CHART):
            self.helm("install", "quorate", chart, "--set=replicas=5")
            self.set_status(ready=5)
            for values in (f"replicas=5,{LARGER}", f"replicas=3,{LARGER}", "replicas=3"):
                self.helm("upgrade", "quorate", chart, f"--set={values}")
            self.helm("rollback", "quorate")
            self.helm("uninstall", "quorate")

    def test_existing_secrets_need_no_rights_on_secrets(self) -> None:
        self.log_in("no-secrets", [{"apiGroups": ["*"], "resources": KINDS[1:], "verbs": ["*"]}])
        self.enterContext(mock.patch.dict(os.environ, HELM_DRIVER="configmap"))
        for chart in (self.last_chart, CHART):
            self.helm("install", "quorate", chart, "--set=auth.existingSecret=a,auth.existingNodeSecret=b")
            self.upgrade(LARGER)
            self.helm("uninstall", "quorate")

    def rotate(self, suffix: str = "new") -> dict[str, str]:
        """Changes every credential with kubectl, as the manual does. Returns them all."""
        keys = {"quorate": ("password", "alternate-password"), "quorate-nodes": ("peer-secret", "admin-token")}
        for secret, names in keys.items():
            patch = json.dumps({"stringData": {name: f"{name}-{suffix}" for name in names}})
            command = ["kubectl", "-n", self.namespace, "patch", "secret", secret, "--patch", patch]
            subprocess.run(command, check=True, capture_output=True)
        return self.credentials()

    def protect_secrets(self, error: str) -> None:
        """Runs the command that the error of an upgrade from chart 0.3.0 names."""
        (annotate,) = re.findall(r"kubectl .*=keep", error)
        subprocess.run(shlex.split(annotate), check=True, capture_output=True)

    def assert_rollbacks_keep_credentials(self, revision: int) -> None:
        """The running revision is the first one of this chart."""
        self.rotate("before")
        self.upgrade("settings.timeout=2")
        current = self.rotate("after")
        self.helm("rollback", "quorate", str(revision))
        self.assertEqual(self.credentials(), current)

    def test_rollback_in_a_new_release(self) -> None:
        self.helm("install", "quorate", CHART)
        self.assert_rollbacks_keep_credentials(1)

    def test_rollback_in_a_release_of_chart_070(self) -> None:
        for values, flag in (
            ("auth.secretsAsHooks=false", "--reuse-values"),
            ("auth.secretsAsHooks=true", "--reuse-values"),
            ("replicas=3", "--no-hooks"),
        ):
            with self.subTest(values):
                self.helm("install", "quorate", self.chart_070, f"--set={values}")
                first = self.credentials()
                self.helm("upgrade", "quorate", CHART, flag)
                self.assertEqual(self.credentials(), first)
                self.assert_rollbacks_keep_credentials(2)
            self.remove_release()

    def test_rollback_in_a_release_of_chart_030(self) -> None:
        self.helm("install", "quorate", self.chart_030)
        first = self.credentials()
        self.protect_secrets(self.upgrade("settings.timeout=1", "--no-hooks", fails=True))
        self.upgrade("settings.timeout=1", "--no-hooks")
        self.assertEqual(self.credentials(), first)
        self.assert_rollbacks_keep_credentials(2)
        current, pinned = self.credentials(), "auth.existingSecret=quorate,auth.existingNodeSecret=quorate-nodes"
        self.helm("rollback", "quorate", "1", fails=True)
        self.helm("upgrade", "quorate", self.chart_030, f"--set={pinned}")
        self.assertEqual(self.credentials(), current)

    def test_a_revision_of_chart_070_cannot_write_the_secrets(self) -> None:
        self.helm("install", "quorate", self.chart_070)
        self.call("PATCH", "secrets/quorate", {"metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}}})
        before = self.rotate("before")
        self.upgrade("settings.timeout=1")
        self.assertEqual(self.credentials(), before)
        metadata = self.call("GET", "secrets/quorate")["metadata"]
        self.assertEqual((metadata["labels"]["a"], metadata["annotations"]["c"]), ("b", "d"))
        for attempt, flags in enumerate(([], ["--force-conflicts"] if IS_HELM_4 else [])):
            self.helm("rollback", "quorate", "1", *flags, fails=True)
            self.assertEqual(self.credentials(), before)
            # Helm 3.19 stops the first attempt at the Secret, because the running manifest lacks it.
            if IS_HELM_4 or attempt:
                self.assertNotIn("timeout", self.call("GET", "configmaps/quorate")["data"]["settings.conf"])
        after = self.rotate("after")
        # The manual's way back, and forward again.
        for chart in (self.chart_070, CHART):
            self.helm("upgrade", "quorate", chart, "--reset-values")
            self.assertEqual(self.credentials(), after)
        self.assertEqual(self.call("GET", "secrets/quorate")["metadata"]["uid"], metadata["uid"])

    def remove_release(self) -> None:
        self.helm("uninstall", "quorate")
        self.call("DELETE", "secrets")

    def test_a_release_of_the_last_chart_upgrades(self) -> None:
        self.helm("install", "quorate", self.last_chart)
        self.set_status(ready=2)
        self.assertIn(AT_RISK, self.plan(self.override(LARGER)))
        self.set_status(ready=3)
        first = self.credentials()
        self.upgrade("auth.existingSecret=quorate,auth.existingNodeSecret=quorate-nodes")
        self.assertEqual(self.credentials(), first)

    def test_credentials_survive(self):
        self.helm("install", "quorate", CHART)
        first = self.credentials()
        password, token = {"password": "new", "alternate-password": "old"}, {"admin-token": "new-token"}
        self.call("PATCH", "secrets/quorate", {"stringData": password})
        self.call("PATCH", "secrets/quorate-nodes", {"stringData": token})
        for step in (
            lambda: self.upgrade("settings.timeout=2"),
            lambda: self.helm("rollback", "quorate"),
            lambda: self.upgrade("auth.existingSecret=quorate,auth.existingNodeSecret=quorate-nodes"),
            lambda: self.helm("uninstall", "quorate"),
            lambda: self.helm("install", "quorate", CHART),
        ):
            step()
            self.assertEqual(self.credentials(), first | password | token)

        self.upgrade("auth.password=from-values")
        self.helm("rollback", "quorate")
        self.assertEqual(self.credentials(), first | password | token | {"password": "from-values"})

    def test_an_upgrade_adds_the_secrets_that_no_hooks_omits(self) -> None:
        self.helm("install", "quorate", CHART, "--no-hooks")
        self.helm("upgrade", "quorate", CHART)
        self.assertEqual(set(self.credentials()), {"password", "peer-secret", "admin-token"})

    def test_pinning_stops_until_the_secrets_are_protected(self) -> None:
        self.helm("install", "quorate", self.chart_030)
        first, pinned = self.credentials(), "auth.existingSecret=quorate,auth.existingNodeSecret=quorate-nodes"
        self.protect_secrets(self.upgrade(pinned, fails=True))
        self.upgrade(pinned)
        self.assertEqual(self.credentials(), first)

    def test_return_to_the_previous_chart(self):
        self.helm("install", "quorate", self.last_chart)
        self.upgrade("settings.timeout=1")
        self.call("PATCH", "secrets/quorate", {"stringData": {"password": "new"}})
        current = self.credentials()
        for chart in (self.last_chart, CHART):
            self.helm("upgrade", "quorate", chart)
            self.assertEqual(self.credentials(), current)

    def test_return_to_the_last_chart_with_reused_values(self) -> None:
        self.helm("install", "quorate", CHART)
        self.helm("upgrade", "quorate", self.last_chart, "--reuse-values")
        labels = self.call("GET", "configmaps/quorate")["metadata"]["labels"]
        self.assertEqual(labels["helm.sh/chart"], f"quorate-{LAST_RELEASE}")

    def test_a_foreign_secret_is_not_replaced(self):
        self.call("POST", "secrets", {"metadata": {"name": "quorate"}, "stringData": {"other": "value"}})
        self.assertIn("does not belong", self.helm("install", "quorate", CHART, fails=True))

    def test_shrinking(self):
        self.helm("install", "quorate", CHART, "--set=replicas=5")
        self.set_status(ready=5)
        self.assertIn("at the same time", self.upgrade(f"replicas=3,{LARGER}", fails=True))
        notes = self.plan("replicas=3")
        self.assertIn("shows 3 voters", notes)
        self.assertNotIn(AT_RISK, notes)
        self.set_status(ready=5, outdated=3)
        self.assertIn("at the same time", self.upgrade("replicas=3", fails=True))
        self.set_status(ready=2)
        self.assertIn("cannot remove pods now", self.upgrade("replicas=3", fails=True))
        # Learners are not part of the quorum.
        self.upgrade("voters=3")
        self.assertNotIn(AT_RISK, self.plan("replicas=3"))
        self.upgrade("voters=1")
        self.set_status(ready=0)
        self.assertIn("the voters are unknown", self.upgrade("replicas=1", fails=True))

    def test_the_removed_pods_may_be_the_unready_ones(self) -> None:
        self.helm("install", "quorate", CHART, "--set=replicas=5")
        for ready in (4, 3):
            self.set_status(ready=ready)
            notes = self.plan(self.override("replicas=3"))
            self.assertIn(f"{AT_RISK}. Of 5 pods, {ready} were ready", notes)
            self.assertIn("set replicas back to 5", notes)
            self.assertNotIn(REPLACES, notes)
        self.assertIn("at the same time", self.upgrade(f"replicas=3,{LARGER}", fails=True))
        self.assertIn("whenScaled=Delete", self.plan(self.override("replicas=3,persistence.whenScaled=Delete")))

    def test_the_removed_pods_may_be_the_outdated_ones(self) -> None:
        """As after the rollback of an update that has reached only the highest pods."""
        self.helm("install", "quorate", CHART, "--set=replicas=5")
        self.set_status(ready=5, outdated=2)
        self.assertIn(REPLACES, self.plan(self.override("replicas=3")))

    def test_added_pods_that_never_start_can_be_corrected_or_removed(self) -> None:
        self.helm("install", "quorate", CHART)
        self.set_status(ready=3)
        self.assertNotIn(AT_RISK, self.upgrade("replicas=5"))
        self.set_status(ready=3)
        self.assertIn(AT_RISK, self.plan(self.override(LARGER)))
        self.assertIn(AT_RISK, self.plan(self.override("replicas=3")))
        # The order that the error names.
        for values in ("voters=3", "replicas=3"):
            self.assertNotIn(AT_RISK, self.upgrade(values))

    def test_learners_that_are_down_or_missing_can_be_removed(self) -> None:
        self.helm("install", "quorate", CHART, "--set=replicas=5,voters=3")
        for existing in (5, 3):
            status = {"replicas": existing, "readyReplicas": 3, "updatedReplicas": existing}
            self.call("PATCH", "statefulsets/quorate/status", {"status": status})
            self.assertNotIn(AT_RISK, self.plan("replicas=3"))

    def test_the_first_replaced_pod_may_be_the_unready_one(self) -> None:
        self.helm("install", "quorate", CHART)
        self.set_status(ready=3)
        self.assertNotIn(AT_RISK, self.plan(LARGER))
        self.set_status(ready=2)
        self.assertNotIn(AT_RISK, self.plan("settings.timeout=1"))
        notes = self.plan(self.override(LARGER))
        self.assertIn(f"{AT_RISK}. Of 3 pods, 2 were ready", notes)
        self.assertIn(REPLACES, notes)
        self.assertNotIn("set replicas back", notes)
        # The order that the error names.
        self.assertNotIn(AT_RISK, self.upgrade(f"{LARGER},updateStrategy=OnDelete"))
        self.set_status(ready=2, outdated=2)
        self.assertIn(REPLACES, self.plan(self.override("updateStrategy=RollingUpdate")))
        self.set_status(ready=3, outdated=2)
        self.assertNotIn("WARNING", self.upgrade("updateStrategy=RollingUpdate"))
        self.set_status(ready=0)
        notes = self.plan("resources.limits.memory=3Gi")
        self.assertIn("delete pods", notes)
        self.assertNotIn(AT_RISK, notes)

    def test_an_override_applies_to_one_upgrade(self) -> None:
        self.helm("install", "quorate", CHART)
        self.set_status(ready=2)
        self.assertIn("integer", self.upgrade(f"{LARGER},allowQuorumLossInRevision=true", fails=True))
        self.assertIn(AT_RISK, self.upgrade(self.override(LARGER)))
        self.assertIn(UNKNOWN, self.upgrade("resources.limits.memory=3Gi", fails=True))

    def test_the_pods_decide_an_update(self) -> None:
        self.log_in("reads-pods", [*RULES, GET_PODS])
        self.install_with_controller(3)
        before = self.spec()
        for down in (0, 1):
            self.set_ready(*{0, 1, 2} - {down})
            self.assertIn(f"1 of 3 voters ready (not ready now: quorate-{down})", self.upgrade(LARGER, fails=True))
        self.assertEqual(self.spec(), before)
        self.assertIn(AT_RISK, self.plan(f"{LARGER},allowQuorumLossInRevision=2"))
        self.set_ready(0, 1)
        self.assertNotIn("WARNING", self.upgrade(LARGER))

    def test_the_pods_decide_a_removal(self) -> None:
        self.log_in("reads-pods", [*RULES, GET_PODS])
        self.install_with_controller(5)
        self.set_ready(1, 2, 3, 4)
        self.assertIn("2 of 5 voters ready (not ready now: quorate-0)", self.upgrade("replicas=3", fails=True))
        self.set_ready(0, 1, 2)
        for values in ("replicas=3", LARGER, f"{LARGER},voters=3"):
            self.assertNotIn(AT_RISK, self.plan(values))

    def test_a_failed_rollout_is_corrected_without_pod_rights(self) -> None:
        self.install_with_controller(3)
        self.set_ready(0, 1, 2)
        for tag in ("typo", "another-typo", "correct"):
            self.assertNotIn("WARNING", self.upgrade(f"image.tag={tag}"))
            self.wait_for_status(readyReplicas=2, updatedReplicas=1)
        # The rollout now waits for the middle pod, and a change would replace the highest again.
        self.set_pod(2, True)
        self.wait_for_status(readyReplicas=2, updatedReplicas=2)
        self.assertIn(UNKNOWN, self.upgrade(LARGER, fails=True))

    def test_a_pod_on_a_dead_host_is_not_a_failed_rollout(self) -> None:
        self.install_with_controller(3)
        self.set_ready(0, 2)
        self.call("PATCH", "pods/quorate-1", {"metadata": {"finalizers": ["example.com/dead-host"]}})
        self.call("DELETE", "pods/quorate-1")
        self.wait_for_status(currentReplicas=2)
        self.upgrade(self.override(LARGER))
        self.wait_for_status(readyReplicas=1, updatedReplicas=1)
        self.set_pod(2, True)
        self.wait_for_status(readyReplicas=2, updatedReplicas=1)
        self.assertIn(UNKNOWN, self.upgrade("image.tag=other", fails=True))

    def test_five_voters_are_updated_with_a_pod_down(self) -> None:
        self.helm("install", "quorate", CHART, "--set=replicas=5")
        self.set_status(ready=4)
        self.assertNotIn(AT_RISK, self.plan(LARGER))
        self.assertIn(REPLACES, self.plan(self.override(f"{LARGER},voters=3")))

    def test_a_pause_keeps_the_voters(self):
        self.helm("install", "quorate", CHART, "--set=replicas=5")
        self.upgrade("replicas=0")
        self.assertEqual(self.call("GET", "configmaps/quorate")["data"]["voters"], "5")
        self.assertIn("would lose its quorum", self.upgrade("replicas=1", fails=True))

    def parent(self, chart, *aliases):
        parent = pathlib.Path(tempfile.mkdtemp(dir=self.work))
        shutil.copytree(chart, parent / "charts/quorate")
        dependencies = [{"name": "quorate", "version": ">=0.0.0", "alias": alias} for alias in aliases]
        metadata = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
        (parent / "Chart.yaml").write_text(json.dumps(metadata))
        auth = {"existingSecret": "a", "existingNodeSecret": "b"}
        values = {alias: {"fullnameOverride": alias, "auth": auth} for alias in aliases}
        (parent / "values.yaml").write_text(json.dumps(values))
        return parent

    def selected(self, service):
        selector = self.call("GET", f"services/{service}")["spec"]["selector"].items()
        pods = [pod["metadata"] for pod in self.call("GET", "pods")["items"]]
        return [pod["name"] for pod in pods if selector <= pod["labels"].items()]

    def test_one_alias_upgrades_in_place(self):
        self.helm("install", "shop", self.parent(self.chart_030, "cache"))
        self.create_pods("cache")
        self.helm("upgrade", "shop", self.parent(CHART, "cache", "queue"))
        self.create_pods("queue")
        self.assertEqual(self.selected("cache"), ["cache-0", "cache-1", "cache-2"])

    def test_a_store_keeps_its_selector_without_its_stateful_set(self) -> None:
        """As when its volumes are expanded."""
        self.helm("install", "shop", self.parent(self.chart_030, "cache"))
        self.create_pods("cache")
        self.call("DELETE", "statefulsets/cache")
        self.helm("upgrade", "shop", self.parent(CHART, "cache"))
        self.assertEqual(self.selected("cache"), ["cache-0", "cache-1", "cache-2"])

    def test_two_aliases_get_the_manual_step(self):
        self.helm("install", "shop", self.parent(self.chart_030, "cache", "queue"))
        for name in ("cache", "queue"):
            self.create_pods(name)
        parent = self.parent(CHART, "cache", "queue")
        message = self.helm("upgrade", "shop", parent, fails=True)
        delete, label = (shlex.split(line) for line in message.splitlines() if line.startswith("  kubectl"))
        subprocess.run([*delete, "--wait=false"], check=True, capture_output=True)
        # The garbage collector's part.
        self.call("PATCH", f"statefulsets/{delete[-2]}", {"metadata": {"finalizers": None}})
        subprocess.run(label, check=True, capture_output=True)
        self.helm("upgrade", "shop", parent)
        for name in ("cache", "queue"):
            self.assertEqual(self.selected(name), [f"{name}-{ordinal}" for ordinal in range(3)])


if __name__ == "__main__":
    unittest.main()
