//! Encodes the pieces of request templates.

use bytes::{BufMut, BytesMut};

/// Appends one argument.
pub(crate) fn bulk(out: &mut BytesMut, bytes: &[u8]) {
    header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Appends an array or bulk string header.
pub(crate) fn header(out: &mut BytesMut, kind: u8, count: usize) {
    out.put_u8(kind);
    decimal(out, count as u64, 1);
    out.extend_from_slice(b"\r\n");
}

/// Appends a number in decimal digits, with leading zeros up to a width.
pub(crate) fn decimal(out: &mut BytesMut, mut value: u64, width: usize) {
    let mut digits = [b'0'; 20];
    let mut from = digits.len();
    while value > 0 || digits.len() - from < width.min(digits.len()) {
        from -= 1;
        digits[from] = b'0' + (value % 10) as u8;
        value /= 10;
    }
    out.extend_from_slice(&digits[from..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_look_as_a_server_expects_them() {
        let mut out = BytesMut::new();
        header(&mut out, b'*', 3);
        [&b"SET"[..], b"k", b""].iter().for_each(|arg| bulk(&mut out, arg));
        assert_eq!(&out[..], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n");
        out.clear();
        for (value, width) in [(0, 1), (7, 3), (1234, 2), (u64::MAX, 1)] {
            decimal(&mut out, value, width);
            out.put_u8(b' ');
        }
        assert_eq!(&out[..], b"0 007 1234 18446744073709551615 ");
    }
}
