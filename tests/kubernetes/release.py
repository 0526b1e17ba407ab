"""A Helm release in the test cluster. This module runs inside the cluster's namespaces."""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import socket
import ssl
import time

from daemon import run
from resp import Client, Failed, dialled, until

CHART = pathlib.Path(__file__).resolve().parents[2] / "packaging/helm/quorate"
# The address at which pods reach this process.
NODE = "10.244.0.1"
# The kubelet takes up to 90 s to update a mounted file.
TIMEOUT = 240


def api(path):
    """Reads an object from the API server. Polling with kubectl would take CPU time from the pods."""
    directory = pathlib.Path(os.environ["CLUSTER_DIR"])
    token = (directory / "tokens").read_text().split(",")[0]
    context = ssl.create_default_context(cafile=directory / "cert.pem")
    connection = http.client.HTTPSConnection(NODE, 6443, context=context, timeout=60)
    try:
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        body = json.load(response)
    finally:
        connection.close()
    if response.status != 200:
        raise Failed(f"GET {path}: {body['message']}")
    return body


def eventually(what, condition, seconds: float = TIMEOUT):
    """`until` for slow changes: it checks about once a second."""

    def paced():
        time.sleep(1)
        return condition()

    return until(what, seconds, paced)


def is_ready(pod):
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Release:
    """The release `quorate` in a new namespace that enforces the Pod Security level `restricted`."""

    def __init__(self, namespace, tls=None):
        self.namespace = namespace
        self.tls = tls
        self.host = f"quorate.{namespace}.svc.cluster.local"
        self.values = {}
        self.kubectl("create", "namespace", namespace)
        self.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
        eventually("the namespace has its service account", lambda: self.get("serviceaccounts/default"))

    def kubectl(self, *args):
        return run("kubectl", "--namespace", self.namespace, *args, seconds=TIMEOUT)

    def helm(self, *args):
        return run("helm", "--namespace", self.namespace, *args, seconds=TIMEOUT + 120)

    def apply(self, action, values):
        """Installs or upgrades, with the values of earlier calls and these."""
        values = self.values | values
        output = self.helm(action, "quorate", CHART, *(f"--set={name}={value}" for name, value in values.items()))
        self.values = values
        return output

    def rollback(self, values):
        """Returns to the previous revision, which has these values."""
        self.helm("rollback", "quorate")
        self.values = values

    def delete_pods(self, *names):
        """Deletes these pods, or those of all nodes."""
        with self.deleting(*names):
            self.kubectl("delete", "pods", *(names or self.pods()), "--wait=false")

    @contextlib.contextmanager
    def deleting(self, *names, seconds: float = TIMEOUT):
        """Waits until the pods are gone. kubectl's own wait can hang when a new pod takes the name at once."""

        def uids():
            return {pod["metadata"]["uid"] for name, pod in self.pods().items() if not names or name in names}

        old = uids()
        yield
        eventually("the deleted pods are gone", lambda: not old & uids(), seconds)

    def deliver_files(self):
        """A changed annotation makes the kubelet update the mounted files at once."""
        # A surplus pod may vanish at any moment.
        staying = self.pods().keys() & {f"quorate-{ordinal}" for ordinal in range(self.values.get("replicas", 3))}
        self.kubectl("annotate", "pods", *staying, "--overwrite", f"refresh={time.time()}")

    def uninstall(self):
        self.helm("uninstall", "quorate")
        self.kubectl("delete", "pods,persistentvolumeclaims", "--all")

    def get(self, path):
        return api(f"/api/v1/namespaces/{self.namespace}/{path}")

    def pods(self):
        pods = self.get("pods?labelSelector=app.kubernetes.io/component%3Dnode")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def processes(self):
        """For each pod, a value that changes when the pod or its container restarts."""
        return {
            name: (pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"])
            for name, pod in self.pods().items()
        }

    def password(self):
        return base64.b64decode(self.get("secrets/quorate")["data"]["password"]).decode()

    def address(self):
        return self.get("services/quorate")["spec"]["clusterIP"]

    def connect(self, address=None, tls_port=6380):
        """Connects to the Service, or to a pod's address, without logging in."""
        address = address or self.address()
        if not self.tls:
            return Client.to(address)

        def dial():
            return self.tls.wrap_socket(socket.create_connection((address, tls_port), 25), server_hostname=self.host)

        return Client(dialled(dial), 25)

    def call(self, *command, address=None, login=None):
        with self.connect(address) as client:
            client("AUTH", *(login or [self.password()]))
            return client(*command)

    def status(self):
        return json.loads(self.kubectl("exec", "quorate-0", "--", "quorate", "cluster", "status", "--json"))

    def metric(self, name):
        """The highest value on any node, from the port that the ServiceMonitor scrapes."""
        values = []
        for pod in self.pods().values():
            connection = http.client.HTTPConnection(pod["status"]["podIP"], 9379, timeout=25)
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
            connection.close()
            values += [float(line.split()[1]) for line in lines if line.startswith(f"{name} ")]
        return max(values, default=0)

    def wait_until_ready(self):
        """Waits until exactly the wanted pods exist, all updated and ready, and the Service accepts a write."""
        replicas = self.values.get("replicas", 3)

        def ready():
            stateful_set = api(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/quorate")
            status = stateful_set["status"]
            pods = {
                name: is_ready(pod)
                and pod["metadata"]["labels"]["controller-revision-hash"] == status.get("updateRevision")
                for name, pod in self.pods().items()
            }
            if status.get("observedGeneration") != stateful_set["metadata"]["generation"]:
                raise Failed("the controller has not seen the change")
            if list(pods.values()) != [True] * replicas:
                raise Failed(f"updated and ready: {pods}")
            return self.call("SET", "ready", "yes")

        eventually(f"{replicas} ready pods", ready)

    def wait_for_members(self):
        """Waits until the membership matches the values. Returns each node's id."""
        replicas = self.values.get("replicas", 3)
        voters = self.values.get("voters", replicas)
        wanted = [(number, number <= voters, True) for number in range(1, replicas + 1)]

        def members():
            status = self.status()
            nodes = status["nodes"].values()
            found = sorted((node["number"], node["voter"], node["alive"]) for node in nodes)
            if found != wanted or status["joint"] or not status["quorum"]:
                raise Failed(f"(number, voter, alive): {found}")
            return {node["number"]: node["id"] for node in nodes}

        self.wait_until_ready()
        return eventually(f"{voters} voters among {replicas} members", members)
