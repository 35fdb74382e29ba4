//! A loopback TCP relay that can fall silent.
//!
//! The threads of `testing::Proxy` poll, which overloads the machine with the hundreds of
//! connections that cut-off holders open. These threads block, and a silent connection has none.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpStream},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};

use crate::acceptor::Acceptor;

/// What the relays of one route share.
#[derive(Default)]
pub(super) struct Rules {
    /// Once this is set, nothing is forwarded, not even the end of a connection.
    pub(super) is_silent: AtomicBool,
    /// Each text to replace in the replies, with its replacement. A text that is split between two
    /// reads is missed, but the replies that name a server are short.
    pub(super) rewrites: OnceLock<Vec<(String, String)>>,
}

/// Relays connections to the loopback `port` until the result is dropped.
pub(super) fn start(port: u16, rules: Arc<Rules>) -> Acceptor {
    let take = move |client: TcpStream, _| {
        if !rules.is_silent.load(SeqCst) {
            // Like a real proxy, the relay closes the connection while its server is down.
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { return Vec::new() };
            spawn_forward(&client, &server, rules.clone(), false);
            spawn_forward(&server, &client, rules.clone(), true);
            return vec![client, server];
        }
        vec![client]
    };
    let end = |streams: Vec<TcpStream>| streams.iter().for_each(close);
    Acceptor::start(take, end).expect("the relay starts")
}

fn spawn_forward(from: &TcpStream, to: &TcpStream, rules: Arc<Rules>, is_reply: bool) {
    let mut from = from.try_clone().expect("a file descriptor is free");
    let mut to = to.try_clone().expect("a file descriptor is free");
    // On some systems, an accepted socket inherits the listener's mode.
    from.set_nonblocking(false).expect("the socket is open");
    let _ = to.set_nodelay(true);
    thread::spawn(move || {
        let rewrites = if is_reply { &rules.rewrites.wait()[..] } else { &[] };
        let mut buffer = [0; 16 * 1024];
        loop {
            let length = from.read(&mut buffer).unwrap_or(0);
            if rules.is_silent.load(SeqCst) {
                return;
            }
            if length == 0 || to.write_all(&rewrite(&buffer[..length], rewrites)).is_err() {
                return close(&to);
            }
        }
    });
}

fn rewrite(bytes: &[u8], rewrites: &[(String, String)]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (text, replacement) in rewrites {
        while let Some(at) = bytes.windows(text.len()).position(|it| it == text.as_bytes()) {
            bytes.splice(at..at + text.len(), replacement.bytes());
        }
    }
    bytes
}

fn close(stream: &TcpStream) {
    let _ = stream.shutdown(Shutdown::Both);
}
