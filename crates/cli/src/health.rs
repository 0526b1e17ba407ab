//! `quorate health`: checks one node's readiness or liveness, for container health checks and probes.
//!
//! It needs no token and puts no load on other nodes. [`crate::cluster`] reports on the whole cluster.

use std::time::Duration;

use clap::Args;

use crate::endpoint::{Endpoint, Fallback};
use crate::exit::Failure;
use crate::output;
use crate::settings::duration;
use crate::tls::TlsArgs;
use crate::url::UrlArgs;

/// Arguments of `quorate health`.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    url: UrlArgs,
    /// Check liveness instead of readiness. Use this to decide on restarts: a node without a quorum is alive
    /// but not ready, and restarting it does not help.
    #[arg(long)]
    live: bool,
    /// If the check passes, print the node's metrics. Use the address of probe-bind, which needs no token.
    #[arg(long)]
    metrics: bool,
    #[command(flatten)]
    tls: TlsArgs,
    /// Timeout for the response.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    timeout: Duration,
}

/// Succeeds if the node reports that it is healthy.
pub(crate) fn run(args: &HealthArgs) -> Result<(), Failure> {
    // No discovery: a `quorate dev` cluster on the same host must never respond to a probe.
    let client = Endpoint::find(&args.url, None, &args.tls, Fallback::None)?.client(args.timeout);
    let (path, state) = if args.live { ("/livez", "alive") } else { ("/readyz", "ready") };
    client.get_text(path)?;
    if args.metrics {
        output::line(client.get_text("/metrics")?.trim_end());
    } else {
        output::line(state);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quorate_testkit::fixed_server;
    use quorate_testkit::process::free_ports;

    use super::*;
    use crate::exit::Code;

    fn check(address: SocketAddr, live: bool) -> Result<(), Failure> {
        let (url, timeout) = (UrlArgs { url: vec![format!("http://{address}")] }, Duration::from_secs(10));
        run(&HealthArgs { url, live, metrics: false, tls: TlsArgs::default(), timeout })
    }

    #[test]
    fn readiness_and_liveness_use_different_paths() {
        let healthy = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: 3\r\n\r\nok\n";
        for (live, expected) in [(false, "GET /readyz HTTP/1.1"), (true, "GET /livez HTTP/1.1")] {
            let (address, requests) = fixed_server(healthy.as_bytes());
            check(address, live).expect("the node is healthy");
            assert_eq!(requests.recv().expect("a request").lines().next(), Some(expected));
        }
    }

    #[test]
    fn unready_node_reports_the_reason() {
        let response = concat!(
            "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\n",
            "content-length: 112\r\n\r\n",
            r#"{"type":"about:blank","title":"Unavailable","status":503,"detail":"no leader is known","kind":"unavailable"}    "#,
        );
        let failure = check(fixed_server(response.as_bytes()).0, false).expect_err("the node is not ready");
        assert_eq!((failure.code, failure.to_string().as_str()), (Code::Unavailable, "no leader is known"));
    }

    #[test]
    fn refused_connection_is_unavailable() {
        let address = free_ports(1)[0];
        assert_eq!(check(address, false).expect_err("nothing listens").code, Code::Unavailable);
    }
}
