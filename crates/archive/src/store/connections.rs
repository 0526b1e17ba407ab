//! A pool of HTTP/1.1 connections, with TLS and the proxies of the environment. It follows no redirect.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::Uri;
use hyper::header::{HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody, HttpService,
};
use tower_service::Service;

/// For the name lookup, the connection, a proxy's tunnel and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection whose peer has disappeared ends after this many probes, which are this far apart.
const KEEPALIVE_PROBES: u32 = 3;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const AGENT: HeaderValue = HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION")));

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Debug, Clone)]
pub(super) struct Connections {
    client: Client<Connector, HttpRequestBody>,
    proxies: Option<Arc<Matcher>>,
}

impl Connections {
    /// Unless it `is_direct`, it follows `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`.
    pub(super) fn new(tls: &quorate_tls::Client, is_direct: bool) -> Connections {
        Connections::through(tls, (!is_direct).then(Matcher::from_env))
    }

    fn through(tls: &quorate_tls::Client, proxies: Option<Matcher>) -> Connections {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(2 * KEEPALIVE_INTERVAL));
        let proxies = proxies.map(Arc::new);
        let connector = Connector { tcp, tls: tls.clone(), proxies: proxies.clone() };
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Connections { client, proxies }
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Through a tunnel, the header would reach the bucket.
        let proxies = self.proxies.as_ref().filter(|_| is_plaintext(request.uri()));
        let proxy = proxies.and_then(|proxies| proxies.intercept(request.uri()));
        if let Some(login) = proxy.as_ref().and_then(Intercept::basic_auth) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        request.headers_mut().entry(USER_AGENT).or_insert(AGENT);
        let response = self.client.request(request).await.map_err(|error| match error.is_connect() {
            true => HttpError::new(HttpErrorKind::Connect, error),
            false => classified(error),
        })?;
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(classified))))
    }
}

impl HttpService for Connections {
    // The expansion of `#[async_trait]`.
    fn call<'this, 'future>(
        &'this self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'this: 'future,
        Self: 'future,
    {
        Box::pin(self.send(request))
    }
}

/// The kind decides whether `object_store` repeats the request.
fn classified(error: impl Error + Send + Sync + 'static) -> HttpError {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    let kind_of = |cause: &(dyn Error + 'static)| match (
        cause.downcast_ref::<hyper::Error>(),
        cause.downcast_ref::<io::Error>(),
    ) {
        (Some(http), _)
            if http.is_closed() || http.is_incomplete_message() || http.is_body_write_aborted() =>
        {
            Some(HttpErrorKind::Request)
        }
        (_, Some(socket)) if socket.kind() == TimedOut => Some(HttpErrorKind::Timeout),
        (_, Some(socket))
            if [BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof].contains(&socket.kind()) =>
        {
            Some(HttpErrorKind::Interrupted)
        }
        _ => None,
    };
    let kind = std::iter::successors(Some(&error as &(dyn Error + 'static)), |&cause| cause.source())
        .find_map(kind_of);
    HttpError::new(kind.unwrap_or(HttpErrorKind::Unknown), error)
}

fn is_plaintext(uri: &Uri) -> bool {
    uri.scheme_str() == Some("http")
}

#[derive(Clone)]
struct Connector {
    tcp: HttpConnector,
    tls: quorate_tls::Client,
    proxies: Option<Arc<Matcher>>,
}

impl Connector {
    async fn connect(self, uri: Uri) -> Result<Stream, BoxError> {
        // Not every resolver knows the subdomains of `localhost`.
        #[cfg(test)]
        let uri: Uri = uri.to_string().replace("//bucket.localhost", "//127.0.0.1").parse()?;
        let mut direct = HttpsConnector::from((self.tcp, self.tls.config()));
        let Some(proxy) = self.proxies.and_then(|proxies| proxies.intercept(&uri)) else {
            return Ok(Stream { io: Box::new(direct.call(uri).await?), is_proxy: false });
        };
        if is_plaintext(&uri) {
            return Ok(Stream { io: Box::new(direct.call(proxy.uri().clone()).await?), is_proxy: true });
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        let io = Box::new(HttpsConnector::from((tunnel, self.tls.config())).call(uri).await?);
        Ok(Stream { io, is_proxy: false })
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, self.clone().connect(uri));
        Box::pin(async { connected.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))? })
    }
}

trait Io: Read + Write + Send + Unpin {}

impl<T: Read + Write + Send + Unpin> Io for T {}

struct Stream {
    io: Box<dyn Io>,
    /// Whether requests need their whole URL, because a proxy forwards them.
    is_proxy: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxy)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Sends a request through a proxy that replies with status 200. Returns the head that the proxy has received.
    async fn proxied(url: &str) -> (String, Result<HttpResponse, HttpError>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = Matcher::builder()
            .all(format!("http://ada:secret@{}", listener.local_addr().unwrap()))
            .build_strict()
            .unwrap();
        let connections = Connections::through(&quorate_tls::Client::without_roots().unwrap(), Some(proxies));
        let proxy = async {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            head.to_lowercase()
        };
        tokio::join!(
            proxy,
            connections.send(hyper::Request::get(url).body(HttpRequestBody::empty()).unwrap())
        )
    }

    #[tokio::test]
    async fn a_proxy_forwards_plaintext_and_tunnels_tls() {
        let login = "proxy-authorization: basic ywrhonnly3jlda==";
        let (head, response) = proxied("http://bucket.invalid/key").await;
        assert!(head.starts_with("get http://bucket.invalid/key ") && head.contains(login), "{head}");
        assert_eq!(response.unwrap().status(), 200);

        let (head, response) = proxied("https://bucket.invalid/key").await;
        assert!(head.starts_with("connect bucket.invalid:443 ") && head.contains(login), "{head}");
        assert_eq!(response.unwrap_err().kind(), HttpErrorKind::Connect, "nobody has answered the handshake");
    }
}
