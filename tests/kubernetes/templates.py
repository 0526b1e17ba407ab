"""Tests of the rendered chart. Start them with tests/kubernetes/templates."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import tomllib
import unittest

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "packaging/helm/quorate"
QUORATE = os.environ["QUORATE"]
EVERYTHING = {
    "auth": {"existingSecret": "password", "existingNodeSecret": "nodes", "usersSecret": "users"},
    "tls": {"existingSecret": "tls", "authClients": True},
    "admin": {"expose": True},
    "backup": {"url": "s3://bucket/prefix", "endpoint": "https://s3.example", "region": "r", "caSecret": "ca"},
    "restore": {"enabled": True, "to": "2026-01-02T03:04:05Z", "cluster": "0123456789abcdef" * 2},
    "metrics": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}},
    "config": {"batch-requests-max": 1000000, "sentinel-auth": True, "shutdown-delay": "7s"},
    "requireDistinctHosts": True,
    "sentinel": {"enabled": True},
    "ipFamilies": ["IPv6", "IPv4"],
    "serviceAccount": {"create": True},
    "commonLabels": {"owner": "shop", "app.kubernetes.io/name": "other"},
    "podLabels": {"team": "a"},
    "tolerations": [{"operator": "Exists"}],
}


def helm(*args, values, chart=CHART):
    # No test here may reach a cluster that the user has configured.
    environment = os.environ | {"KUBECONFIG": os.devnull}
    command = [os.environ["HELM"], *args, chart, "--kube-version=1.34.0", "--values=-"]
    return subprocess.run(
        command, input=json.dumps(values), env=environment, text=True, capture_output=True, check=False
    )


def render(values, release="quorate"):
    done = helm("template", "--namespace=ns", release, values=values)
    assert done.returncode == 0, done.stderr
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(done.stdout) if item}


def pod(objects):
    return objects["StatefulSet", "quorate"]["spec"]["template"]


class Chart(unittest.TestCase):
    def test_lint(self):
        for values in ({}, EVERYTHING):
            done = helm("lint", "--strict", values=values)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_version_is_that_of_the_workspace(self):
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))

    def test_binary_reads_every_setting(self):
        variables = pod(render(EVERYTHING))["spec"]["containers"][0]["env"]
        environment = {v["name"]: v["value"].replace("$(POD_IP)", "10.0.0.1") for v in variables if "value" in v}
        # It prints the settings, and then fails because the mounted files do not exist here.
        command = [QUORATE, "serve", "--node=1", "--print-config"]
        done = subprocess.run(command, env=environment, text=True, capture_output=True, check=False)
        for name in environment.keys() - {"QUORATE_TOKEN_FILE", "QUORATE_URL", "QUORATE_CACERT"}:
            self.assertRegex(done.stdout, f"(?m)# {name}$", done.stderr)
        settings = tomllib.loads(done.stdout)
        expected = {"batch-requests-max": "1000000", "sentinel-auth": "yes", "shutdown-delay": "7s", "resp-bind": ""}
        self.assertEqual({name: settings[name] for name in expected}, expected)

    def test_scaling_and_cluster_settings_restart_no_pod(self):
        changed = render(
            {"replicas": 6, "voters": 5, "settings": {"maxmemory": 2000000000, "notify-keyspace-events": ""}}
        )
        self.assertEqual(pod(render({})), pod(changed))
        files = changed["ConfigMap", "quorate"]["data"]
        self.assertEqual(files["voters"], "5")
        self.assertEqual(
            files["settings.conf"].splitlines()[1:], ['maxmemory "2000000000"', 'notify-keyspace-events ""']
        )

    def test_existing_secrets_replace_the_generated_ones(self):
        self.assertEqual([name for kind, name in render(EVERYTHING) if kind == "Secret"], [])

    def test_no_value_puts_credentials_into_the_manifest(self) -> None:
        for auth in ({}, {"secretsAsHooks": False}, {"password": "from-values"}):
            objects = render({"auth": auth})
            for name in ("quorate", "quorate-nodes"):
                secret = objects["Secret", name]
                self.assertEqual(secret["metadata"]["annotations"].get("helm.sh/hook"), "pre-install,pre-upgrade")
                # `kubectl apply` cannot change the type of a running Secret.
                self.assertEqual(secret["type"], "Opaque")

    def test_empty_lists_do_not_open_the_network_policy(self):
        policy = render({"networkPolicy": {"clients": [], "monitoring": []}})["NetworkPolicy", "quorate"]
        for rule in policy["spec"]["ingress"]:
            (source,) = rule["from"]
            self.assertEqual(source["podSelector"]["matchLabels"]["app.kubernetes.io/instance"], "quorate")

    def test_selectors_match_the_nodes_only(self):
        objects = render(EVERYTHING)
        selectors = [item["spec"]["selector"] for (kind, _), item in objects.items() if kind == "Service"]
        selectors.append(objects["PodDisruptionBudget", "quorate"]["spec"]["selector"]["matchLabels"])
        selectors += [c["labelSelector"]["matchLabels"] for c in pod(objects)["spec"]["topologySpreadConstraints"]]
        (term,) = pod(objects)["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        selectors.append(term["labelSelector"]["matchLabels"])
        self.assertEqual(len(selectors), 7)
        for selector in selectors:
            self.assertTrue(selector.items() <= pod(objects)["metadata"]["labels"].items())
            self.assertFalse(selector.items() <= objects["Pod", "quorate-test"]["metadata"]["labels"].items())

    def test_monitoring(self):
        objects = render(EVERYTHING)
        rules = yaml.safe_load((ROOT / "packaging/prometheus/quorate.rules.yml").read_text())
        self.assertEqual(objects["PrometheusRule", "quorate"]["spec"], rules)
        monitor = objects["ServiceMonitor", "quorate"]["spec"]
        services = [item for (kind, _), item in objects.items() if kind == "Service"]
        (service,) = [
            s for s in services if monitor["selector"]["matchLabels"].items() <= s["metadata"]["labels"].items()
        ]
        self.assertTrue(service["spec"]["publishNotReadyAddresses"])
        self.assertIn(monitor["endpoints"][0]["port"], [port["name"] for port in service["spec"]["ports"]])

    def test_sizes(self):
        sizes = {"512Mi": "536870912", "1.5Gi": "1610612736", "1.5G": "1500000000", "1G": "1G", "50%": "536870912"}
        for size, expected in sizes.items():
            files = render({"settings": {"maxmemory": size, "maxmemory-clients": "5%"}})["ConfigMap", "quorate"]["data"]
            lines = files["settings.conf"].splitlines()[1:]
            self.assertEqual(lines, [f'maxmemory "{expected}"', 'maxmemory-clients "5%"'])

    def test_helm_test_rejects_invalid_files(self):
        with tempfile.TemporaryDirectory() as directory:
            work = pathlib.Path(directory)
            (work / "quorate").symlink_to(QUORATE)
            for variable, text, status in [
                ("QUORATE_CLUSTER_SETTINGS_FILE", "maxmemory 1gb", 0),
                ("QUORATE_CLUSTER_SETTINGS_FILE", "maxmemroy 1gb", 1),
                ("QUORATE_USERS_FILE", "user app on", 0),
                ("QUORATE_USERS_FILE", "usr app on", 1),
            ]:
                (work / "file").write_text(text)
                environment = {"PATH": work, "QUORATE_DATA_DIR": work / "data", variable: work / "file"}
                command = ["/bin/sh", CHART / "files/check-files.sh"]
                done = subprocess.run(command, env=environment, capture_output=True, check=False)
                self.assertEqual(done.returncode, status, (text, done.stdout))

    def test_stores_of_one_release_have_different_selectors(self):
        with tempfile.TemporaryDirectory() as directory:
            parent = pathlib.Path(directory)
            shutil.copytree(CHART, parent / "charts/quorate")
            dependencies = [{"name": "quorate", "version": ">=0.0.0", "alias": alias} for alias in "ab"]
            metadata = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
            (parent / "Chart.yaml").write_text(json.dumps(metadata))
            for value in ("nameOverride", "fullnameOverride"):
                done = helm("template", "shop", chart=parent, values={alias: {value: alias} for alias in "ab"})
                sets = [item for item in yaml.safe_load_all(done.stdout) if item and item["kind"] == "StatefulSet"]
                names = [item["spec"]["selector"]["matchLabels"]["app.kubernetes.io/name"] for item in sets]
                self.assertEqual(sorted(names), ["a", "b"], done.stderr)
            for values in ({}, {alias: {"fullnameOverride": alias, "nameOverride": "same"} for alias in "ab"}):
                self.assertIn("its own nameOverride", helm("template", "shop", chart=parent, values=values).stderr)

    def test_global_registry(self):
        for repository in ("team/quorate", "registry.example/team/quorate", "mirror.example/hub/team/quorate"):
            values = {
                "global": {"imageRegistry": "mirror.example/hub"},
                "image": {"repository": repository, "tag": "a"},
            }
            self.assertEqual(pod(render(values))["spec"]["containers"][0]["image"], "mirror.example/hub/team/quorate:a")

    def test_global_pull_secrets(self) -> None:
        for value, names in [
            (["a", {"name": "b"}, "own"], ["a", "b"]),
            ("a", ["a"]),
            ({"name": "a"}, ["a"]),
            ([None, "", {}, ["a"]], []),
            ({"enabled": True}, []),
            (True, []),
            (None, []),
        ]:
            with self.subTest(value):
                objects = render({"image": {"pullSecrets": ["own"]}, "global": {"imagePullSecrets": value}})
                for spec in (pod(objects)["spec"], objects["Pod", "quorate-test"]["spec"]):
                    self.assertEqual(spec["imagePullSecrets"], [{"name": name} for name in ["own", *names]])

    def test_globals_that_are_meant_for_other_charts_change_nothing(self) -> None:
        values = {"global": {"imageRegistry": {"host": "a"}, "imagePullSecrets": {"enabled": True}}}
        self.assertEqual(pod(render(values)), pod(render({})))
        self.assertEqual(helm("template", "quorate", values=values).stderr, "")

    def test_common_labels_are_on_all_objects_and_in_no_selector(self):
        objects = render(EVERYTHING | {"auth": {}})
        for item in (*objects.values(), pod(objects)):
            labels = item["metadata"]["labels"]
            self.assertEqual((labels["owner"], labels["app.kubernetes.io/name"]), ("shop", "quorate"))
        plain = render({})["StatefulSet", "quorate"]["spec"]
        for field in ("selector", "volumeClaimTemplates"):
            self.assertEqual(objects["StatefulSet", "quorate"]["spec"][field], plain[field])

    def test_service_ports_and_egress(self):
        redis, rule = {"port": 7000, "appProtocol": "tcp"}, {"ports": [{"port": 443}]}
        values = {"service": {"ports": {"redis": redis}}, "sentinel": {"enabled": True}, "ipFamilies": ["IPv6"]}
        objects = render(values | {"networkPolicy": {"egress": {"enabled": True, "rules": [rule]}}})
        sentinel = {"name": "sentinel", "port": 26379, "targetPort": "sentinel"}
        ports = [redis | {"name": "redis", "targetPort": "redis"}, sentinel]
        self.assertEqual(objects["Service", "quorate"]["spec"]["ports"], ports)
        self.assertIn(".local:7000", objects["Pod", "quorate-test"]["spec"]["containers"][0]["command"][2])
        families = [item["spec"]["ipFamilies"] for (kind, _), item in objects.items() if kind == "Service"]
        self.assertEqual(families, [["IPv6"]] * 3)
        policy = objects["NetworkPolicy", "quorate"]["spec"]
        self.assertEqual(policy["policyTypes"], ["Ingress", "Egress"])
        self.assertEqual([each["ports"][0]["port"] for each in policy["egress"]], [16379, 53, 443])
        self.assertEqual(policy["ingress"][1]["ports"], [{"port": 6379}, {"port": 26379}])

    def test_redis_ports_listen_on_both_families(self):
        values = {"ipFamilies": ["IPv4", "IPv6"], "tls": {"existingSecret": "tls", "plaintextPort": True}}
        variables = {v["name"]: v.get("value") for v in pod(render(values))["spec"]["containers"][0]["env"]}
        self.assertEqual(variables["QUORATE_RESP_BIND"], "0.0.0.0:6379 [::]:6379")
        self.assertEqual(variables["QUORATE_TLS_PORT"], "0.0.0.0:6380 [::]:6380")

    def test_additions_to_the_pods(self):
        extra = [{"name": "extra", "image": "extra"}]
        values = {"extraContainers": extra, "initContainers": extra, "serviceAccount": {"create": True}}
        objects = render(values | {"livenessProbe": {"periodSeconds": 2}, "startupProbe": {"failureThreshold": 9}})
        spec = pod(objects)["spec"]
        node, *others = spec["containers"]
        self.assertEqual((others, spec["initContainers"]), (extra, extra))
        self.assertIn(("ServiceAccount", spec["serviceAccountName"]), objects)
        self.assertEqual((node["livenessProbe"]["periodSeconds"], node["livenessProbe"]["timeoutSeconds"]), (2, 5))
        self.assertEqual(node["startupProbe"]["failureThreshold"], 9)

    def test_recovery_runs_only_in_a_pause(self):
        values = {"recovery": {"id": "a", "ordinal": 0}}
        self.assertEqual(render(values).keys(), render({}).keys())
        self.assertIn(("Pod", "quorate-recovery"), render(values | {"replicas": 0}))

    def test_longest_release_name(self):
        self.assertLessEqual(max(len(name) for _, name in render({}, release="r" * 53)), 63)

    def test_invalid_values_are_rejected(self):
        for values, words in [
            ({"replica": 5}, "replica"),
            ({"replicas": -1}, "replicas"),
            ({"replicas": 0, "persistence": {"whenScaled": "Delete"}}, "would delete all data"),
            ({"settings": {"maxmemory": "120%"}}, "invalid settings.maxmemory"),
            ({"auth": {"password": "a", "existingSecret": "b"}}, "exclude each other"),
            ({"replicas": 4}, "expected an odd number"),
            ({"voters": 5}, "expected at most replicas"),
            ({"replicas": 0, "recovery": {"id": "a"}}, "invalid recovery.ordinal"),
            ({"replicas": 0, "recovery": {"id": "a", "ordinal": 3}}, "invalid recovery.ordinal"),
            ({"voters": 2}, "voters"),
            ({"restore": {"enabled": True}}, "needs an archive"),
            ({"backup": {"url": "bucket/prefix"}}, "url"),
            ({"settings": {"requirepass": "secret"}}, "auth.existingSecret"),
            ({"tls": {"peers": "maybe"}}, "peers"),
            ({"fullnameOverride": "1.store"}, "invalid name"),
        ]:
            with self.subTest(values):
                done = helm("template", "quorate", values=values)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(words, done.stderr)


if __name__ == "__main__":
    unittest.main()
