//! Tests against servers that reply, hang, disconnect, or send invalid replies.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

/// Starts a scripted server. Each accepted connection sends the replies of the next script in turn: `None` closes it,
/// and after the last reply it hangs. Returns the port and the received requests.
async fn scripted_server(
    parts: Vec<Vec<Option<&'static str>>>,
) -> (u16, mpsc::UnboundedReceiver<(usize, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        for (number, part) in parts.into_iter().enumerate() {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut buffer = [0; 1024];
                for reply in part {
                    let read = stream.read(&mut buffer).await.expect("it stays");
                    let text = String::from_utf8_lossy(&buffer[..read]).replace("\r\n", "|");
                    // The test may have ended.
                    let _ = sender.send((number, text));
                    let Some(reply) = reply else { return };
                    stream.write_all(reply.as_bytes()).await.expect("it stays");
                }
                while stream.read(&mut buffer).await.is_ok_and(|read| read > 0) {}
            });
        }
    });
    (port, requests)
}

fn target(port: u16, credentials: &[&'static str]) -> Target {
    let credentials = credentials.iter().map(|text| Bytes::from_static(text.as_bytes())).collect();
    Target { host: "127.0.0.1".to_owned(), port, credentials, db: 3, timeout: Duration::from_secs(30) }
}

const PING: &[u8] = b"*1|";

async fn send(connections: &Connections, target: &Target, count: usize) -> Answers {
    connections.send(target, Bytes::from_static(PING), count).await
}

#[tokio::test]
async fn a_connection_is_reused_only_with_the_same_credentials() {
    let (port, mut requests) = scripted_server(vec![
        vec![Some("+OK\r\n+OK\r\n"), Some("+OK\r\n-ERR no\r\n"), Some("-WRONGPASS no\r\n")],
        vec![Some("+OK\r\n"), Some("+OK\r\n")],
    ])
    .await;
    let connections = Connections::default();
    let result = send(&connections, &target(port, &["secret"]), 2).await;
    assert_eq!(result, Answers { replies: vec![Ok(()), Err("ERR no".to_owned())], lost: None });
    assert_eq!(connections.idle(), 1);
    // Different credentials get a different connection.
    assert_eq!(send(&connections, &target(port, &[]), 1).await.replies, [Ok(())]);
    assert_eq!(connections.idle(), 2);
    // The password has been changed there meanwhile.
    let rejected = Err("WRONGPASS no".to_owned());
    let result = send(&connections, &target(port, &["secret"]), 2).await;
    assert_eq!(result, Answers { replies: vec![rejected.clone(), rejected], lost: None });
    assert_eq!(connections.idle(), 1);
    let login = "*2|$4|AUTH|$6|secret|*2|$6|SELECT|$1|3|";
    for expected in [(0, login), (0, "*1|"), (1, "*2|$6|SELECT|$1|3|"), (1, "*1|"), (0, login)] {
        let (number, text) = requests.recv().await.expect("a request");
        assert_eq!((number, text.as_str()), expected);
    }
}

#[tokio::test]
async fn a_connection_that_the_server_has_closed_is_replaced() {
    let (port, _requests) = scripted_server(vec![
        vec![Some("+OK\r\n"), Some("+OK\r\n"), None],
        vec![Some("+OK\r\n"), Some("+OK\r\n")],
    ])
    .await;
    let (connections, target) = (Connections::default(), target(port, &[]));
    for _ in 0..2 {
        assert_eq!(send(&connections, &target, 1).await, Answers { replies: vec![Ok(())], lost: None });
    }
    assert_eq!(connections.idle(), 1);
}

#[tokio::test]
async fn an_unresponsive_server_times_out() {
    let reading = Some(Lost::Reading);
    for (part, replies) in [
        // The target disconnects, sends an invalid reply, or never ends its line.
        (vec![Some("+OK\r\n"), None], vec![]),
        (vec![Some("+OK\r\n"), Some("+OK\r\nHTTP/1.1 400 Bad Request\r\n")], vec![Ok(())]),
        (vec![Some("+OK\r\n"), Some("+OK\r\n:1\r\n")], vec![Ok(())]),
        (vec![None], vec![]),
    ] {
        let (port, _requests) = scripted_server(vec![part]).await;
        let connections = Connections::default();
        let result = send(&connections, &target(port, &[]), 2).await;
        assert_eq!((result, connections.idle()), (Answers { replies, lost: reading }, 0));
    }
    // It hangs.
    let (port, _requests) = scripted_server(vec![vec![Some("+OK\r\n"), Some("+OK\r\n")]]).await;
    let hanging = Target { timeout: Duration::from_millis(50), ..target(port, &[]) };
    let connections = Connections::default();
    let result = send(&connections, &hanging, 2).await;
    assert!(result.lost.is_some() && connections.idle() == 0, "{result:?}");
    // Nobody is there.
    assert_eq!(send(&connections, &target(0, &[]), 1).await.lost, Some(Lost::Writing));
    let unknown = Target { host: "nowhere.invalid".to_owned(), ..target(0, &[]) };
    assert_eq!(send(&connections, &unknown, 1).await.lost, Some(Lost::Connecting));
}
