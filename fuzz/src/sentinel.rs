//! Fuzzes the sentinel connection with arbitrary bytes. It must not panic, must produce the same
//! messages however the input is chunked, and must match each reply to a query that was sent.

use quorlock::internal::{
    Credentials, Secret,
    failover::sentinel::{Sentinel, SentinelMessage},
    time::Time,
};

use super::bytes::pieces;

pub fn check(data: &[u8]) {
    let Some((&choice, bytes)) = data.split_first() else {
        return;
    };
    let whole = messages(choice, [bytes]);
    assert_eq!(messages(choice, bytes.chunks(1)), whole, "byte by byte");
    let longest = 2 + usize::from(choice >> 4);
    assert_eq!(messages(choice, pieces(bytes, longest, choice.into())), whole, "in pieces");
}

/// Returns the messages parsed from `pieces`, and the error that ended parsing, if any.
fn messages<'a>(
    choice: u8,
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<SentinelMessage>, Option<String>) {
    let password = (choice & 1 == 1).then(|| Secret::new(b"pw".to_vec()));
    let mut sentinel = Sentinel::new("svc", Credentials { user: None, password });
    sentinel.start_handshake();
    if choice & 8 != 0 {
        sentinel.request_details();
    }
    let queries = u64::from(choice >> 1 & 3);
    (0..queries).for_each(|asked_at| sentinel.request_master(Time::from_nanos(asked_at)));
    let mut messages = Vec::new();
    for piece in pieces {
        let fed = sentinel.feed(piece);
        loop {
            match fed.clone().and_then(|()| sentinel.next_message()) {
                Ok(None) => break,
                Ok(Some(message)) => messages.push(message),
                Err(error) => return (checked(messages, queries), Some(error.to_string())),
            }
        }
        sentinel.wrote(sentinel.outgoing().len());
    }
    (checked(messages, queries), None)
}

/// Asserts that replies match the queries in order and do not outnumber them.
fn checked(messages: Vec<SentinelMessage>, queries: u64) -> Vec<SentinelMessage> {
    let answered = messages.iter().filter_map(|message| match message {
        SentinelMessage::Master { requested_at, .. } => Some(requested_at.as_nanos()),
        SentinelMessage::Switched => None,
    });
    assert!(answered.zip(0..queries + 1).all(|(asked, index)| asked == index && index < queries));
    messages
}
