//! The accept loop of the admin API.
//!
//! It uses hyper directly, because `axum::serve` has neither a header timeout nor a connection limit.
//!
//! Invariant: when [`run`] returns, all of its connections are closed.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_service::LocalConnection;
use quorate_tls::Server;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Limits;
use crate::multi_listener::{ACCEPT_BACKOFF, MultiListener};
use crate::resp::tls::TlsAcceptor;

/// Serves the API, optionally over TLS, until `shutdown` is cancelled and in-flight requests have finished.
pub async fn run(
    listener: TcpListener,
    tls: Option<Arc<Server>>,
    router: Router,
    limits: Limits,
    shutdown: CancellationToken,
) {
    run_port(listener.into(), tls, router, limits, shutdown).await;
}

/// Like [`run`], on all addresses of a port.
pub(crate) async fn run_port(
    listener: MultiListener,
    tls: Option<Arc<Server>>,
    router: Router,
    limits: Limits,
    shutdown: CancellationToken,
) {
    let acceptor = tls.map(|server| TlsAcceptor::new(server, "admin"));
    let permits = Arc::new(Semaphore::new(limits.connections_max));
    let connections = TaskTracker::new();
    while let Some((stream, from, permit)) = accept(&listener, &permits, &shutdown).await {
        let (acceptor, router, shutdown) = (acceptor.clone(), router.clone(), shutdown.clone());
        connections.spawn(async move {
            let connection = LocalConnection::new(&stream, from);
            match acceptor {
                None => serve(stream, connection, router, limits, shutdown).await,
                Some(acceptor) => {
                    if let Some(stream) = acceptor.try_accept(stream, from, &shutdown, |_| ()).await {
                        serve(stream, connection, router, limits, shutdown).await;
                    }
                }
            }
            drop(permit);
        });
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn accept(
    listener: &MultiListener,
    permits: &Arc<Semaphore>,
    shutdown: &CancellationToken,
) -> Option<(TcpStream, SocketAddr, OwnedSemaphorePermit)> {
    let accept = async {
        let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
        loop {
            match listener.accept().await {
                Ok((stream, from)) => return (stream, from, permit),
                Err(error) => {
                    tracing::warn!(%error, "admin: cannot accept a connection");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    };
    tokio::select! {
        accepted = accept => Some(accepted),
        () = shutdown.cancelled() => None,
    }
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    accepted: LocalConnection,
    router: Router,
    limits: Limits,
    shutdown: CancellationToken,
) {
    let routes = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(accepted.clone());
        routes.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = async { tokio::select! { () = shutdown.cancelled() => (), () = sleep(limits.connection_lifetime_max) => () } } => {
            connection.as_mut().graceful_shutdown();
            timeout(limits.shutdown_timeout, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "admin: connection failed");
    }
}
