"""The stores of an archive. Each can fail and recover."""

import os
import pathlib
import secrets
import signal
import ssl
import subprocess
import urllib.request

from harness import UNAVAILABLE, until

MINIO_ADDRESS = "127.0.0.1:14490"


class Directory:
    """A directory on a mount that can disappear."""

    def __init__(self, work: pathlib.Path):
        self.mount, self.away = work / "mount", work / "unmounted"
        self.mount.mkdir()
        self.flags: list[str] = []

    def location(self, name: str) -> str:
        return str(self.mount / name)

    def fail(self) -> None:
        self.mount.rename(self.away)

    def worsen(self) -> None:
        """A directory has only one way to fail."""

    def recover(self) -> None:
        self.away.rename(self.mount)

    def stop(self) -> None:
        """A directory has no process."""


class Minio:
    """A MinIO server with TLS from a private CA. The flags name its endpoint, keys and CA explicitly."""

    def __init__(self, work: pathlib.Path):
        self.work = work / "minio"
        (self.work / "data/backups").mkdir(parents=True)
        (self.work / "certs").mkdir()
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        signed = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for options in (
            "-subj /CN=ca -keyout ca.key -out ca.crt",
            f"-subj /CN=minio -keyout certs/private.key -out certs/public.crt {signed}",
        ):
            subprocess.run(f"{new} {options}".split(), cwd=self.work, check=True, capture_output=True)
        self.key_id, self.secret_key = secrets.token_hex(8), secrets.token_hex(16)
        credentials = self.work / "credentials"
        credentials.touch(0o600)
        credentials.write_text(f"aws_access_key_id = {self.key_id}\naws_secret_access_key = {self.secret_key}\n")
        self.flags = [
            f"--archive-endpoint=https://{MINIO_ADDRESS}",
            f"--archive-credentials-file={credentials}",
            f"--archive-ca-cert-file={self.work / 'ca.crt'}",
        ]
        self.recover()

    def location(self, name: str) -> str:
        return f"s3://backups/{name}"

    def fail(self) -> None:
        """Requests hang."""
        self.process.send_signal(signal.SIGSTOP)

    def worsen(self) -> None:
        """Connections are reset and refused."""
        self.stop()

    def recover(self) -> None:
        environment = {
            "HOME": str(self.work),
            "MINIO_ROOT_USER": self.key_id,
            "MINIO_ROOT_PASSWORD": self.secret_key,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "PATH": os.environ["PATH"],
        }
        command = ["minio", "server", "data", "--certs-dir", "certs", "--address", MINIO_ADDRESS]
        with open(self.work / "log", "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.work, env=environment, stdout=log, stderr=log)
        context = ssl.create_default_context(cafile=self.work / "ca.crt")

        def is_ready() -> bool:
            with urllib.request.urlopen(f"https://{MINIO_ADDRESS}/minio/health/cluster", timeout=5, context=context):
                return True

        until("MinIO to start", is_ready, 120, UNAVAILABLE, (self.work / "log").read_text)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


STORES = {"directory": Directory, "minio": Minio}
