//! Fuzz targets, for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! invariant fails.

use bytes::BytesMut;

use crate::{
    BorrowedRequests, Decoder, Limits, Protocol, ProtocolError, Reply, Request, Value, ValueDecoder,
    ValueLimits, encode_request, format_double, format_integer, parse_f64, parse_i64, parse_u64,
};

/// Small, so that short inputs reach every limit.
const LIMITS: Limits = Limits {
    inline_bytes_max: 64,
    bulk_bytes_max: 256,
    args_max: 32,
    request_bytes_max: 1024,
    unauthenticated: false,
};

type Args = Vec<Vec<u8>>;

/// Checks that a client's stream decodes alike however it is split, and that its requests survive re-encoding.
pub fn requests(stream: &[u8]) -> bool {
    let step = stream.len() % 16 + 1;
    for limits in [LIMITS, Limits { unauthenticated: true, ..LIMITS }] {
        assert_eq!(decode(limits, stream.chunks(stream.len().max(1))), decode(limits, stream.chunks(step)));
        compare_borrowed(limits, stream);
    }
    let (requests, error) = decode(Limits::default(), std::iter::once(stream));
    let mut sent = BytesMut::new();
    requests.iter().for_each(|args| encode_request(args, &mut sent));
    assert_eq!(decode(Limits::default(), std::iter::once(&sent[..])), (requests, None));
    error.is_none()
}

/// Checks that a decoder finds the same requests as a parse in place, and stops at the same bytes.
fn compare_borrowed(limits: Limits, stream: &[u8]) {
    let (mut decoder, mut buf) = (Decoder::new(limits), BytesMut::from(stream));
    let mut borrowed = BorrowedRequests::new(stream, limits);
    borrowed.advance();
    while let Some(args) = borrowed.current() {
        assert!(
            matches!(decoder.decode(&mut buf), Ok(Some(request)) if request.args().eq(args.iter().copied()))
        );
        borrowed.advance();
        assert_eq!((borrowed.remaining_bytes(), decoder.is_between_requests()), (buf.len(), true));
    }
}

fn decode<'a>(limits: Limits, pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Args>, Option<ProtocolError>) {
    let (mut decoder, mut buf) = (Decoder::new(limits), BytesMut::new());
    let mut all = Vec::new();
    for piece in pieces {
        buf.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut buf) {
                Ok(Some(request)) => {
                    assert!(!Request::is_empty(&request));
                    all.push(request.args().map(<[u8]>::to_vec).collect());
                }
                Ok(None) => break,
                Err(error) => return (all, Some(error)),
            }
        }
        assert!(buf.len() <= limits.request_bytes_max + limits.inline_bytes_max + piece.len());
    }
    (all, None)
}

/// Checks that a server's stream decodes alike however it is split and by both decoders, and survives re-encoding.
pub fn values(stream: &[u8]) -> bool {
    let step = stream.len() % 16 + 1;
    let whole = decode_values(std::iter::once(stream));
    assert_eq!(text(&whole), text(&decode_values(stream.chunks(step))));
    let Some(first) = whole.0.first() else { return whole.1.is_none() };
    let at_once = Value::decode(&mut BytesMut::from(stream));
    assert_eq!(text(&at_once), text(&Ok::<_, ProtocolError>(Some(first))));
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let write = |value: &Value| {
            let mut reply = Reply::new(protocol);
            value.write(&mut reply);
            reply.take()
        };
        let written = write(first);
        let (again, error) = decode_values(std::iter::once(&written[..]));
        assert_eq!((again.len(), error), (1, None));
        assert!(again.iter().all(|again| write(again) == written));
        assert_eq!(text(&crate::decode_copy(&written)), text(&again.first()));
    }
    whole.1.is_none()
}

fn decode_values<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Value>, Option<ProtocolError>) {
    let (mut decoder, mut buf) = (ValueDecoder::new(ValueLimits::default()), BytesMut::new());
    let mut all = Vec::new();
    for piece in pieces {
        buf.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut buf) {
                Ok(Some(value)) => all.push(value),
                Ok(None) => break,
                Err(error) => return (all, Some(error)),
            }
        }
    }
    (all, None)
}

/// As text, since NaN differs from itself.
fn text(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
}

/// Checks that every number that parses survives formatting and parsing again.
pub fn numbers(text: &[u8]) -> bool {
    let integer = parse_i64(text);
    if let Some(number) = integer {
        assert_eq!(&format_integer(number)[..], text, "an integer has one form");
    }
    if let Some(number) = integer.and_then(|number| u64::try_from(number).ok()) {
        assert_eq!(parse_u64(text), Some(number), "both parsers agree on non-negative numbers");
    }
    let double = parse_f64(text);
    if let Some(number) = double.filter(|number| !number.is_nan()) {
        assert_eq!(parse_f64(&format_double(number)).map(f64::to_bits), Some(number.to_bits()));
    }
    integer.is_some() || double.is_some()
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn owned(all: &[&[u8]]) -> Vec<Vec<u8>> {
        all.iter().map(|bytes| bytes.to_vec()).collect()
    }

    #[test]
    fn any_requests() {
        let valid = owned(&[
            b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$12\r\nline\r\nbroken\r\n",
            b"SET a \"x \\x00\\n\\\"y\" 'it\\'s'\r\nPING\n\r\n*0\r\n*-1\r\nGET a\r\n",
        ]);
        // A request may have two bytes, and `requests` keeps six copies of each, in vectors.
        Parser::new("resp-requests", requests, valid)
            .allocates(1 << 20, 500)
            .words(["\r\n", "*", "$", "\"", "'", "\\x", "\0"])
            .fuzz(4000);
    }

    #[test]
    fn any_values() {
        let valid = owned(&[
            b"+OK\r\n-ERR no\r\n:-5\r\n$2\r\nhi\r\n$-1\r\n*2\r\n:1\r\n*-1\r\n",
            b"%1\r\n+a\r\n,1.5\r\n_\r\n#t\r\n(123456789012345678901234567890\r\n=7\r\ntxt:abc\r\n",
            b"|1\r\n+k\r\n+v\r\n~2\r\n:1\r\n,inf\r\n>2\r\n+message\r\n$0\r\n\r\n!5\r\nERR x\r\n",
            b"*2\r\n*1\r\n%1\r\n:1\r\n~1\r\n#f\r\n,-1e-7\r\n",
        ]);
        Parser::new("resp-values", values, valid)
            .words(["\r\n", "*?\r\n", "$?\r\n", ";0\r\n", ".\r\n", "|1\r\n", "*1\r\n"])
            .fuzz(4000);
    }

    #[test]
    fn any_numbers() {
        let valid = owned(&[
            b"0",
            b"-12",
            b"9223372036854775807",
            b"1.5e-7",
            b"0x1.8p3",
            b"-inf",
            b"18446744073709551615",
        ]);
        Parser::new("resp-numbers", numbers, valid)
            .words(["e", "p", "0x", ".", "-", "+", "nan", "infinity", " "])
            .fuzz(6000);
    }
}
