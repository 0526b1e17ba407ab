//! An application of `tests/packaging/cargo`, without the library's default features: two servers replicate over peer TLS.
//!
//! With its feature `own`, it installs a rustls provider. With `tls`, it gets one from `quorate-tls`, on which it depends
//! for `Components::tls`. The current directory has `ca.crt`, `node.crt` and `node.key`.

use std::error::Error;
use std::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let sockets = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let [one, two] = sockets.map(|socket| socket.local_addr().expect("a bound socket"));
    let settings = [(1, one), (2, two)].map(|(number, peer)| {
        format!(
            "node = {number}\npeers = '1={one},2={two}'\npeer-bind = '{peer}'\ndata-dir = '{}-{number}'\n\
             resp-bind = ''\nadmin-bind = ''\nsegment-bytes = '1mb'\npeer-tls = true\n\
             tls-cert-file = 'node.crt'\ntls-key-file = 'node.key'\ntls-ca-cert-file = 'ca.crt'",
            std::process::id()
        )
    });

    #[cfg(feature = "own")]
    {
        let error = quorate::serve(&settings[0]).await.err().expect("no provider is installed");
        assert!(format!("{error:?}").contains("CryptoProvider::install_default"), "{error:?}");
        // This installs rustls' only provider, and would panic if there were two.
        rustls::ServerConfig::builder();
    }
    #[cfg(feature = "tls")]
    {
        let files = quorate_tls::Files { cert: "node.crt".into(), key: "node.key".into(), ca: Some("ca.crt".into()) };
        let tls = Some(quorate_tls::Peers::load(quorate_tls::PeersOptions { files, both: false })?);
        drop(quorate::Components { tls, ..quorate::Components::real() });
    }

    let (one, two) = tokio::try_join!(quorate::serve(&settings[0]), quorate::serve(&settings[1]))?;
    tokio::try_join!(one.node().serving(), two.node().serving())?;
    one.node().client().set("key", "value").await?;
    assert_eq!(two.node().client().get("key").await?, Some("value".into()));
    tokio::try_join!(one.stop(), two.stop())?;
    assert_eq!(rustls::crypto::CryptoProvider::get_default().is_some(), cfg!(feature = "own"));
    Ok(())
}
