//! The operations whose results are compared. Most report one word per guard.

use std::{
    fmt::Debug,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use quorlock::{LockGuard, LockRequest, LockState, Locker, NodeStatus, Token};

use super::{
    nodes::State,
    scene::{Scene, Subject},
};
use crate::TTL;

pub type Operation = fn(&Scene, &mut Subject) -> String;

pub const OPERATIONS: &[(&str, Operation)] = &[
    ("getters", |_, it| each(it, getters)),
    ("status", status),
    ("acquire_again", |scene, it| acquire_alike(scene, &scene.own, &it.name)),
    ("acquire_other", |scene, it| acquire_alike(scene, &scene.other, &it.name)),
    ("acquire_free", |scene, it| acquire_alike(scene, &scene.own, &format!("{}-free", it.name))),
    ("acquire_reader", |scene, it| {
        acquire(scene, &scene.other, scene.other.lock(first(it)).shared())
    }),
    ("acquire_writer", |scene, it| acquire(scene, &scene.other, scene.other.lock(first(it)))),
    ("extend", |_, it| each(it, |guard| outcome(guard.extend(2 * TTL)))),
    ("extend_async", |_, it| together(it.guards.iter().map(|guard| guard.extend_async(2 * TTL)))),
    ("shorten", |_, it| each(it, |guard| value(guard.extend(TTL / 2).map(|left| left < TTL / 2)))),
    ("downgrade", |_, it| each(it, |guard| outcome(guard.downgrade(TTL)))),
    ("release", |_, it| release(it)),
    ("release_async", |_, it| together(it.guards.drain(..).map(LockGuard::release_async))),
    ("release_last", |_, it| outcome(it.guards.pop().unwrap().release())),
    ("release_one", |_, it| each(it, release_one)),
    ("run", |_, it| join(it.guards.drain(..).map(|guard| outcome(guard.run_blocking(drop))))),
    ("drop", |_, it| join(it.guards.drain(..).map(|guard| guard.is_valid().to_string()))),
    ("at_least", |scene, it| {
        let results = each(it, |guard| outcome(guard.at_least(TTL)));
        scene.settle();
        results + ", " + &release(it)
    }),
    ("token_adopt", |scene, it| pass_on(scene, tokens(it), it, adopt)),
    ("token_release", |scene, it| {
        pass_on(scene, tokens(it), it, release_by_token) + ", " + &release(it)
    }),
    ("into_token_adopt", |scene, it| pass_on(scene, into_tokens(it), it, adopt)),
    ("into_token_release", |scene, it| pass_on(scene, into_tokens(it), it, release_by_token)),
];

/// The operations in which the other locker releases a lock whose guard still exists.
pub const TAKE_OVERS: [&str; 2] = ["token_adopt", "token_release"];

/// Enough for a request to be refused, to join the queue, and to have a grant confirmed.
const ROUND_TRIPS: usize = 8;

pub fn join(words: impl Iterator<Item = String>) -> String {
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the name of an enum's variant.
pub fn variant(value: &dyn Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}

/// Returns the boolean, or the error's variant.
pub fn value(result: Result<bool, impl Debug>) -> String {
    match result {
        Ok(value) => value.to_string(),
        Err(error) => variant(&error),
    }
}

/// Returns `Ok`, or the error's variant.
fn outcome<T>(result: Result<T, impl Debug>) -> String {
    if let Err(error) = result { variant(&error) } else { "Ok".into() }
}

fn each(subject: &mut Subject, operation: fn(&mut LockGuard) -> String) -> String {
    join(subject.guards.iter_mut().map(operation))
}

fn first(subject: &Subject) -> &str {
    subject.resources.first().unwrap()
}

fn getters(guard: &mut LockGuard) -> String {
    format!(
        "valid:{},fenced:{},slot:{},resources:{},extended:{},failed:{}",
        guard.is_valid(),
        guard.fencing_token().is_some(),
        guard.slot().is_some(),
        guard.resources().count(),
        guard.extended_ago().is_some(),
        guard.failed_extension().is_some(),
    )
}

fn status(scene: &Scene, subject: &mut Subject) -> String {
    if let State::Simulated(_) = scene.state {
        return "unsupported by simulated nodes".into();
    }
    let nodes = scene.builder.clone().status(first(subject)).unwrap();
    let state = LockState::of(nodes.iter().map(NodeStatus::state));
    let keys = join(nodes.iter().map(|node| variant(node.state())));
    format!("{state:?}, {keys}, holders:{}", NodeStatus::holders(&nodes).len())
}

fn acquire_alike(scene: &Scene, locker: &Locker, name: &str) -> String {
    acquire(scene, locker, scene.kind.request(locker, name, 0))
}

/// Tries the lock, and then waits for it.
///
/// On a busy machine, a short timeout could end before the nodes' answer. A request therefore gets
/// one only after it has been seen to wait.
fn acquire(scene: &Scene, locker: &Locker, request: LockRequest<'_, Locker>) -> String {
    let tried = request.clone().try_acquire().map(drop);
    scene.settle();
    let waited = if tried.is_ok() || scene.state == State::NoQuorum {
        request.acquire()
    } else if let Poll::Ready(result) = poll_later(locker, request.clone().acquire_async()) {
        result
    } else {
        request.timeout(Duration::from_millis(1)).acquire()
    };
    format!("{}, {}", outcome(tried), outcome(waited))
}

/// Polls `future` after each of several round trips on its locker's connections.
fn poll_later<T>(locker: &Locker, future: impl Future<Output = T>) -> Poll<T> {
    let mut future = pin!(future);
    for _ in 0..ROUND_TRIPS {
        locker.is_locked("unused").unwrap();
        let poll = future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if poll.is_ready() {
            return poll;
        }
    }
    Poll::Pending
}

fn release(subject: &mut Subject) -> String {
    join(subject.guards.drain(..).map(|guard| outcome(guard.release())))
}

fn release_one(guard: &mut LockGuard) -> String {
    let resource = guard.resource().to_vec();
    outcome(guard.release_one(resource))
}

fn tokens(subject: &Subject) -> Vec<Token> {
    subject.guards.iter().map(|guard| *guard.token()).collect()
}

fn into_tokens(subject: &mut Subject) -> Vec<Token> {
    subject.guards.drain(..).map(LockGuard::into_token).collect()
}

/// Lets the other locker use each token, without waiting for the guards' locker.
fn pass_on(
    scene: &Scene,
    tokens: Vec<Token>,
    subject: &Subject,
    operation: fn(LockRequest<'_, Locker>, &Token) -> String,
) -> String {
    let requests = (0..).map(|index| scene.kind.request(&scene.other, &subject.name, index));
    let results = join(requests.zip(&tokens).map(|(request, token)| operation(request, token)));
    scene.settle();
    results
}

fn adopt(request: LockRequest<'_, Locker>, token: &Token) -> String {
    match request.adopt(token) {
        Ok(guard) => format!("Ok,{}", outcome(guard.release())),
        Err(error) => variant(&error),
    }
}

fn release_by_token(request: LockRequest<'_, Locker>, token: &Token) -> String {
    outcome(request.release(token))
}

/// Starts all operations before it waits for any.
fn together<T, E: Debug>(futures: impl Iterator<Item: Future<Output = Result<T, E>>>) -> String {
    let started: Vec<_> = futures.collect();
    join(started.into_iter().map(|future| outcome(block_on(future))))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (mut future, waker) = (pin!(future), Waker::from(Arc::new(Unpark(thread::current()))));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        thread::park();
    }
}
