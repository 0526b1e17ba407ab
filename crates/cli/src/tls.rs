//! The TLS flags of client commands, named as in `redis-cli`.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use quorate_tls::{Client, ClientOptions, Pin};

use crate::exit::{Code, Failure};

/// Whether to use TLS, the CAs to trust, and the client certificate.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TlsArgs {
    /// Use TLS. Implied by rediss:// and https:// addresses.
    #[arg(long, global = true)]
    pub(crate) tls: bool,
    /// PEM file with the CA certificates to trust. Defaults to SSL_CERT_FILE and SSL_CERT_DIR, or else the system's
    /// trust store.
    #[arg(long, global = true, value_name = "FILE", env = "QUORATE_CACERT")]
    cacert: Option<PathBuf>,
    /// PEM client certificate, for servers that require one.
    #[arg(long, global = true, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// PEM private key for --cert.
    #[arg(long, global = true, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

impl TlsArgs {
    fn options(&self) -> ClientOptions {
        ClientOptions { ca: self.cacert.clone(), certificate: self.cert.clone().zip(self.key.clone()) }
    }

    /// Returns these flags, with a default for `--cacert`.
    pub(crate) fn or_trusting(&self, ca: Option<&Path>) -> TlsArgs {
        TlsArgs { cacert: self.cacert.clone().or(ca.map(Path::to_owned)), ..self.clone() }
    }

    /// Loads the TLS client for RESP connections.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        Client::load(&self.options()).map_err(tls_failure)
    }

    /// A client that trusts exactly one certificate, given as a file or as a SHA-256 fingerprint.
    pub(crate) fn pinned(&self, pin: &str) -> Result<Client, Failure> {
        Pin::parse(pin).and_then(|pin| Client::pinned(&self.options(), pin)).map_err(tls_failure)
    }

    /// Builds the equivalent configuration for the HTTP client.
    pub(crate) fn http(&self) -> Result<ureq::tls::TlsConfig, Failure> {
        let material = self.options().material().map_err(tls_failure)?;
        let certificate = |der: &Vec<u8>| ureq::tls::Certificate::from_der(der).to_owned();
        let roots: Vec<_> = material.roots.iter().map(certificate).collect();
        let client_cert = material.certificate.as_ref().map(|(chain, key)| {
            let chain: Vec<_> = chain.iter().map(certificate).collect();
            Ok(ureq::tls::ClientCert::new_with_certs(&chain, ureq::tls::PrivateKey::from_pem(key)?))
        });
        let client_cert = client_cert.transpose().map_err(|_: ureq::Error| {
            Failure::new(Code::Usage, anyhow!("--key: no PEM private key found in the file"))
        })?;
        Ok(ureq::tls::TlsConfig::builder()
            .provider(ureq::tls::TlsProvider::Rustls)
            .unversioned_rustls_crypto_provider(quorate_tls::provider())
            .root_certs(ureq::tls::RootCerts::new_with_certs(&roots))
            .client_cert(client_cert)
            .build())
    }

    /// Applies `--tls` to admin URLs. Also returns a TLS configuration if any URL needs one.
    pub(crate) fn urls(
        &self,
        urls: &[String],
    ) -> Result<(Vec<String>, Option<ureq::tls::TlsConfig>), Failure> {
        let secured = |url: &String| match url.strip_prefix("http://") {
            Some(rest) if self.tls => format!("https://{rest}"),
            _ => url.clone(),
        };
        let urls: Vec<_> = urls.iter().map(secured).collect();
        let tls = urls.iter().any(|url| url.starts_with("https://")).then(|| self.http()).transpose()?;
        Ok((urls, tls))
    }
}

fn tls_failure(error: quorate_tls::Error) -> Failure {
    Failure::new(Code::Usage, anyhow::Error::from(error).context("TLS"))
}
