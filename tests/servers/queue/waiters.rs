//! Clients that each wait for one lock, on their own thread and with their own locker.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    thread::{self, JoinHandle},
    time::Instant,
};

use quorlock::{Builder, FencingToken, KeepAlive, LockGuard, Locker, Token};
use test_support::stalls::assert_order;

use crate::queue::{
    client::{Api, Client, Kind, connect},
    nodes::{LIMIT, Nodes, RESOURCE},
};

/// An exclusive lock on [`RESOURCE`] with its own locker.
pub(crate) struct Holder {
    pub(crate) guard: LockGuard,
    pub(crate) locker: Locker,
}

impl Holder {
    /// Acquires the free lock. The locker does not know of later waiters.
    pub(crate) fn uncontended(nodes: &Nodes) -> Self {
        Self::acquire(nodes.builder(), None)
    }

    pub(crate) fn acquire(builder: Builder, keep_alive: Option<KeepAlive>) -> Self {
        let locker = connect(builder);
        let request = locker.lock(RESOURCE);
        let request = keep_alive.into_iter().fold(request, |it, policy| it.keep_alive(policy));
        Self { guard: request.acquire().unwrap(), locker }
    }

    /// Acquires the lock through the queue.
    pub(crate) fn from_queue(nodes: &Nodes) -> Self {
        Self::ahead_of(nodes, nodes.builder(), None, || ()).0
    }

    /// Acquires the lock through the queue, ahead of the waiters that `queue_others` starts.
    pub(crate) fn ahead_of<T>(
        nodes: &Nodes,
        builder: Builder,
        keep_alive: Option<KeepAlive>,
        queue_others: impl FnOnce() -> T,
    ) -> (Self, T) {
        let (first, builder) = (Self::uncontended(nodes), builder.label("holder"));
        let second = thread::spawn(move || Self::acquire(builder, keep_alive));
        nodes.wait_until_queued(RESOURCE, "holder");
        let others = queue_others();
        first.release();
        (second.join().unwrap(), others)
    }

    pub(crate) fn release(self) {
        self.guard.release().unwrap();
        self.locker.close(LIMIT).unwrap();
    }
}

/// A lock that one of the [`Waiters`] holds until this is dropped.
#[derive(Debug)]
pub(crate) struct Grant {
    /// The waiter's position in the order of arrival.
    pub(crate) index: usize,
    pub(crate) token: Option<Token>,
    pub(crate) fencing_token: Option<FencingToken>,
    /// A lower and an upper bound of the end of the lock's validity.
    pub(crate) valid_until: Option<(Instant, Instant)>,
    _release: Sender<()>,
}

/// A group of waiters. Their lockers stay connected until the group is finished or dropped.
pub(crate) struct Waiters {
    sender: Sender<Grant>,
    grants: Receiver<Grant>,
    threads: Vec<(Sender<()>, JoinHandle<()>)>,
}

impl Waiters {
    pub(crate) fn new() -> Self {
        let (sender, grants) = mpsc::channel();
        Self { sender, grants, threads: Vec::new() }
    }

    /// Queues one waiter for each of `kinds`, in that order.
    #[track_caller]
    pub(crate) fn queued(nodes: &Nodes, kinds: &[Kind]) -> Self {
        let mut waiters = Self::new();
        for kind in kinds {
            waiters.queue(nodes, nodes.builder(), *kind);
        }
        waiters
    }

    /// Starts a waiter and waits until it is in the queue.
    #[track_caller]
    pub(crate) fn queue(&mut self, nodes: &Nodes, builder: Builder, kind: Kind) {
        nodes.wait_until_queued(RESOURCE, &self.start(builder, kind));
    }

    /// Starts a waiter and returns its label.
    pub(crate) fn start(&mut self, builder: Builder, kind: Kind) -> String {
        let (index, grants) = (self.threads.len(), self.sender.clone());
        let label = label(index);
        let builder = builder.label(&label);
        let (finish, finished) = mpsc::channel();
        let thread = thread::spawn(move || {
            let client = Client::connect(builder, Api::alternating(index, kind));
            let guard = client.wait(kind, LIMIT * 10).unwrap();
            let before = Instant::now();
            let valid_until = guard.validity().map(|it| (before + it, Instant::now() + it));
            let (_release, released) = mpsc::channel();
            let (token, fencing_token) = (guard.token(), guard.fencing_token());
            let _ = grants.send(Grant { index, token, fencing_token, valid_until, _release });
            let _ = released.recv();
            guard.release();
            client.flush();
            let _ = finished.recv();
        });
        self.threads.push((finish, thread));
        label
    }

    pub(crate) fn labels(&self) -> Vec<String> {
        (0..self.threads.len()).map(label).collect()
    }

    /// Waits until another waiter has its lock.
    #[track_caller]
    pub(crate) fn next(&self) -> Grant {
        self.grants.recv_timeout(LIMIT).expect("a waiter gets the lock")
    }

    /// Waits until exactly the waiters in `indices` have their locks, in any order.
    #[track_caller]
    pub(crate) fn expect(&self, indices: &[usize]) -> Vec<Grant> {
        let mut grants = Vec::new();
        for _ in indices {
            grants.push(self.next());
        }
        grants.sort_by_key(|grant| grant.index);
        assert_order(grants.iter().map(|grant| &grant.index).eq(indices), (&grants, indices));
        self.assert_waiting();
        grants
    }

    #[track_caller]
    pub(crate) fn assert_waiting(&self) {
        let grant = self.grants.try_recv().ok();
        assert!(grant.is_none(), "granted out of turn: {grant:?}");
    }

    /// Releases each lock as soon as it is granted, and returns the order of the waiters. Asserts
    /// that no two hold it together, and that fencing tokens rise.
    #[track_caller]
    pub(crate) fn serve_all(&self) -> Vec<usize> {
        let (mut order, mut tokens) = (Vec::new(), Vec::new());
        for _ in &self.threads {
            let grant = self.next();
            self.assert_waiting();
            order.push(grant.index);
            tokens.extend(grant.fencing_token);
        }
        assert!(tokens.is_sorted_by(|one, other| one < other), "{tokens:?}");
        order
    }

    #[track_caller]
    pub(crate) fn assert_served_in_order(&self) {
        let order = self.serve_all();
        assert_order(order.is_sorted(), order);
    }

    /// Waits until every waiter has released its lock and dropped its locker.
    pub(crate) fn finish(self) {
        let threads: Vec<_> = self.threads.into_iter().map(|(_, thread)| thread).collect();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    }
}

fn label(index: usize) -> String {
    format!("waiter-{index}")
}
