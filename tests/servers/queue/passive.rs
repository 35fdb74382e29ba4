//! A queue entry without a client. It never runs a script, so only another client can serve it.

use std::{
    io::{BufRead, BufReader, Lines},
    os::unix::net::UnixStream,
    slice::from_ref,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::SystemTime,
};

use quorlock::{
    internal::queue::{CHANNEL_PREFIX, Ticket},
    testing::Server,
};
use test_support::{on_all, send};

use crate::queue::nodes::LIMIT;

/// The token that a passive waiter offers.
pub(crate) const TOKEN: &str = "a000000000000000000000000000000000000000";

/// The way in which a passive waiter wants the lock.
#[derive(Clone, Copy)]
pub(crate) enum Wish {
    Exclusive,
    Fenced,
    Shared,
}

pub(crate) struct Passive {
    ticket: Ticket,
    messages: Lines<BufReader<UnixStream>>,
}

impl Passive {
    /// Subscribes to a new channel, and appends an entry to the queue of the lock `key`.
    pub(crate) fn join(server: &Server, key: &str, wish: Wish) -> Self {
        let ticket = append_entry(server, key, wish);
        let stream =
            send(server, &["SUBSCRIBE", &format!("{CHANNEL_PREFIX}{:018}", ticket.locker)]);
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let mut messages = BufReader::new(stream).lines();
        assert!(messages.any(|line| line.unwrap() == ":1"));
        Self { ticket, messages }
    }

    /// Waits for the next notice, and returns it.
    #[track_caller]
    pub(crate) fn notice(&mut self) -> String {
        let ticket = format!("{} ", self.ticket);
        let mut lines = self.messages.by_ref().map_while(Result::ok);
        let notice = lines.find_map(|line| Some(line.strip_prefix(&ticket)?.to_owned()));
        notice.expect("the waiter gets a notice")
    }

    /// Asserts that the next notice grants the lock, and returns the value of the fencing counter.
    #[track_caller]
    pub(crate) fn expect_grant(&mut self) -> u64 {
        let notice = self.notice();
        let count = notice.strip_prefix(&format!("grant {TOKEN} 0 "));
        count.unwrap_or_else(|| panic!("no grant: {notice}")).parse().unwrap()
    }
}

/// Appends the entry of a locker that claims to be subscribed to the queue of the lock `key`.
pub(crate) fn append_entry(server: &Server, key: &str, wish: Wish) -> Ticket {
    static LOCKER: AtomicU64 = AtomicU64::new(1);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let ticket = Ticket::new(now.as_micros().try_into().unwrap(), LOCKER.fetch_add(1, Relaxed), 0);
    // The offers stay fresh for ten minutes.
    let (mode, offer) = match wish {
        Wish::Exclusive => ("x1", format!("{TOKEN},0,600000,600000,0,0")),
        Wish::Fenced => ("x1", format!("{TOKEN},0,600000,600000,1,600000")),
        Wish::Shared => ("r100", "-".into()),
    };
    let key = format!("{key}:wait-queue");
    let queue = server.get(&key).unwrap().unwrap_or_else(|| "queue:1 0 - -".into());
    let queue = format!("{queue}\n{ticket} {mode} push waits {} 0 {offer} ", now.as_millis());
    on_all(from_ref(server), &["SET", &key, &queue, "PX", "600000"]);
    ticket
}
