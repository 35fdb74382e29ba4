//! Tests of the error messages and of properties that all error types share.

use std::{io, sync::Arc, time::Duration};

use super::*;

fn attempt(votes: Vec<Vote>) -> Box<Attempt> {
    let names = (0..votes.len()).map(|i| format!("10.0.0.{i}:6379").into()).collect();
    let elapsed = Duration::from_micros(4_120);
    Box::new(Attempt {
        elapsed,
        ending: Ending::Voted,
        permit_mismatch: None,
        taken: None,
        names,
        number: 2,
        votes: votes.into_iter().collect(),
    })
}

fn io() -> NodeError {
    io::Error::new(io::ErrorKind::ConnectionRefused, "Connection refused").into()
}

#[test]
fn display_is_one_line_with_vote_counts() {
    use Vote::*;
    let contended = || attempt(vec![Granted, Granted, Refused, Refused, Refused]);
    let failed = || {
        let server = NodeError::Server("LOADING Redis is loading".into());
        attempt(vec![Granted, Unknown(NodeError::Timeout), NotSent(io()), Failed(server), Pending])
    };
    let failures = "1 of 5 nodes granted, 3 failed (need 3) in 4.1ms; \
                    10.0.0.1:6379: timed out after sending; \
                    10.0.0.2:6379: not sent: Connection refused; \
                    10.0.0.3:6379: LOADING Redis is loading; \
                    for slow or distant nodes, raise node_timeout";
    let refusals = "2 of 5 nodes granted, 3 refused (need 3) in 4.1ms";
    let untimed = |votes: &str| votes.replace(" in 4.1ms", "");
    let second = Duration::from_secs(1);
    let locked = "the resource is already locked";
    let no_quorum = ExtendError::NoQuorum { attempt: failed(), validity: second };
    let cases: [(Box<dyn std::error::Error>, String); 16] = [
        (AcquireError::Closed.into(), "the locker is closed".into()),
        (AcquireError::Contended(contended()).into(), format!("contended: {locked}: {refusals}")),
        (AcquireError::DeadlineExceeded(None).into(), format!("timed out: {locked}")),
        (
            AcquireError::DeadlineExceeded(Some(contended())).into(),
            format!("timed out: {locked}: {}", untimed(refusals)),
        ),
        (
            AcquireError::DeadlineExceeded(Some(failed())).into(),
            format!("timed out: no quorum: {}", untimed(failures)),
        ),
        (
            CloseError::Unconfirmed { releases: 1 }.into(),
            "no quorum confirmed 1 release; the keys expire with their TTL".into(),
        ),
        (
            LostReason::Expired.into(),
            "the TTL ran out before the lock was extended or released".into(),
        ),
        (
            LostReason::Refused.into(),
            "the lock's key is gone or was replaced on a quorum of nodes".into(),
        ),
        (
            AcquireError::Expired(attempt(vec![Granted])).into(),
            "expired: the lock reached its caller too late to leave enough validity; raise the ttl: \
             1 of 1 nodes granted (need 1) in 4.1ms"
                .into(),
        ),
        (AcquireError::NoQuorum(failed()).into(), format!("no quorum: {failures}")),
        (
            AcquireError::InvalidRequest(InvalidRequest::Ttl(Duration::ZERO)).into(),
            "ttl 0ns is out of range (10 ms to 24 h, and more than the drift allowance)".into(),
        ),
        (
            ExtendError::Expired.into(),
            "too late to extend: the lock has expired or was lost".into(),
        ),
        (
            ExtendError::Lost(contended()).into(),
            format!("lost: a quorum of nodes no longer holds the lock: {refusals}"),
        ),
        (no_quorum.into(), format!("no quorum, still valid for 1.0s: {failures}")),
        (
            ReleaseError::NotHeld(contended()).into(),
            format!("the lock had expired or been deleted before its release: {refusals}"),
        ),
        (ReleaseError::NoQuorum(failed()).into(), format!("release not confirmed: {failures}")),
    ];
    for (error, expected) in cases {
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn multi_resource_refusal_names_the_locked_resources() {
    use Vote::*;
    let taken = [(0, "b"), (1, "a\n"), (2, "b")].map(|(node, name)| (node, name.as_bytes().into()));
    let taken = Some(Vec::from(taken).into());
    let attempt = Attempt { taken, ..*attempt(vec![Refused, Refused, Refused]) };
    let expected = r#"0 of 3 nodes granted, 3 refused for "a\n", "b" (need 2) in 4.1ms"#;
    assert_eq!(attempt.to_string(), expected);
}

#[test]
fn votes_and_conflicts_name_a_node_without_its_master() {
    let names = ["cluster a:1", "m (master b:2)", "/run/my redis.sock"].map(Into::into).into();
    let taken = Some([0, 1, 2].map(|node| (node, b"r"[..].into())).to_vec().into());
    let attempt = Attempt { names, taken, ..*attempt(vec![Vote::Refused; 3]) };
    let expected = ["cluster a:1", "m", "/run/my redis.sock"];
    assert_eq!(attempt.votes().map(|(name, _)| name).collect::<Vec<_>>(), expected);
    assert_eq!(attempt.taken().map(|(name, _)| name).collect::<Vec<_>>(), expected);
}

#[test]
fn group_error_names_the_group() {
    let down = ConnectError::NoQuorum(attempt(vec![Vote::Granted, Vote::Failed(io())]));
    let down = ConnectError::Group { group: "b".into(), error: down.into() };
    assert_eq!(
        down.to_string(),
        "group \"b\": connected to 1 of 2 nodes (need 2) in 4.1ms; \
         10.0.0.1:6379: Connection refused"
    );
}

#[test]
fn contention_is_distinguished_from_node_failures() {
    use Vote::*;
    let refused = || attempt(vec![Refused, Refused, Granted]);
    let failed = || attempt(vec![Refused, Failed(io()), Failed(io())]);
    let late = attempt(vec![Granted, Granted, Refused]);
    for (error, is_contended) in [
        (AcquireError::Contended(refused()), true),
        (AcquireError::DeadlineExceeded(Some(refused())), true),
        (AcquireError::DeadlineExceeded(None), true),
        (AcquireError::DeadlineExceeded(Some(failed())), false),
        (AcquireError::DeadlineExceeded(Some(late)), false),
        (AcquireError::NoQuorum(failed()), false),
    ] {
        let both = (error.is_contended(), error.is_unavailable());
        assert_eq!(both, (is_contended, !is_contended), "{error}");
    }
    assert!(!AcquireError::Closed.is_contended() && !AcquireError::Closed.is_unavailable());
}

#[test]
fn acquire_errors_map_to_io_error_kinds() {
    use Vote::*;
    let attempt = || attempt(vec![Refused]);
    for (error, kind) in [
        (AcquireError::Closed, io::ErrorKind::BrokenPipe),
        (AcquireError::Contended(attempt()), io::ErrorKind::WouldBlock),
        (AcquireError::DeadlineExceeded(None), io::ErrorKind::TimedOut),
        (AcquireError::Expired(attempt()), io::ErrorKind::TimedOut),
        (AcquireError::NoQuorum(attempt()), io::ErrorKind::NotConnected),
        (AcquireError::InvalidRequest(InvalidRequest::EmptyResource), io::ErrorKind::InvalidInput),
    ] {
        assert_eq!(io::Error::from(error).kind(), kind);
    }
}

fn io_error() -> Arc<io::Error> {
    Arc::new(io::Error::other(ProtocolError::Unasked))
}

fn node_errors() -> Vec<NodeError> {
    let text = || Arc::from("ERR no");
    vec![
        NodeError::Auth(text()),
        NodeError::Backlog,
        NodeError::Closed,
        NodeError::Connecting,
        NodeError::Config(text()),
        NodeError::Flushed,
        NodeError::Io(io_error()),
        NodeError::Joining,
        NodeError::LeftOut,
        NodeError::Protocol(ProtocolError::Unasked),
        NodeError::Restarted { stays_away: Duration::ZERO },
        NodeError::Server(text()),
        NodeError::Timeout,
    ]
}

fn all_errors() -> Vec<Box<dyn std::error::Error>> {
    let failed = || attempt(node_errors().into_iter().map(Vote::Failed).collect());
    let config = || ConfigError::Setting { name: "ttl", reason: "too short".into() };
    let invalid = || InvalidRequest::EmptyResource;
    let group = Box::<str>::from("a");
    let mut errors: Vec<Box<dyn std::error::Error>> = vec![
        AcquireError::Closed.into(),
        AcquireError::Contended(failed()).into(),
        AcquireError::DeadlineExceeded(None).into(),
        AcquireError::DeadlineExceeded(Some(failed())).into(),
        AcquireError::Expired(failed()).into(),
        AcquireError::InvalidRequest(invalid()).into(),
        AcquireError::NoQuorum(failed()).into(),
        ExtendError::Closed.into(),
        ExtendError::Expired.into(),
        ExtendError::InvalidRequest(invalid()).into(),
        ExtendError::Lost(failed()).into(),
        ExtendError::NoQuorum { attempt: failed(), validity: Duration::ZERO }.into(),
        ReleaseError::Closed.into(),
        ReleaseError::NoQuorum(failed()).into(),
        ReleaseError::NotHeld(failed()).into(),
        CloseError::Closed.into(),
        CloseError::Unconfirmed { releases: 1 }.into(),
        ConnectError::Config(config()).into(),
        ConnectError::Group { group: group.clone(), error: ConnectError::Io(io_error()).into() }
            .into(),
        ConnectError::Io(io_error()).into(),
        ConnectError::NoQuorum(failed()).into(),
        ConfigError::Group { group, error: config().into() }.into(),
        config().into(),
        invalid().into(),
        ProtocolError::Unasked.into(),
        io::Error::from(AcquireError::NoQuorum(failed())).into(),
    ];
    errors.extend(node_errors().into_iter().map(Into::into));
    errors
}

/// Printing an error followed by its source chain, as many reporters do, must not repeat any text.
#[test]
fn no_error_repeats_its_source() {
    for error in all_errors() {
        let mut message = error.to_string();
        let mut next = error.source();
        while let Some(source) = next {
            let text = source.to_string();
            assert!(!message.contains(&text), "{message:?} repeats {text:?}");
            message = text;
            next = source.source();
        }
    }
}

#[test]
fn errors_are_small_send_sync_and_clone() {
    fn assert_send_sync_clone<T: Send + Sync + Clone + 'static>() {}
    assert_send_sync_clone::<AcquireError>();
    assert_send_sync_clone::<ExtendError>();
    assert_send_sync_clone::<ReleaseError>();
    assert_send_sync_clone::<ConnectError>();
    assert!(size_of::<AcquireError>() <= 32, "{}", size_of::<AcquireError>());
    assert!(size_of::<ReleaseError>() <= 16, "{}", size_of::<ReleaseError>());
}
