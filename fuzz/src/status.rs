//! Fuzzes `Builder::status` with an arbitrary value under the key of a lock's wait queue. It must
//! not panic, and must list exactly the well-formed entries, once each and by ticket. A label must
//! be safe to print.
//!
//! The input is the value. A model server on a Unix socket returns it.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // the server needs real I/O

use std::{
    collections::BTreeMap,
    env, fs,
    io::{Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    process, thread,
    time::Duration,
};

use quorlock::{Builder, WaitMode, internal::time::Time};

use super::{
    model::{bulk, command::RawCommand, server::Server},
    notices,
};

pub fn check(value: &[u8]) {
    let path = env::temp_dir().join(format!("quorlock-fuzz-{}.sock", process::id()));
    // A crashed process with the same ID may have left the socket behind.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path).expect("the directory should be writable");
    let mut server = Server::new("0123");
    server.hold(Time::default(), b"key:wait-queue", value, 1_000);
    let thread = thread::spawn(move || serve(listener.accept().expect("a client").0, server));
    let builder = Builder::new().node(format!("unix:{}", path.display()));
    let nodes = builder.connect_timeout(TIMEOUT).status("key").expect("a valid configuration");
    fs::remove_file(&path).expect("the socket should exist");
    thread.join().expect("the server should know every command");
    let is_queue = value.is_empty() || value.starts_with(b"queue:1 ");
    assert_eq!(nodes[0].queue().is_ok(), is_queue, "{nodes:?}");
    let found = nodes[0].queue().unwrap_or_default().iter().map(|waiter| {
        let label = waiter.label.as_deref().unwrap_or_default();
        assert!(label.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{label:?}");
        (waiter.ticket.as_bytes(), (waiter.mode, label.to_owned(), waiter.waited))
    });
    let expected = entries(if is_queue { value } else { b"" });
    assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(expected));
}

/// Returns the mode, label and waiting time of the first well-formed entry of each ticket.
fn entries(value: &[u8]) -> BTreeMap<&[u8], (WaitMode, String, Duration)> {
    let mut entries = BTreeMap::new();
    for line in value.split(|byte| *byte == b'\n').skip(1) {
        let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
        let [digits, [mode, ..], _, _, _, _, _, label @ ..] = &fields[..] else {
            continue;
        };
        let mode = match mode {
            b'x' => WaitMode::Exclusive,
            b'r' => WaitMode::Shared,
            b'p' => WaitMode::Permit,
            _ => continue,
        };
        if let Some(ticket) = notices::ticket(digits).filter(|_| !label.is_empty()) {
            let waited = SERVER_TIME.saturating_sub(Duration::from_micros(ticket.micros));
            let shown = |byte: u8| match byte {
                b'"' | b'\'' | b'\\' => char::from(byte).to_string(),
                _ => byte.escape_ascii().to_string(),
            };
            let label = label.join(&b' ').into_iter().map(shown).collect();
            entries.entry(*digits).or_insert((mode, label, waited));
        }
    }
    entries
}

/// Replies to the commands on `stream` until the client closes it.
fn serve(mut stream: UnixStream, mut server: Server) {
    let (mut input, mut chunk) = (Vec::new(), [0; 4096]);
    while let Ok(len @ 1..) = stream.read(&mut chunk) {
        input.extend_from_slice(&chunk[..len]);
        let (mut rest, mut output) = (input.as_slice(), Vec::new());
        while let Some(args) = RawCommand::next(&mut rest) {
            output.extend(match *args {
                [b"TIME"] => {
                    [&b"*2\r\n"[..], &bulk(&SERVER_TIME.as_secs().to_string()), &bulk("0")].concat()
                }
                _ => server.execute(Time::default(), &args),
            });
        }
        input = rest.to_vec();
        stream.write_all(&output).expect("the client should read its replies");
    }
}

/// The server's time since the Unix epoch.
const SERVER_TIME: Duration = Duration::from_secs(1_800_000_000);

/// The time limit for the client, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
