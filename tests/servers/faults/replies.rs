//! Rows R2 to R6 and R8: malformed, unsolicited and mistyped replies.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use quorlock::{
    AcquireError, Attempt, Builder, ConnectError, ExtendError, LocalLocker, NodeError,
    ProtocolError, Vote,
    testing::{Server, Servers},
};
use test_support::{
    child::{in_namespace, ip},
    eventually,
    fake::{Act, Fake, Speaker},
    first_is_out, labelled, ms, no_quorum, said, secs, unhurried, values,
};

/// A fake node that answers each `SET NX` with fixed bytes and forwards other commands, plus two
/// healthy servers.
struct Pretender {
    server: Server,
    fake: Fake,
    others: Servers,
}

impl Pretender {
    fn answering(reply: Vec<u8>) -> Self {
        let server = Server::start().unwrap();
        let fake = Fake::start(server.tcp_url(), move |command| match &*command[0] {
            b"SET" if command.iter().any(|word| **word == *b"NX") => Act::Reply(reply.clone()),
            _ => Act::Forward,
        });
        Self { server, fake: fake.unwrap(), others: Servers::start(2).unwrap() }
    }

    /// Returns the URLs of the fake node and the two healthy servers.
    fn urls(&self) -> Vec<String> {
        let others = self.others.tcp_urls().into_iter();
        std::iter::once(self.fake.url()).chain(others).collect()
    }
}

/// Connects to a single node and returns the locker and its failed attempt.
fn alone(url: String) -> (LocalLocker, Attempt) {
    let locker = unhurried().node(url).connect_local().unwrap();
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    (locker, attempt)
}

/// Returns the protocol error in the first node's vote.
fn protocol_error(attempt: &Attempt) -> ProtocolError {
    match attempt.votes().next().unwrap().1 {
        Vote::Unknown(NodeError::Protocol(error)) => *error,
        vote => panic!("{vote}"),
    }
}

// R2, R3, R4: malformed replies.

#[test]
fn r2_malformed_reply_is_a_protocol_error_and_costs_one_vote() {
    for (reply, error) in [
        (&b"?\r\n"[..], ProtocolError::BadTypeByte(b'?')),
        (b"\r\n", ProtocolError::BadTypeByte(b'\r')),
        (b"\0", ProtocolError::BadTypeByte(0)),
        (b"+OK\n\r\n", ProtocolError::BadLineEnd),
        (b"+O\rK\r\n", ProtocolError::BadLineEnd),
        (b"$2\r\nOKxx", ProtocolError::BadLineEnd),
        (b"$x\r\n", ProtocolError::BadInteger),
        (b"$-2\r\n", ProtocolError::BadLength),
        (b"$+2\r\nOK\r\n", ProtocolError::BadLength),
        (b":1x\r\n", ProtocolError::BadInteger),
        (b":99999999999999999999\r\n", ProtocolError::BadInteger),
        (b"_1\r\n", ProtocolError::BadNull),
        (b"#x\r\n", ProtocolError::BadBoolean),
        (b"$?\r\n", ProtocolError::Streamed),
    ] {
        let pretender = Pretender::answering(reply.to_vec());
        let (locker, attempt) = alone(pretender.fake.url());
        assert_eq!(protocol_error(&attempt), error, "{}", reply.escape_ascii());
        assert_eq!(locker.reply_counts(), (0, 1), "{}", reply.escape_ascii());
        assert_eq!(pretender.server.get("r").unwrap(), None);

        // With two healthy nodes, the error costs only one vote.
        let locker = unhurried().nodes(pretender.urls()).connect_local().unwrap();
        let guard = locker.lock("r").try_acquire().unwrap();
        guard.release().unwrap();
        assert_eq!(locker.flush(secs(5)), 0);
        assert_eq!(values(&pretender.others, "r"), [None, None]);
    }
}

#[test]
fn r3_oversized_length_is_rejected_from_its_header() {
    for reply in [
        &b"$1073741824\r\n"[..],
        b"$9223372036854775807\r\n",
        b"*2147483647\r\n",
        b"*9223372036854775807\r\n",
        b"%4611686018427387904\r\n",
        b"~1000000\r\n",
        b"=1073741824\r\n",
        b"!1073741824\r\n",
        b">1073741824\r\n",
    ] {
        let pretender = Pretender::answering(reply.to_vec());
        let (locker, attempt) = alone(pretender.fake.url());
        let error = protocol_error(&attempt);
        assert_eq!(error, ProtocolError::ReplyTooLarge, "{}", reply.escape_ascii());
        assert!(attempt.elapsed() < secs(1), "a tenth of what a node is given: {attempt}");
        assert_eq!(locker.reply_counts(), (0, 1));
    }
}

#[test]
fn r3_unterminated_line_is_rejected() {
    let pretender = Pretender::answering([b"+".as_slice(), &[b'x'; 1 << 17]].concat());
    let (_, attempt) = alone(pretender.fake.url());
    assert_eq!(protocol_error(&attempt), ProtocolError::ReplyTooLarge);
}

#[test]
fn r4_deeply_nested_reply_is_rejected() {
    for deep in [100, 100_000] {
        let pretender = Pretender::answering(b"*1\r\n".repeat(deep));
        let (locker, attempt) = alone(pretender.fake.url());
        assert_eq!(protocol_error(&attempt), ProtocolError::DepthExceeded);
        assert_eq!(locker.reply_counts(), (0, 1));
    }
}

// R5: frames that are not replies.

/// RESP3 pushes and attributes answer no command, so the decoder skips them.
#[test]
fn r5_pushes_and_attributes_before_a_reply_are_skipped() {
    for frame in [
        &b">2\r\n+invalidate\r\n*1\r\n$1\r\nr\r\n"[..],
        b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$3\r\n+OK\r\n",
        b">1\r\n_\r\n",
        b"|1\r\n+ttl\r\n:3600\r\n",
        b"|1\r\n+popularity\r\n%1\r\n$1\r\na\r\n,0.5\r\n",
    ] {
        for (reply, granted) in [(&b"+OK\r\n"[..], true), (b"_\r\n", false)] {
            let pretender = Pretender::answering([frame, reply].concat());
            let locker = unhurried().node(pretender.fake.url()).connect_local().unwrap();
            match locker.lock("r").try_acquire() {
                Ok(guard) => {
                    assert!(granted, "{}", frame.escape_ascii());
                    drop(guard);
                }
                Err(error) => assert!(error.is_contended() && !granted, "{error}"),
            }
            assert_eq!(locker.reply_counts(), (0, 0), "{}", frame.escape_ascii());
        }
    }
}

/// In RESP2 the message is an array, which is not a valid reply to `SET`.
#[test]
fn r5_resp2_subscription_message_is_a_protocol_error() {
    let message = b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nOK\r\n";
    let pretender = Pretender::answering([&message[..], b"+OK\r\n"].concat());
    let (locker, attempt) = alone(pretender.fake.url());
    assert_eq!(protocol_error(&attempt), ProtocolError::UnexpectedReply);
    assert_eq!(locker.reply_counts(), (0, 1));
}

// R6: data before the first command.

/// The error quotes the server, and reconnects back off.
#[test]
fn r6_unsolicited_message_on_connect_is_reported() {
    // Only a permanent error ends the connect before its timeout.
    for (words, last_error, time) in [
        ("-ERR max number of clients reached", "ERR max number of clients reached", secs(2)),
        (
            "-DENIED Redis is running in protected mode",
            "the server is in protected mode and rejects remote clients (DENIED); set a password on it",
            secs(60),
        ),
        ("+hello from a proxy", "protocol error: a reply does not match its command", secs(2)),
    ] {
        for hangs_up in [false, true] {
            let speaker = Speaker::start(format!("{words}\r\n").as_bytes(), hangs_up).unwrap();
            let builder = Builder::new().node(speaker.url()).connect_timeout(time);
            let ConnectError::NoQuorum(attempt) = builder.connect_local().unwrap_err() else {
                panic!()
            };
            assert_eq!(said(&attempt), [last_error], "hangs up: {hangs_up}");
            assert!((1..=10).contains(&speaker.connections()), "{}", speaker.connections());
        }
    }
}

#[test]
fn r6_protected_mode_is_reported_at_the_handshake() {
    in_namespace(|| {
        ip("address add 10.9.0.1/32 dev lo");
        let protected = Server::builder().config("bind", "0.0.0.0").config("protected-mode", "yes");
        let server = protected.start().unwrap();
        let mut stream = TcpStream::connect(("10.9.0.1", server.port())).unwrap();
        stream.write_all(b"PING\r\n").unwrap();
        let mut answer = [0];
        stream.read_exact(&mut answer).unwrap();
        if answer == *b"+" {
            return println!("skipped: a server that is told where to listen is not protected");
        }
        let others = Servers::start(2).unwrap();
        let mut urls = vec![format!("redis://10.9.0.1:{}", server.port())];
        urls.extend(others.tcp_urls());
        let locker = unhurried().nodes(urls).connect().unwrap();
        let expected = "the server is in protected mode and rejects remote clients (DENIED); set a password on it";
        let stats = first_is_out(&locker, expected);
        assert_eq!(stats.protocol_errors, 0);
    });
}

#[test]
fn r6_server_at_max_clients_votes_once_it_has_room() {
    let servers = Servers::start_each(3, Server::builder().config("maxclients", "1")).unwrap();
    let first = unhurried().nodes(servers.tcp_urls()).connect_local().unwrap();
    let builder = || unhurried().nodes(servers.tcp_urls()).connect_timeout(secs(1));
    let ConnectError::NoQuorum(attempt) = builder().connect_local().unwrap_err() else { panic!() };
    assert_eq!(said(&attempt), ["ERR max number of clients reached"; 3]);
    let guard = first.lock("r").try_acquire().unwrap();
    guard.release().unwrap();
    drop(first);
    let second = builder().connect_timeout(secs(10)).connect_local().unwrap();
    second.lock("r").timeout(secs(5)).acquire().unwrap().release().unwrap();
}

// R8: a reply of the wrong shape.

#[test]
fn r8_a_reply_of_the_wrong_shape_is_never_a_grant() {
    for shape in [
        &b":1\r\n"[..],
        b":2\r\n",
        b"$2\r\nOK\r\n",
        b"*0\r\n",
        b"#t\r\n",
        b"+Ok\r\n",
        b"+QUEUED\r\n",
    ] {
        let pretender = Pretender::answering(shape.into());
        let (locker, attempt) = alone(pretender.fake.url());
        assert_eq!(protocol_error(&attempt), ProtocolError::UnexpectedReply);
        let unexpected = NodeError::Protocol(ProtocolError::UnexpectedReply).to_string();
        assert_eq!(said(&attempt), [format!("no reply after sending: {unexpected}")], "{shape:?}");
        eventually("it is connected to again", || {
            matches!(locker.lock("r").try_acquire(), Err(AcquireError::NoQuorum(_)))
        });
    }
}

/// Neither operation may treat such a reply as a success.
#[test]
fn r8_extend_and_release_reject_replies_of_the_wrong_shape() {
    for shape in [&b"+OK\r\n"[..], b":3\r\n", b":-9\r\n", b"$1\r\n1\r\n", b"_\r\n", b"*1\r\n:1\r\n"]
    {
        let server = Server::start().unwrap();
        let fake = Fake::with_scripts(server.tcp_url(), move |command| match &*command[0] {
            b"EVALSHA" if command[2] != b"0" => Act::Reply(shape.into()),
            _ => Act::Forward,
        });
        let fake = fake.unwrap();
        let builder = unhurried().node(fake.url());
        let locker = builder.connect_local().unwrap();
        let guard = locker.lock("r").ttl(secs(3600)).try_acquire().unwrap();
        let ExtendError::NoQuorum { attempt, .. } = guard.extend(secs(3600)).unwrap_err() else {
            panic!()
        };
        assert_eq!(protocol_error(&attempt), ProtocolError::UnexpectedReply, "{shape:?}");
        assert_eq!(locker.reply_counts(), (0, 1));
        let token = guard.token().to_string();
        drop(guard);
        eventually("the release is answered as badly", || {
            locker.flush(ms(50));
            locker.reply_counts().1 >= 2
        });
        assert_eq!(locker.flush(ms(1)), 1, "it is owed all the time");
        assert_eq!(
            server.get("r").unwrap(),
            Some(labelled(token)),
            "nobody was asked to delete it"
        );
    }
}
