//! The codec and both connections, against scripted bytes.

use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use quorate_client::{AsyncConnection, Codec, Connection, Error, Handshake, Options};
use quorate_resp::{Value, ValueLimits};

#[test]
fn handshake_sends_only_the_needed_commands() {
    let (user, password) = (Some(&b"u"[..]), Some(&b"p"[..]));
    for (user, password, resp3, db, expected) in [
        (user, None, false, None, ""),
        (None, password, false, Some(3), "AUTH p; SELECT 3; "),
        (user, password, false, None, "AUTH u p; "),
        (None, None, true, None, "HELLO 3; "),
        (None, password, true, Some(0), "HELLO 3 AUTH default p; SELECT 0; "),
    ] {
        let mut codec = Codec::default();
        let count = codec.queue_handshake(&Handshake { user, password, resp3, db });
        let mut sent = String::new();
        while let Some(Value::Array(args)) = Value::decode(codec.output()).expect("a request") {
            sent += &(args.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ") + "; ");
        }
        assert_eq!((sent.as_str(), count), (expected, expected.matches(';').count()));
    }
}

#[test]
fn size_limit_applies_to_each_reply() {
    let mut codec = Codec::with_limits(ValueLimits::default(), 10);
    let mut feed = |bytes: &[u8]| {
        codec.input().extend_from_slice(bytes);
        codec.next_value()
    };
    for _ in 0..3 {
        assert!(matches!(feed(b"*2\r\n:1\r\n"), Ok(None)) && matches!(feed(b":2\r\n"), Ok(Some(_))));
    }
    assert!(matches!(feed(b"*3\r\n:1\r\n"), Ok(None)) && matches!(feed(b":2\r\n"), Err(Error::TooLong(10))));
}

#[test]
fn rejection_timeout_and_eof_are_distinct() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let options = Options::new(Duration::from_secs(30));
    let mut client = Connection::connect(listener.local_addr().expect("bound"), options).expect("connects");
    let (mut server, _) = listener.accept().expect("a client");
    server.write_all(b"-WRONGPASS no\r\n$2\r\na").expect("writes");
    let rejected = client.handshake(&Handshake { password: Some(b"p"), ..Handshake::default() });
    assert_matches!(rejected, Err(Error::Rejected(text)) if text == "WRONGPASS no");
    assert_matches!(client.receive_within(Duration::from_millis(1)), Ok(None));
    server.read_exact(&mut [0; b"*2\r\n$4\r\nAUTH\r\n$1\r\np\r\n".len()]).expect("the request");
    server.write_all(b"b\r\n").expect("writes");
    drop(server);
    assert_eq!(client.receive().expect("the rest of the reply").as_str(), Some("ab"));
    assert_matches!(client.receive(), Err(Error::Io(error)) if error.kind() == ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn pipeline_longer_than_both_buffers_does_not_deadlock() {
    let (near, far) = tokio::io::duplex(64);
    let (mut requests, mut replies) = tokio::io::split(far);
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut replies).await });
    let mut client = AsyncConnection::new(near, Codec::default());
    (0..1000).for_each(|number| client.codec().queue(&[number.to_string()]));
    let bytes = client.codec().output().len() as u64;
    for number in 0..1000 {
        assert_eq!(
            client.receive().await.expect("an echo"),
            Value::Array(vec![Value::Bulk(number.to_string().into())])
        );
    }
    assert_eq!((client.bytes_sent(), client.bytes_received()), (bytes, bytes));
}
