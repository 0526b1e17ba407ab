//! Round trips of the messages, and their bytes in released versions.

use super::*;
use crate::{types::Data, wire::kept};

fn id(index: u64) -> OLogId {
    types::o_log_id(LogId::new(3, 2, index))
}

fn vote() -> OVote {
    types::o_vote(Vote { leader: LeaderId { term: 3, node: 2 }, committed: true })
}

fn request() -> AppendEntriesRequest<TypeConfig> {
    let payload = |bytes: usize| EntryPayload::Normal(Data(vec![7; bytes].into()));
    AppendEntriesRequest {
        vote: vote(),
        prev_log_id: Some(id(4)),
        leader_commit: Some(id(2)),
        entries: vec![
            OEntry { log_id: id(5), payload: EntryPayload::Blank },
            OEntry { log_id: id(6), payload: payload(10) },
            OEntry { log_id: id(7), payload: payload(100_000) },
            OEntry { log_id: id(8), payload: payload(0) },
        ],
    }
}

#[test]
fn an_append_message_survives_and_shares_its_payloads() {
    let parts = encode_append(request(), AppendOptions::default());
    assert_eq!(parts.len(), 3, "the large payload is a piece of its own");
    let body = Bytes::from(parts.concat());
    let (decoded, _) = decode_append(body.clone()).expect("just encoded");
    assert_eq!(format!("{decoded:?}"), format!("{:?}", request()));
    let EntryPayload::Normal(Data(large)) = &decoded.entries[2].payload else { panic!("a batch") };
    assert!(body.as_ptr_range().contains(&large.as_ptr()), "the payload is a slice of what was received");
}

#[test]
fn messages_are_those_of_the_released_version() {
    let vote_request =
        VoteRequest { vote: vote(), last_log_id: Some(id(3)), leadership_transfer_from: Some(vote()) };
    let granted = VoteResponse { vote: vote(), vote_granted: true, last_log_id: None };
    let begin = SnapshotBegin { vote: vote(), last: Some(id(8)), total_bytes: 77, name: "s-1".into() };
    let answer = |result| encode_append_response(&result, true);
    let go_on = |offset| encode_begin_response(&BeginResponse { vote: vote(), offset });
    let messages = [
        ("append", encode_append(request(), AppendOptions::default()).concat().into()),
        ("append-matching", answer(Ok(Some(id(9))))),
        ("append-nothing", encode_append_response(&Ok(None), false)),
        ("append-conflict", answer(Err(AppendError::Conflict { log_id: id(1), hint: None }))),
        ("append-higher-vote", answer(Err(AppendError::HigherVote(vote())))),
        ("vote", encode_vote(&vote_request, false)),
        ("vote-answer", encode_vote_response(&granted, VoterState::default())),
        ("transfer", encode_transfer(&TransferLeaderRequest::new(vote(), 3, Some(id(8))))),
        ("begin", encode_begin(&begin)),
        ("begin-answer", go_on(Some(12))),
        ("begin-not-needed", go_on(None)),
        ("offset", encode_offset(12)),
        ("plain-vote", encode_plain_vote(&vote())),
    ];
    // The other tests cover decoding.
    kept::check("fixtures/v1/messages.txt", &messages.map(|(name, bytes)| (name, bytes.to_vec())));
    let kinds = [
        APPEND,
        VOTE,
        PRE_VOTE,
        TRANSFER,
        SNAPSHOT_BEGIN,
        SNAPSHOT_CHUNK,
        SNAPSHOT_END,
        CONFIRM_LEADER,
        LEADER_DOWN,
        PROMISE,
        ECHO,
        RECEIPT,
    ];
    assert_eq!(kinds, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12], "{}", kept::PROMISE);
}

#[test]
fn the_additions_for_receipts_leave_the_released_fields_in_place() {
    let options =
        AppendOptions { wants_receipt: true, wants_memory: true, durable_commit: Some(1), is_lazy: true };
    let mut expected = encode_append(request(), AppendOptions::default()).concat();
    expected[67] = 15;
    expected.extend(1_u64.to_le_bytes());
    assert_eq!(encode_append(request(), options).concat(), expected);
    assert_eq!(decode_append(expected.into()).expect("just encoded").1, options);

    let (response, durable) = (encode_append_response(&Ok(Some(id(9))), false), LogId::new(3, 2, 8));
    assert_eq!(durable_entry(&response), None);
    for (durable, waits) in [(None, false), (None, true), (Some(durable), false), (Some(durable), true)] {
        let response = with_heartbeat_extras(response.clone(), durable, waits);
        assert_eq!((durable_entry(&response), has_waiting_clients(&response)), (durable, waits));
        assert_eq!(decode_append_response(response).expect("just encoded"), (Ok(Some(id(9))), false));
    }
    for what in [Confirmation::Received, Confirmation::Held] {
        assert_eq!(decode_receipt(encode_receipt(durable, what)).expect("just encoded"), (durable, what));
    }
}

#[test]
fn an_append_needs_an_index_after_its_last_entry() {
    for (previous, count, is_valid) in
        [(u64::MAX, 0, false), (u64::MAX, 1, false), (u64::MAX - 1, 1, false), (u64::MAX - 2, 1, true)]
    {
        let entry = || OEntry { log_id: id(previous.saturating_add(1)), payload: EntryPayload::Blank };
        let entries = std::iter::repeat_with(entry).take(count).collect();
        let append = AppendEntriesRequest { prev_log_id: Some(id(previous)), entries, ..request() };
        let decoded = decode_append(encode_append(append, AppendOptions::default()).concat().into());
        assert_eq!(decoded.is_ok(), is_valid, "{count} entries after {previous}");
    }
}

#[test]
fn corrupt_messages_are_errors() {
    let body = Bytes::from(encode_append(request(), AppendOptions::default()).concat());
    for cut in (0..body.len()).step_by(7) {
        assert!(decode_append(body.slice(..cut)).is_err(), "cut at {cut}");
    }
    let mut gap = request();
    gap.entries.remove(1);
    assert!(decode_append(encode_append(gap, AppendOptions::default()).concat().into()).is_err());
    let mut many = body.to_vec();
    many[68..72].copy_from_slice(&u32::MAX.to_le_bytes());
    assert!(decode_append(many.into()).is_err());
    let mut unknown = body.to_vec();
    unknown[72 + 24] = 200;
    assert!(decode_append(unknown.into()).unwrap_err().to_string().contains("kind 200"));
}

#[test]
fn messages_survive_the_round_trip() {
    for result in [Ok(None), Ok(Some(id(9))), Err(AppendError::Conflict { log_id: id(1), hint: None })] {
        let (decoded, full) =
            decode_append_response(encode_append_response(&result, true)).expect("just encoded");
        assert_eq!((decoded, full), (result, true));
    }
    let higher = Err(AppendError::HigherVote(vote()));
    assert_eq!(
        decode_append_response(encode_append_response(&higher, false)).expect("just encoded").0,
        higher
    );
    let vote_request =
        VoteRequest { vote: vote(), last_log_id: Some(id(3)), leadership_transfer_from: Some(vote()) };
    for is_forced in [false, true] {
        assert_eq!(
            decode_vote(encode_vote(&vote_request, is_forced), types::vote(&vote())).expect("just encoded"),
            (vote_request.clone(), is_forced)
        );
    }
    let answer = VoteResponse { vote: vote(), vote_granted: true, last_log_id: None };
    let forced = Some(LeaderId { term: 7, node: 2 });
    for (doubt, forced) in [(Doubt::Sure, None), (Doubt::Unresolved, forced), (Doubt::LossAccepted, None)] {
        let state = VoterState { doubt, forced };
        let decoded = decode_vote_response(encode_vote_response(&answer, state)).expect("just encoded");
        assert_eq!(decoded, (answer.clone(), state));
    }
    let transfer = TransferLeaderRequest::new(vote(), 3, Some(id(8)));
    assert_eq!(decode_transfer(encode_transfer(&transfer)).expect("just encoded"), transfer);
    let begin = SnapshotBegin { vote: vote(), last: Some(id(8)), total_bytes: 77, name: "s-1".into() };
    assert_eq!(decode_begin(encode_begin(&begin)).expect("just encoded"), begin);
    for answer in [(true, Some(LogId::new(3, 2, 8))), (false, None)] {
        let decoded = decode_leader_down_response(encode_leader_down_response(answer.0, answer.1))
            .expect("just encoded");
        assert_eq!(decoded, answer);
    }
    for offset in [None, Some(12)] {
        let answer = BeginResponse { vote: vote(), offset };
        assert_eq!(decode_begin_response(encode_begin_response(&answer)).expect("just encoded"), answer);
    }
}
