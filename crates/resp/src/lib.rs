//! RESP2 and RESP3, the protocol that Redis clients speak.
//!
//! ```text
//!  client bytes ──► Decoder ──► Request ──► (a command) ──► Reply ──► client bytes      server side
//!  reply bytes ──► ValueDecoder ──► Value          arguments ──► encode_request ──►     client side
//! ```
//!
//! Sockets and timeouts are in `server`, the meaning of requests in `commands`, and typed clients in `node`.
//!
//! Invariants:
//! - There is no I/O, clock or randomness: the same bytes give the same requests, however the stream is split.
//! - No input causes a panic. Memory use is a small multiple of the bytes received, bounded by [`Limits`] or
//!   [`ValueLimits`].
//! - Each byte is parsed once: a decoder resumes where it stopped.
//! - Arguments are slices of the receive buffer, not copies.
//!
//! Connection tasks call the decoder. Both they and the apply task write a [`Reply`].
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::as_conversions)]

mod borrowed;
mod decoder;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod inline;
mod number;
mod reply;
mod request;
mod value;
mod value_decoder;

pub use borrowed::BorrowedRequests;
pub use decoder::{Decoder, Limits, UNAUTHENTICATED_ARGS_MAX, UNAUTHENTICATED_BULK_BYTES_MAX};
pub use error::ProtocolError;
pub use number::{NumberText, format_double, format_integer, parse_f64, parse_i64, parse_u64};
pub use reply::{Deferred, Protocol, Reply};
pub use request::{Request, encode_request};
pub use value::{Value, decode_copy};
pub use value_decoder::{ValueDecoder, ValueLimits};
