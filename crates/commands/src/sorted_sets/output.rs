//! Reply encoding of members, with or without scores.

use quorate_resp::Reply;

use crate::items::{write_header, write_name};

/// Writes an array of members. With scores it has a pair for each in RESP3, and is flat in RESP2.
pub(super) fn members<M: AsRef<[u8]>>(
    members: impl ExactSizeIterator<Item = (M, f64)>,
    with_scores: bool,
    reply: &mut Reply,
) {
    write_header(members.len(), with_scores, reply);
    members.for_each(|(member, score)| one(member.as_ref(), score, with_scores, reply));
}

/// Writes one member after [`write_header`].
pub(super) fn one(member: &[u8], score: f64, with_scores: bool, reply: &mut Reply) {
    write_name(member, with_scores, reply);
    if with_scores {
        reply.double(score);
    }
}
