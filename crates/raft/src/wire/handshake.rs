//! The handshake at the start of every connection between peers.
//!
//! ```text
//! hello, 76 bytes, from the connecting side      response, 100 bytes and a reason
//! 0   8  magic "QRTPEER" and a zero              0   8  magic
//! 8   2  lowest protocol version                 8   1  status: 0 accepted, 1 refused, 2 prove yourself
//! 10  2  highest                                 9   1  zero
//! 12  1  channel                                 10  2  protocol version chosen
//! 13  1  1 if a shared secret is configured      12  4  length of the reason in bytes, at most 512
//! 14  2  mark of the secret that is known, or 0  16 16  cluster id
//! 16 16  cluster id, 0 while unformed            32  8  node id
//! 32  8  node id, 0 if unassigned                40  8  incarnation
//! 40  8  node id that is wanted, 0 for any       48 16  nonce
//! 48  8  incarnation                             64 32  proof of the accepting side, or zeros
//! 56 16  nonce                                   96  4  CRC-32C of 0..96
//! 72  4  CRC-32C of 0..72                        100 …  reason, UTF-8
//! ```
//!
//! With a shared secret the response's status is 2 and its proof HMAC-SHA256 of the secret over `"server"`, the hello and
//! bytes 0..64 of the response; the connecting side sends its own, over `"client"` and the same, and reads one byte: 0 if
//! it is accepted. Each side's nonce prevents replays. What follows is neither encrypted nor signed.
//!
//! During a rotation, nodes have two secrets. The mark identifies the one that the connecting side prefers: the first two
//! bytes of the HMAC over `"mark"` and its nonce. The accepting side takes that one if it knows it, and its first one
//! otherwise.

use std::io;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use quorate_settings::ClusterId;
use quorate_storage::{NodeId, crc32c};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::transport::{Channel, PeerIdentity};

const MAGIC: &[u8; 8] = b"QRTPEER\0";
/// The lowest supported version of the peer protocol.
pub(crate) const VERSION_MIN: u16 = 1;
/// The highest supported version of the peer protocol.
pub const VERSION_MAX: u16 = 1;

const HELLO_BYTES: usize = 76;
const RESPONSE_BYTES: usize = 100;
const REASON_BYTES_MAX: usize = 512;
const PROOF_BYTES: usize = 32;

const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;
const PROVE: u8 = 2;

/// The connecting side's first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) versions: (u16, u16),
    pub(crate) channel: u8,
    pub(crate) has_secret: bool,
    mark: [u8; 2],
    pub(crate) from: PeerIdentity,
    pub(crate) to: NodeId,
    nonce: [u8; 16],
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Either side rejected the connection. The reason may be the peer's text.
    #[error("{0}")]
    Rejected(String),
}

/// Why the accepting side rejects a hello. The text is sent to the peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HelloError {
    #[error(
        "no common peer protocol version: the connecting node supports {0} to {1}, the accepting node \
         {VERSION_MIN} to {VERSION_MAX}; upgrade the older node"
    )]
    Version(u16, u16),
    #[error("this cluster requires a shared secret; set secret-file")]
    SecretRequired,
    #[error(
        "without a shared secret, all nodes must run on one host as the same user; set the same \
         secret-file on all nodes"
    )]
    OtherUser,
    #[error("TLS: cannot verify that the peer is node {0}: {1}")]
    Certificate(NodeId, crate::ServiceError),
    #[error("unknown channel {0}")]
    UnknownChannel(u8),
    #[error("this is node {0}, not {1}")]
    WrongNode(NodeId, NodeId),
    #[error("this node belongs to another cluster")]
    OtherCluster,
    #[error("only members of the cluster may open this channel")]
    NotAMember,
    #[error("the connecting node has the same ID as this node ({0})")]
    SameId(NodeId),
}

fn invalid(reason: &str) -> HandshakeError {
    HandshakeError::Rejected(reason.to_owned())
}

fn nonce() -> io::Result<[u8; 16]> {
    let mut nonce = [0; 16];
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

fn crc(bytes: &[u8]) -> [u8; 4] {
    crc32c(bytes).to_le_bytes()
}

fn proof(
    secret: &[u8],
    side: &[u8],
    hello: &[u8; HELLO_BYTES],
    response: &[u8; RESPONSE_BYTES],
) -> Hmac<sha2::Sha256> {
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
    mac.update(side);
    mac.update(hello);
    mac.update(&response[..64]);
    mac
}

/// Returns a tag for this nonce by which a holder of the secret can recognise it.
fn mark(secret: &[u8], nonce: [u8; 16]) -> [u8; 2] {
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
    mac.update(b"mark");
    mac.update(&nonce);
    let bytes = mac.finalize().into_bytes();
    [bytes[0], bytes[1]]
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

fn cluster_at(bytes: &[u8], at: usize) -> ClusterId {
    ClusterId::from_le_bytes(bytes[at..at + 16].try_into().expect("sixteen bytes"))
}

fn encode_hello(hello: &Hello) -> [u8; HELLO_BYTES] {
    let mut bytes = [0; HELLO_BYTES];
    bytes[0..8].copy_from_slice(MAGIC);
    bytes[8..10].copy_from_slice(&hello.versions.0.to_le_bytes());
    bytes[10..12].copy_from_slice(&hello.versions.1.to_le_bytes());
    bytes[12] = hello.channel;
    bytes[13] = u8::from(hello.has_secret);
    bytes[14..16].copy_from_slice(&hello.mark);
    bytes[16..32].copy_from_slice(&hello.from.cluster.to_le_bytes());
    bytes[32..40].copy_from_slice(&hello.from.node.0.to_le_bytes());
    bytes[40..48].copy_from_slice(&hello.to.0.to_le_bytes());
    bytes[48..56].copy_from_slice(&hello.from.incarnation.to_le_bytes());
    bytes[56..72].copy_from_slice(&hello.nonce);
    let crc = crc(&bytes[..72]);
    bytes[72..76].copy_from_slice(&crc);
    bytes
}

fn decode_hello(bytes: &[u8; HELLO_BYTES]) -> Result<Hello, HandshakeError> {
    if &bytes[..8] != MAGIC {
        return Err(invalid("the client does not use the Quorate peer protocol"));
    }
    if bytes[72..76] != crc(&bytes[..72]) {
        return Err(invalid("the handshake request is corrupt"));
    }
    let from = PeerIdentity {
        cluster: cluster_at(bytes, 16),
        node: NodeId(u64_at(bytes, 32)),
        incarnation: u64_at(bytes, 48),
    };
    Ok(Hello {
        versions: (u16_at(bytes, 8), u16_at(bytes, 10)),
        channel: bytes[12],
        has_secret: bytes[13] != 0,
        mark: [bytes[14], bytes[15]],
        from,
        to: NodeId(u64_at(bytes, 40)),
        nonce: bytes[56..72].try_into().expect("sixteen bytes"),
    })
}

/// Encodes the response to a hello, without the rejection reason that follows it. With a secret it includes the proof.
fn encode_response(
    me: PeerIdentity,
    version: u16,
    refusal: Option<&[u8]>,
    secret: Option<&[u8]>,
    hello: &[u8; HELLO_BYTES],
    nonce: [u8; 16],
) -> [u8; RESPONSE_BYTES] {
    let mut response = [0; RESPONSE_BYTES];
    response[0..8].copy_from_slice(MAGIC);
    response[8] = match (refusal, secret) {
        (Some(_), _) => REFUSED,
        (None, None) => ACCEPTED,
        (None, Some(_)) => PROVE,
    };
    response[10..12].copy_from_slice(&version.to_le_bytes());
    response[12..14].copy_from_slice(&(refusal.map_or(0, <[u8]>::len) as u16).to_le_bytes());
    response[16..32].copy_from_slice(&me.cluster.to_le_bytes());
    response[32..40].copy_from_slice(&me.node.0.to_le_bytes());
    response[40..48].copy_from_slice(&me.incarnation.to_le_bytes());
    response[48..64].copy_from_slice(&nonce);
    if let (None, Some(secret)) = (refusal, secret) {
        let proof = proof(secret, b"server", hello, &response).finalize().into_bytes();
        response[64..96].copy_from_slice(&proof);
    }
    let crc = crc(&response[..96]);
    response[96..100].copy_from_slice(&crc);
    response
}

/// Runs the connecting side. Returns the peer's identity and the negotiated version.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    from: PeerIdentity,
    to: NodeId,
    channel: Channel,
    secrets: &[Bytes],
) -> Result<(PeerIdentity, u16), HandshakeError> {
    let nonce = nonce()?;
    let hello = Hello {
        versions: (VERSION_MIN, VERSION_MAX),
        channel: channel as u8,
        has_secret: !secrets.is_empty(),
        mark: secrets.first().map_or([0; 2], |secret| mark(secret, nonce)),
        from,
        to,
        nonce,
    };
    let hello = encode_hello(&hello);
    stream.write_all(&hello).await?;
    stream.flush().await?;

    let mut response = [0; RESPONSE_BYTES];
    stream.read_exact(&mut response).await?;
    if &response[..8] != MAGIC {
        return Err(invalid(
            "the remote side does not use the Quorate peer protocol; check that this is its peer port",
        ));
    }
    if response[96..100] != crc(&response[..96]) {
        return Err(invalid("the handshake response is corrupt"));
    }
    let reason_bytes = usize::from(u16_at(&response, 12)).min(REASON_BYTES_MAX);
    let mut reason = vec![0; reason_bytes];
    stream.read_exact(&mut reason).await?;
    match (response[8], secrets) {
        (REFUSED, _) => return Err(HandshakeError::Rejected(String::from_utf8_lossy(&reason).into_owned())),
        (ACCEPTED, []) => {}
        (ACCEPTED, _) => {
            return Err(invalid(
                "the peer does not have the cluster's secret; use the same secret-file on all nodes",
            ));
        }
        (PROVE, [_, ..]) => prove(stream, secrets, &hello, &response).await?,
        _ => return Err(invalid("unexpected handshake response from the peer")),
    }
    let version = u16_at(&response, 10);
    if !(VERSION_MIN..=VERSION_MAX).contains(&version) {
        return Err(invalid("the peer chose a protocol version that was not offered"));
    }
    let peer = PeerIdentity {
        cluster: cluster_at(&response, 16),
        node: NodeId(u64_at(&response, 32)),
        incarnation: u64_at(&response, 40),
    };
    Ok((peer, version))
}

async fn prove<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    secrets: &[Bytes],
    hello: &[u8; HELLO_BYTES],
    response: &[u8; RESPONSE_BYTES],
) -> Result<(), HandshakeError> {
    let is_theirs =
        |secret: &&Bytes| proof(secret, b"server", hello, response).verify_slice(&response[64..96]).is_ok();
    let secret = secrets.iter().find(is_theirs);
    let secret = secret.ok_or_else(|| {
        invalid("the peer does not have the cluster's secret; use the same secret-file on all nodes")
    })?;
    stream.write_all(&proof(secret, b"client", hello, response).finalize().into_bytes()).await?;
    stream.flush().await?;
    if stream.read_u8().await? != ACCEPTED {
        return Err(invalid("the peer rejected this node's secret; use the same secret-file on all nodes"));
    }
    Ok(())
}

/// Runs the accepting side. `check` decides whether to accept the hello.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    me: PeerIdentity,
    secrets: &[Bytes],
    check: impl FnOnce(&Hello) -> Result<Channel, HelloError>,
) -> Result<(Hello, Channel, u16), HandshakeError> {
    let mut hello_bytes = [0; HELLO_BYTES];
    stream.read_exact(&mut hello_bytes).await?;
    let hello = decode_hello(&hello_bytes)?;
    let is_wanted = |secret: &&Bytes| mark(secret, hello.nonce) == hello.mark;
    let secret = secrets.iter().find(is_wanted).or(secrets.first()).map(|secret| &secret[..]);
    let version = hello.versions.1.min(VERSION_MAX);
    let verdict = if version < hello.versions.0.max(VERSION_MIN) {
        Err(HelloError::Version(hello.versions.0, hello.versions.1))
    } else if secret.is_some() && !hello.has_secret {
        Err(HelloError::SecretRequired)
    } else {
        check(&hello)
    };
    let verdict = verdict.map_err(|error| error.to_string());

    let reason =
        verdict.as_ref().err().map(|reason| &reason.as_bytes()[..reason.len().min(REASON_BYTES_MAX)]);
    let response = encode_response(me, version, reason, secret, &hello_bytes, nonce()?);
    stream.write_all(&response).await?;
    stream.write_all(reason.unwrap_or_default()).await?;
    stream.flush().await?;
    let channel = verdict.map_err(HandshakeError::Rejected)?;

    if let Some(secret) = secret {
        let mut theirs = [0; PROOF_BYTES];
        stream.read_exact(&mut theirs).await?;
        let good = proof(secret, b"client", &hello_bytes, &response).verify_slice(&theirs).is_ok();
        stream.write_u8(if good { ACCEPTED } else { REFUSED }).await?;
        stream.flush().await?;
        if !good {
            return Err(invalid(
                "the peer does not have the cluster's secret; use the same secret-file on all nodes",
            ));
        }
    }
    Ok((hello, channel, version))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::kept;

    const ME: PeerIdentity = PeerIdentity { cluster: ClusterId(5), node: NodeId(1), incarnation: 3 };
    const YOU: PeerIdentity = PeerIdentity { cluster: ClusterId(5), node: NodeId(2), incarnation: 9 };

    async fn handshake(client: &[&'static str], server: &[&'static str], welcome: bool) -> (bool, String) {
        let secrets =
            |known: &[&'static str]| known.iter().map(|secret| Bytes::from(*secret)).collect::<Vec<_>>();
        let (client, server) = (secrets(client), secrets(server));
        let (mut near, mut far) = tokio::io::duplex(4096);
        let connecting = async {
            let result = connect(&mut near, ME, YOU.node, Channel::Forward, &client).await;
            drop(near);
            result
        };
        let accepting = async {
            let result = accept(&mut far, YOU, &server, |hello| {
                assert_eq!((hello.from, hello.to), (ME, YOU.node));
                if welcome { Ok(Channel::Forward) } else { Err(HelloError::OtherCluster) }
            })
            .await;
            drop(far);
            result
        };
        let (connected, accepted) = tokio::join!(connecting, accepting);
        match connected {
            Ok(peer) => {
                assert_eq!(peer, (YOU, VERSION_MAX));
                (accepted.is_ok(), String::new())
            }
            Err(failure) => (accepted.is_ok(), format!("{failure:?}")),
        }
    }

    #[tokio::test]
    async fn a_handshake_needs_the_secret() {
        let secret = &["secret"][..];
        assert_eq!(handshake(&[], &[], true).await, (true, String::new()));
        assert_eq!(handshake(secret, secret, true).await, (true, String::new()));
        let (accepted, reason) = handshake(&[], secret, true).await;
        assert!(!accepted && reason.contains("requires a shared secret"), "{reason}");
        let (_, reason) = handshake(secret, &[], true).await;
        assert!(reason.contains("does not have the cluster's secret"), "{reason}");
        let (accepted, reason) = handshake(&["other"], secret, true).await;
        assert!(!accepted && reason.contains("does not have the cluster's secret"), "{reason}");
    }

    #[tokio::test]
    async fn nodes_with_a_common_secret_connect_during_a_rotation() {
        // The stages of a rotation in one node's secret file.
        let steps: [&[&str]; 4] = [&["old"], &["old", "new"], &["new", "old"], &["new"]];
        for (client, server) in
            steps.iter().flat_map(|client| steps.iter().map(move |server| (client, server)))
        {
            let shares = client.iter().any(|secret| server.contains(secret));
            assert_eq!(handshake(client, server, true).await.0, shares, "{client:?} {server:?}");
        }
    }

    #[tokio::test]
    async fn handshakes_are_those_of_the_released_version() {
        let secret = &b"secret"[..];
        let hello = Hello {
            versions: (1, 1),
            channel: Channel::Forward as u8,
            has_secret: true,
            mark: [0; 2],
            from: ME,
            to: YOU.node,
            nonce: [0xa5; 16],
        };
        let hello_bytes = encode_hello(&hello);
        let response = |refusal, secret| encode_response(YOU, 1, refusal, secret, &hello_bytes, [0x5a; 16]);
        let prove = response(None, Some(secret));
        let kept = kept::check(
            "fixtures/v1/handshake.txt",
            &[
                ("hello", hello_bytes.to_vec()),
                ("accepted", response(None, None).to_vec()),
                ("refused", response(Some(b"not welcome"), None).to_vec()),
                ("prove", prove.to_vec()),
                ("proof", proof(secret, b"client", &hello_bytes, &prove).finalize().into_bytes().to_vec()),
            ],
        );
        assert_eq!(decode_hello(&kept[0][..].try_into().expect("76 bytes")).expect("a hello"), hello);
        let (mut near, mut far) = tokio::io::duplex(4096);
        far.write_all(&kept[1]).await.expect("it fits");
        let peer = connect(&mut near, ME, YOU.node, Channel::Forward, &[]).await.expect("accepted");
        assert_eq!(peer, (YOU, 1));
        let channels =
            [Channel::Append, Channel::Control, Channel::Snapshot, Channel::Forward, Channel::Admin];
        assert_eq!(channels.map(|channel| channel as u8), [1, 2, 3, 4, 5], "{}", kept::PROMISE);
    }

    #[tokio::test]
    async fn a_rejected_handshake_gives_its_reason() {
        let (accepted, reason) = handshake(&[], &[], false).await;
        assert!(!accepted && reason.contains("another cluster"), "{reason}");
    }

    #[tokio::test]
    async fn foreign_and_corrupt_hellos_are_rejected() {
        for bytes in [
            &b"GET / HTTP/1.1\r\nHost: example.org\r\nAccept: text/html, application/json, */*\r\n\r\n"[..],
            &[0; 76],
        ] {
            let (mut near, mut far) = tokio::io::duplex(4096);
            near.write_all(bytes).await.expect("it fits");
            assert!(accept(&mut far, YOU, &[], |_| Ok(Channel::Admin)).await.is_err());
        }
    }
}
