"""etcd and an API server on loopback, and an optional controller. They end with the caller's PID namespace."""

import contextlib
import json
import os
import pathlib
import secrets
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

URL = "https://127.0.0.1:6443"
START_TIMEOUT = 180


class ApiServer:
    def __init__(self, work: pathlib.Path) -> None:
        self.token = secrets.token_hex(16)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        issue = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1"
        subprocess.run([*issue.split(), "-keyout", "key", "-out", "cert"], cwd=work, check=True, capture_output=True)
        self.tls = ssl.create_default_context(cafile=work / "cert")
        (work / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": URL, "certificate-authority": str(work / "cert")}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
        }
        (work / "kubeconfig").touch(0o600)
        (work / "kubeconfig").write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(work / "kubeconfig"), KUBECACHEDIR=str(work / "cache"))
        os.environ.update({f"HELM_{kind}_HOME": str(work / "helm") for kind in ("CACHE", "CONFIG", "DATA")})
        server = """kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1
            --advertise-address=192.0.2.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24
            --tls-cert-file=cert --tls-private-key-file=key --token-auth-file=tokens --authorization-mode=RBAC
            --disable-admission-plugins=ServiceAccount --service-account-issuer=test
            --service-account-key-file=cert --service-account-signing-key-file=key"""
        self.processes = [
            subprocess.Popen(command.split(), cwd=work, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            for command in ("etcd", server)
        ]
        deadline = time.monotonic() + START_TIMEOUT
        while True:
            try:
                self.call("GET", "/api/v1/namespaces/default")
                # Users other than the administrator need it.
                self.call("GET", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:discovery")
                return
            except urllib.error.URLError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def call(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(URL + path, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
            return json.load(response)

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


@contextlib.contextmanager
def stateful_set_controller() -> Iterator[None]:
    flags = ["--controllers=statefulset", "--leader-elect=false", "--secure-port=0"]
    command = ["kube-controller-manager", f"--kubeconfig={os.environ['KUBECONFIG']}", *flags]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()
