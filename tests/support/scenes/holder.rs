//! The holders for which a wait must wait.

use std::{
    ops::Range,
    os::unix::net::UnixStream,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{LockGuard, Locker};

use super::{
    FOREVER, HOLD,
    kind::Kind,
    scene::{HEAD_START, Holder, Wait},
    sleep_until,
    stage::Stage,
};
use crate::{kinds::key_of, on_all, send};

/// The lock of one wait, as its holder has prepared it.
pub(super) struct Held {
    /// The second place of a pool.
    _other_place: Option<LockGuard>,
    state: State,
    /// The connections of another library's release. A server drops the command of a closed one.
    releases: Vec<UnixStream>,
}

enum State {
    Free,
    Guard(LockGuard),
    /// The lock expires within this period.
    Expiring(Range<Instant>),
    ForeignKey(String),
}

/// When a lock became available to its waiters.
pub(super) enum Freed {
    /// No holder had it for longer than a turn.
    Always,
    /// Its holder gave it up within this period.
    Within(Range<Instant>),
    Never,
}

impl Held {
    /// Takes the lock of `wait` through `locker`, shortly before the scene starts.
    pub(super) fn take(wait: &Wait, locker: &Locker, stage: &Stage<'_>) -> Self {
        let take = |ttl: Duration| {
            wait.kind.blocker(locker, &wait.name).ttl(ttl).acquire().expect("a free lock")
        };
        // Another library's key takes the place of all permits.
        let is_replaced = wait.kind == Kind::Permit && wait.holder == Holder::Foreign;
        let other_place = (wait.kind.is_pool() && !is_replaced).then(|| take(FOREVER));
        let state = match wait.holder {
            Holder::Nobody | Holder::Rivals => State::Free,
            Holder::Releases | Holder::Stays => State::Guard(take(FOREVER)),
            Holder::Expires => {
                let guard = take(wait.frees_at);
                let now = Instant::now();
                let period = now + guard.validity()..now + wait.frees_at;
                let _ = guard.into_token();
                State::Expiring(period)
            }
            Holder::Foreign => {
                // The guard shows the key, which differs from the name for a slot.
                let guard = take(FOREVER);
                let key = key_of(&guard).to_owned();
                guard.release().expect("the nodes are healthy");
                on_all(
                    stage.masters_of(&key),
                    &["SET", &key, "foreign", "PX", &FOREVER.as_millis().to_string()],
                );
                State::ForeignKey(key)
            }
        };
        Self { _other_place: other_place, state, releases: Vec::new() }
    }

    /// Gives up the lock when `wait` says so, in a scene that has begun at `start`.
    pub(super) fn give_up(&mut self, wait: &Wait, start: Instant, stage: &Stage<'_>) -> Freed {
        match &self.state {
            State::Free => return Freed::Always,
            State::Expiring(period) => return Freed::Within(period.clone()),
            State::Guard(_) if wait.holder == Holder::Stays => return Freed::Never,
            State::Guard(_) | State::ForeignKey(_) => sleep_until(start + wait.frees_at),
        }
        let before = Instant::now();
        // Neither release waits for a reply, which a stalled node would not send.
        match std::mem::replace(&mut self.state, State::Free) {
            State::Guard(guard) => drop(guard),
            State::ForeignKey(key) => {
                let masters = stage.masters_of(&key);
                self.releases = masters.iter().map(|server| send(server, &["DEL", &key])).collect();
            }
            State::Free | State::Expiring(_) => unreachable!("these need no release"),
        }
        Freed::Within(before..Instant::now())
    }
}

/// Lets `locker` take turns on the lock of `wait`, from just before the wait until `is_over`.
pub(super) fn take_turns(wait: &Wait, locker: &Locker, start: Instant, is_over: &AtomicBool) {
    sleep_until(start + wait.asks_at - HEAD_START);
    while !is_over.load(SeqCst) {
        // If a rival fails, so does the wait that is checked, which describes it better.
        if let Ok(_guard) = wait.kind.blocker(locker, &wait.name).ttl(wait.ttl).acquire() {
            thread::sleep(HOLD);
        }
    }
}
