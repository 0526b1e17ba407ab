"""Access to a node through the files that `quorate install` has written for it."""

import pathlib
import ssl
import tomllib
from typing import Any

from .client import Client, http


class Installation:
    """`directory` takes the place of the host's /etc/quorate."""

    def __init__(self, host: str, directory: pathlib.Path):
        self.host, self.config = host, directory / "quorate.toml"
        self.settings: dict[str, str] = tomllib.loads(self.config.read_text())
        self.password, self.token = ((directory / name).read_text().strip() for name in ("password", "admin-token"))
        self.tls = ssl.create_default_context(cafile=self.settings["tls-ca-cert-file"])
        self.tls.load_cert_chain(self.settings["tls-cert-file"], self.settings["tls-key-file"])
        self.url = "https://{}:{}".format(*self.address("admin"))

    def address(self, kind: str) -> tuple[str, int]:
        """The host and port of the setting KIND-bind."""
        host, port = self.settings[f"{kind}-bind"].split()[0].split(":")
        return self.host if host == "0.0.0.0" else host, int(port)

    def client(self, user: str = "default", password: str | None = None) -> Client:
        host, port = self.address("resp")
        return Client(port, password, user, host=host)

    def admin(self) -> Client:
        return self.client("default", self.password)

    def api(self, path: str, method: str = "GET", body: object = None, **options: Any) -> Any:
        return http(self.url + path, method, body, token=self.token, tls=self.tls, **options)
