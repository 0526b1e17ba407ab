//! Chooses the admin API of a command, with its credentials and TLS.
//!
//! Flags and variables come first. Without a URL, the [local node](crate::local_node) supplies what they leave open.
//!
//! Invariant: the local node's token is sent only to that node's own address.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_server::Secret;
use ureq::tls::TlsConfig;

use crate::credentials::{CredentialArgs, Credentials};
use crate::exit::Failure;
use crate::http::AdminClient;
use crate::local_node::{LocalNode, LocalPort};
use crate::output;
use crate::tls::TlsArgs;
use crate::url::{self, UrlArgs};

/// The admin API of one or more nodes of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Endpoint {
    pub(crate) urls: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: Option<TlsConfig>,
    /// The address to connect to, whichever host the URLs name.
    pub(crate) address: Option<SocketAddr>,
}

/// What a command does if no node of this host is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// It uses a running `quorate dev` cluster, and says so.
    DevCluster,
    /// The same without a note, because scripts parse standard error as JSON.
    DevClusterQuietly,
    None,
}

impl Fallback {
    pub(crate) fn dev_cluster(is_json: bool) -> Fallback {
        if is_json { Fallback::DevClusterQuietly } else { Fallback::DevCluster }
    }
}

impl Endpoint {
    pub(crate) fn find(
        url: &UrlArgs,
        credentials: Option<&CredentialArgs>,
        tls: &TlsArgs,
        fallback: Fallback,
    ) -> Result<Endpoint, Failure> {
        let credentials = credentials.map(CredentialArgs::read).transpose()?.flatten();
        let local = (!url.is_given()).then(LocalNode::find).flatten().and_then(|node| {
            let port = node.admin_port()?;
            // The default address has always been used if it responds.
            let is_default = port.address == url::DEFAULT;
            (is_default || node.is_selected || !url::is_listening(url::DEFAULT)).then_some((node, port))
        });
        let is_running = local.as_ref().is_some_and(|(_, port)| url::is_listening(port.address));
        let urls = match fallback {
            _ if is_running => url.given_or_default(),
            Fallback::None => url.given_or_default(),
            Fallback::DevCluster => url.resolve(|note| output::note(&format!("quorate: {note}\n")))?,
            Fallback::DevClusterQuietly => url.resolve(|_| {})?,
        };
        match local.filter(|_| urls == url.given_or_default()) {
            Some((node, port)) => Endpoint::of(&node, &port, credentials, tls),
            None => tls.urls(&urls).map(|(urls, tls)| Endpoint { urls, credentials, tls, address: None }),
        }
    }

    /// Returns the admin API of the local node.
    pub(crate) fn of(
        node: &LocalNode,
        port: &LocalPort,
        credentials: Option<Credentials>,
        tls: &TlsArgs,
    ) -> Result<Endpoint, Failure> {
        // A user who may read only the second token can still see the status.
        let files = [&node.options.admin_token_file, &node.options.admin_read_token_file];
        let token =
            || files.into_iter().flatten().find_map(|file| Secret::read("admin-token-file", file).ok());
        let (urls, tls) = tls.or_trusting(node.ca_file()).urls(&[port.url()])?;
        let credentials = credentials.or_else(|| token().map(Credentials::Token));
        Ok(Endpoint { urls, credentials, tls, address: Some(port.address) })
    }

    pub(crate) fn client(self, timeout: Duration) -> AdminClient {
        AdminClient::of(self, timeout)
    }
}
