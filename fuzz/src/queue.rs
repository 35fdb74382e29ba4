//! Fuzzes the parsers of the wait queue's replies, pushes and tickets. They must not panic, and
//! must agree with the oracle in `notices.rs`.
//!
//! The first byte selects the meaning of the rest: a RESP stream, the text of a notice, or the
//! choices from which a notice is generated.

use quorlock::{
    ProtocolError,
    internal::{
        queue::{Answer, Ticket, is_creation_reply, is_subscribed, parse_answer, parse_message},
        resp::decode::{Decoder, Limits, Reply, ReplyKind},
    },
};

use super::{
    bytes::Bytes,
    model::{bulk, pubsub},
    notices,
};

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    match bytes.below(3) {
        0 => check_stream(bytes.0),
        1 => check_text(bytes.0),
        _ => {
            let (micros, round) =
                (notices::draw_number(&mut bytes), notices::draw_number(&mut bytes));
            let notice = notices::draw(&mut bytes, &"0a".repeat(20), &round);
            check_stream(&bulk(&format!("{micros} {notice}")));
            let start = format!("{micros:0>40} {notice}\n");
            check_text(&[start.as_bytes(), bytes.0].concat());
        }
    }
}

/// Checks `text` as a ticket, as the text of a reply and as the payload of a message.
fn check_text(text: &[u8]) {
    if let Ok(digits) = std::str::from_utf8(text) {
        let ticket = Ticket::parse(digits);
        assert_eq!(ticket, notices::ticket(text));
        if let Some(ticket @ Ticket { micros, locker, serial }) = ticket {
            assert_eq!(ticket.to_string(), digits);
            assert_eq!(Ticket::new(micros, locker, serial), ticket);
        }
    }
    check_stream(&[format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat());
    check_stream(&pubsub::message("channel", text));
    check_stream(&pubsub::message("shard{1}", text));
}

fn check_stream(stream: &[u8]) {
    let mut decoder = Decoder::new(Limits::default());
    if decoder.feed(stream).is_ok() {
        while let Ok(Some(reply)) = decoder.decode() {
            check_reply(reply);
        }
    }
}

fn check_reply(reply: Reply<'_>) {
    assert_eq!(parse_message(reply), notices::message(reply));
    assert_eq!(is_subscribed(reply), notices::confirms_subscription(reply));
    let answer = parse_answer(reply);
    assert!(!is_creation_reply(reply) || !matches!(answer, Ok(Answer::Notice { .. })));
    match reply.kind() {
        ReplyKind::Bulk(text) => {
            assert_eq!(answer, notices::answer(text).ok_or(ProtocolError::UnexpectedReply));
        }
        ReplyKind::Error(text) | ReplyKind::BulkError(text) if text.starts_with(b"NOSCRIPT ") => {
            assert_eq!(answer, Ok(Answer::NoScript));
        }
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => {
            assert!(matches!(answer, Ok(Answer::NoScript | Answer::Failed)), "{answer:?}");
        }
        _ => assert_eq!(answer, Err(ProtocolError::UnexpectedReply)),
    }
}
