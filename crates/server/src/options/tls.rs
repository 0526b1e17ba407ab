//! Derives and validates the TLS configuration of each port.

use std::path::PathBuf;

use quorate_tls::{ClientCertificates, Files, PeersOptions, Protocols, ServerOptions};

use super::{Binds, OptionsError, PeerTls, ServeOptions, TlsAuthClients};

impl ServeOptions {
    /// Returns the bind addresses of the TLS client port, if enabled.
    pub fn tls_bind(&self) -> Option<String> {
        on_same_hosts(&self.tls_port, &self.resp_bind)
    }

    /// Returns the bind addresses of the TLS Sentinel port, if enabled.
    pub(crate) fn sentinel_tls_bind(&self) -> Option<String> {
        on_same_hosts(&self.sentinel_tls_port, &self.sentinel_bind)
    }

    /// Returns whether a plaintext or TLS Sentinel port is enabled.
    pub(super) fn has_sentinel(&self) -> bool {
        !self.sentinel_bind.is_empty() || !self.sentinel_tls_port.is_empty()
    }

    /// Returns the TLS options of the client and Sentinel ports; `None` if neither uses TLS.
    pub(crate) fn client_tls(&self) -> Result<Option<ServerOptions>, OptionsError> {
        if self.tls_port.is_empty() && self.sentinel_tls_port.is_empty() {
            return Ok(None);
        }
        let clients = match self.tls_auth_clients {
            TlsAuthClients::Yes => ClientCertificates::Required,
            TlsAuthClients::Optional => ClientCertificates::Optional,
            TlsAuthClients::No => ClientCertificates::No,
        };
        if clients != ClientCertificates::No && self.tls_ca_cert_file.is_none() {
            return Err(OptionsError(
                "tls-ca-cert-file: required to verify client certificates; set it, or set tls-auth-clients = no"
                    .into(),
            ));
        }
        self.server_tls("tls-port", "clients", clients).map(Some)
    }

    /// Returns the admin API's TLS options, if enabled. It uses no client certificates.
    pub(crate) fn admin_server_tls(&self) -> Result<Option<ServerOptions>, OptionsError> {
        let made = self.admin_tls.then(|| self.server_tls("admin-tls", "admin API", ClientCertificates::No));
        made.transpose()
    }

    fn server_tls(
        &self,
        setting: &str,
        name: &'static str,
        clients: ClientCertificates,
    ) -> Result<ServerOptions, OptionsError> {
        let (Some(cert), Some(key)) = (self.tls_cert_file.clone(), self.tls_key_file.clone()) else {
            return Err(OptionsError(format!("{setting}: TLS requires tls-cert-file and tls-key-file")));
        };
        let protocols = Protocols::parse(&self.tls_protocols)
            .map_err(|error| OptionsError(format!("tls-protocols: {error}")))?;
        let files = Files { cert, key, ca: self.tls_ca_cert_file.clone() };
        Ok(ServerOptions { name, files, clients, protocols })
    }

    /// Returns the TLS options between nodes, if enabled.
    pub(crate) fn peers_tls(&self) -> Result<Option<PeersOptions>, OptionsError> {
        if self.peer_tls == PeerTls::No {
            return Ok(None);
        }
        let file = |own: &Option<PathBuf>, shared: &Option<PathBuf>, name: &str| {
            let missing = || OptionsError(format!("peer-tls: requires peer-tls-{name} (or tls-{name})"));
            own.clone().or_else(|| shared.clone()).ok_or_else(missing)
        };
        let files = Files {
            cert: file(&self.peer_tls_cert_file, &self.tls_cert_file, "cert-file")?,
            key: file(&self.peer_tls_key_file, &self.tls_key_file, "key-file")?,
            ca: Some(file(&self.peer_tls_ca_cert_file, &self.tls_ca_cert_file, "ca-cert-file")?),
        };
        Ok(Some(PeersOptions { files, both: self.peer_tls == PeerTls::Both }))
    }

    pub(super) fn check_tls(&self) -> Result<(), OptionsError> {
        let ports = [
            ("tls-port", &self.tls_port, self.tls_bind(), "resp-bind"),
            ("sentinel-tls-port", &self.sentinel_tls_port, self.sentinel_tls_bind(), "sentinel-bind"),
        ];
        for (name, port, bind, plain) in ports {
            if !port.is_empty() && bind.is_none() {
                return Err(OptionsError(format!(
                    "{name}: expected HOST:PORT, because {plain} is not set and cannot supply the host"
                )));
            }
        }
        self.client_tls()?;
        self.admin_server_tls()?;
        self.check_peers_tls()
    }

    /// Without a shared secret, a certificate alone authenticates a node.
    fn check_peers_tls(&self) -> Result<(), OptionsError> {
        let Some(peers) = self.peers_tls()?.filter(|_| self.secret_file.is_none()) else { return Ok(()) };
        if peers.both {
            return Err(OptionsError(
                "peer-tls: the mode both also accepts plaintext connections, so the nodes need a shared \
                 secret; set secret-file"
                    .into(),
            ));
        }
        let clients = self.client_tls()?.filter(|clients| clients.clients != ClientCertificates::No);
        if clients.is_some_and(|clients| clients.files.ca == peers.files.ca) {
            return Err(OptionsError(
                "peer-tls-ca-cert-file: this CA also signs client certificates, so any client could \
                 authenticate as a node; use a separate CA for nodes, set a shared secret (secret-file), \
                 or disable client certificates (tls-auth-clients = no)"
                    .into(),
            ));
        }
        Ok(())
    }
}

/// Combines a bare port with the hosts of `plain`. A `host:port` is returned unchanged.
fn on_same_hosts(port: &str, plain: &str) -> Option<String> {
    if port.contains(':') {
        return Some(port.to_owned());
    }
    let port = port.parse().ok()?;
    Binds::parse(plain).ok().map(|plain| plain.with_port(port)).filter(|beside| !beside.is_empty())
}
