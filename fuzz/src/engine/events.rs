//! Processes an engine's output, and checks each event against the replies that its nodes sent.

use std::collections::VecDeque;

use quorlock::{
    AcquireError, ExtendError, Fencing, LostReason, NodeError, Vote,
    internal::{
        engine::{Event, Grant},
        ids::{LeaseId, RequestId},
        time::Time,
    },
};

use super::{
    super::model::command::{Command, KeyAndToken},
    CONNECT_TIMEOUT, Cause, Client, Coverage, Link, Node, TrackedLock, World,
};

impl World {
    pub(super) fn process_output(&mut self, c: usize, cause: Cause) {
        self.close(c, cause);
        while let Some(id) = self.clients[c].engine.nodes_mut().poll_connect() {
            let node = &mut self.clients[c].nodes[id.index()];
            assert_eq!(node.link, Link::Down, "a connection in place of one that is not closed");
            node.link = Link::Connecting;
            node.connecting_since = self.now;
            if self.servers[id.index()].up {
                self.connect(c, id.index());
            }
        }
        while let Some(event) = self.clients[c].engine.poll_event() {
            self.check_event(c, event);
        }
        self.clients[c].record_losses();
        // Write only after handling the events, because the next command may shorten a lock that
        // was just extended.
        let now = self.now;
        let client = &mut self.clients[c];
        if !self.is_corked {
            (0..client.nodes.len()).for_each(|node| client.write(now, node, &mut self.coverage));
        }
        let (_, votes) = client.engine.nodes().connections();
        assert_eq!(votes.len(), client.nodes.len());
        for (node, vote) in client.nodes.iter_mut().zip(votes) {
            node.ready = matches!(vote, Vote::Granted);
            node.wire.is_ready = node.ready;
            self.has_paused |= client.engine.nodes()[node.id].flushes.distrusts(now);
            node.has_unwritten = !client.engine.nodes().outgoing(node.id).is_empty();
            assert!(!node.ready || node.link == Link::Up, "ready without a connection");
        }
    }

    fn close(&mut self, c: usize, cause: Cause) {
        let Client { engine, nodes, ledger, .. } = &mut self.clients[c];
        let mut closed = 0_u8;
        while let Some(id) = engine.nodes_mut().poll_close() {
            let node = &mut nodes[id.index()];
            closed |= 1 << id.index();
            match cause {
                Cause::Caller => panic!("a connection is closed without a reason"),
                Cause::Input { node: other, legal } => {
                    assert_eq!(id.index(), other, "another node's connection is closed");
                    assert!(
                        !legal || !node.ready || node.wire.stale,
                        "a healthy connection was closed"
                    );
                }
                Cause::Timeout if node.ready => {
                    assert!(node.awaits_reply, "timed out with no reply outstanding")
                }
                Cause::Timeout => {
                    let waited = self.now.since(node.connecting_since);
                    assert!(waited >= CONNECT_TIMEOUT, "closed after {waited:?} of connecting");
                }
            }
            node.hang_up();
            ledger.disconnected(id.index(), node.has_unwritten);
        }
        if let Cause::Input { node, legal: false } = cause {
            assert!(closed & 1 << node != 0, "an invalid reply was accepted");
        }
    }

    fn check_event(&mut self, c: usize, event: Event) {
        let now = self.now;
        let mut holds = None;
        match event {
            Event::Acquired { request, grant } => {
                let client = &mut self.clients[c];
                let lease = client.acquired(now, request, grant);
                let key = client.lock(lease).key.clone();
                let is_genuine = !self.fencing_history.borrow().saw_forged_reply;
                self.coverage.offers_won +=
                    usize::from(is_genuine && client.ledger.get(&key).is_offer());
                holds = Some(lease);
            }
            // The `Lost` event that follows is checked.
            Event::Denied { .. } => {}
            Event::Closing { lease } => assert!(!self.clients[c].lock(lease).released),
            Event::Expiring { lease } => self.check_notice(c, lease),
            Event::Forced { lease } => self.check_force(c, lease),
            Event::Answered { .. } => unreachable!("no question was asked"),
            Event::Attempted { .. } | Event::Queued { .. } | Event::Wanted { .. } => {
                unreachable!("attempt events are not enabled")
            }
            Event::NotAcquired { request, error } => self.clients[c].not_acquired(request, &error),
            Event::Extended { lease, is_requested, result } => {
                if self.clients[c].extended(now, lease, is_requested, result) {
                    holds = Some(lease);
                }
            }
            Event::Lost { lease, reason } => {
                self.clients[c].lost(now, lease, reason);
                if reason == LostReason::Forced {
                    self.check_force(c, lease);
                }
            }
            Event::Shortened { lease, until } => self.clients[c].shortened(lease, until),
            Event::Released { lease, result } => {
                let Client { ledger, locks, .. } = &mut self.clients[c];
                let lock = locks.iter_mut().find(|lock| lock.id == lease).expect("a lock");
                assert!(lock.report_by.take().is_some(), "an unrequested release event");
                let released = ledger.get(&lock.key).released();
                assert!(result.is_err() || released >= ledger.quorum(), "{released} released");
            }
        }
        if let Some(lease) = holds {
            self.assert_exclusive(c, lease);
        }
    }

    /// Asserts that no other lock on the same key is valid, unless a node has lost keys or forged a
    /// reply.
    fn assert_exclusive(&self, c: usize, lease: LeaseId) {
        if self.keys_lost || self.fencing_history.borrow().saw_forged_reply {
            return;
        }
        let holds = |client: &Client, lock: &TrackedLock| {
            !lock.lost && !lock.released && client.engine.valid_until(lock.id) > self.now
        };
        let lock = self.clients[c].locks.iter().find(|lock| lock.id == lease).expect("a lock");
        let holders = self.clients.iter().flat_map(|client| {
            let holds =
                move |other: &&TrackedLock| other.key.key == lock.key.key && holds(client, other);
            client.locks.iter().filter(holds)
        });
        assert!(holders.count() <= 1, "two holders of {}", lock.key.key.escape_ascii());
    }
}

impl Client {
    fn write(&mut self, now: Time, node: usize, coverage: &mut Coverage) {
        let Self { engine, nodes, ledger, locks, .. } = self;
        let Node { id, link, wire, window, awaits_reply, .. } = &mut nodes[node];
        engine.nodes_mut().form_batches(now, *id);
        let outgoing = engine.nodes().outgoing(*id);
        assert!(outgoing.is_empty() || *link == Link::Up, "bytes for no connection");
        let len = outgoing.len().min(*window);
        for sent in wire.wrote(now, &outgoing[..len]) {
            coverage.batches += usize::from(matches!(sent.asked, Command::Batch(_)));
            for sent in sent.commands() {
                ledger.wrote(node, &sent);
                if let Command::Release { claim, .. } = sent.as_exclusive() {
                    let lock = locks.iter().find(|lock| lock.key == *claim);
                    let has_ended = |lock: &TrackedLock| {
                        lock.released || lock.is_forced || lock.lost && lock.promised_until <= now
                    };
                    assert!(lock.is_none_or(has_ended), "a held lock is released");
                }
            }
        }
        *awaits_reply = !outgoing.is_empty() || !wire.sent.is_empty();
        engine.nodes_mut().wrote(now, *id, len);
    }

    pub(super) fn lock(&mut self, lease: LeaseId) -> &mut TrackedLock {
        self.locks.iter_mut().find(|lock| lock.id == lease).expect("a lock")
    }

    /// Checks the result of an extension, and returns `true` if it succeeded.
    fn extended(
        &mut self,
        now: Time,
        lease: LeaseId,
        asked_for: bool,
        result: Result<Time, ExtendError>,
    ) -> bool {
        let lock = self.lock(lease);
        let is_min_hold =
            asked_for && lock.extending.pop_front().expect("an extension asked for").is_min_hold;
        let (key, ended) = (lock.key.clone(), lock.lost || lock.released);
        match result {
            Ok(until) => {
                assert!(!ended, "a lock is extended that was lost");
                assert!(until > now, "an extension that is over");
                lock.promised_until = until;
                match is_min_hold {
                    true => self.ledger.min_hold_written(&key, until),
                    false => self.ledger.extended(&key, until),
                }
                assert!(self.engine.valid_until(lease) <= until);
                return true;
            }
            Err(ExtendError::Lost(_)) => self.ledger.assert_denied(&key),
            Err(_) => {}
        }
        false
    }

    /// Records the locks that the engine has lost and forgotten. It reports only the watched ones.
    fn record_losses(&mut self) {
        for lock in self.locks.iter().filter(|lock| !lock.released) {
            if self.engine.valid_until(lock.id) == Time::default() {
                self.nodes.iter_mut().for_each(|node| node.wire.record_loss(&lock.key.token));
            }
        }
    }

    pub(super) fn lost(&mut self, now: Time, lease: LeaseId, reason: LostReason) {
        let lock = self.lock(lease);
        assert!(lock.watched && !lock.lost && !lock.released, "lost twice: {reason:?}");
        lock.lost = true;
        let key = lock.key.clone();
        assert!(self.engine.valid_until(lease) <= now);
        if reason == LostReason::Refused {
            self.ledger.assert_denied(&key);
        }
    }

    fn shortened(&mut self, lease: LeaseId, until: Time) {
        let lock = self.lock(lease);
        assert!(!lock.released, "a released lock was shortened");
        assert!(!lock.extending.is_empty(), "a lock was shortened without an extension");
        lock.promised_until = until;
        assert!(self.engine.valid_until(lease) <= until);
    }

    pub(super) fn acquired(&mut self, now: Time, request: RequestId, grant: Grant) -> LeaseId {
        let tracked = self.requests.iter_mut().find(|tracked| tracked.id == request);
        let tracked = tracked.expect("a request");
        assert!(!std::mem::replace(&mut tracked.finished, true), "a request ends twice");
        let Grant { lease, token, valid_until, fencing_token, attempt, .. } = grant;
        let mut keys = [&b""[..], b"lock:"].into_iter().map(|prefix| KeyAndToken {
            key: [prefix, &tracked.key].concat(),
            token: token.as_str().into(),
        });
        let key = keys.find(|key| self.ledger.knows(key)).expect("granted, and no node was asked");
        let fenced = tracked.fencing != Fencing::Off;
        assert_eq!(fencing_token.is_some(), fenced, "a fencing token for {:?}", tracked.fencing);
        if let Some(token) = fencing_token {
            self.ledger.record_fencing_token(now, &key, token.get(), tracked.fencing);
        }
        let claim = self.ledger.get(&key);
        assert_eq!(attempt.votes().len(), self.nodes.len());
        for (node, (_, vote)) in attempt.votes().enumerate() {
            let granted = matches!(vote, Vote::Granted).then_some(tracked.ttl_ms);
            // A fenced grant does not count as a vote if the node fails to confirm it.
            let revoked = fenced && granted.is_none() && !matches!(vote, Vote::Pending);
            // The grant of an offer does not count if it names an old round.
            let ignored = granted.is_none() && claim.is_offer();
            // In a tie, an attempt can outlast a node's timeout. A late grant keeps that vote.
            let is_late = matches!(vote, Vote::Unknown(NodeError::Timeout)) && claim.is_retried();
            let is_flushed = matches!(vote, Vote::Failed(NodeError::Flushed));
            let is_exempt = revoked || ignored || is_late || is_flushed;
            assert!(is_exempt || granted == claim.granted_ms(node), "node {node}: {vote}");
            assert!(claim.has_voted(node, vote), "node {node}: {vote}");
        }
        assert!(attempt.granted() >= self.ledger.quorum(), "{attempt}");
        let validity = valid_until.since(now);
        assert!(!validity.is_zero() && validity >= tracked.min_validity, "{validity:?}");
        let justified = self.ledger.justified(claim);
        assert!(
            justified >= Some(valid_until),
            "{valid_until:?} is more than {justified:?} of {claim:#?}"
        );
        assert!(tracked.deadline.is_none_or(|deadline| now <= deadline), "after the deadline");
        self.locks.push(TrackedLock {
            id: lease,
            resource: tracked.key.clone(),
            token,
            key,
            watched: tracked.watched,
            keep_alive_interval: tracked.keep_alive_interval,
            promised_until: valid_until,
            lost: false,
            is_forced: false,
            released: false,
            report_by: None,
            extending: VecDeque::new(),
        });
        lease
    }

    fn not_acquired(&mut self, request: RequestId, error: &AcquireError) {
        let tracked = self.requests.iter_mut().find(|tracked| tracked.id == request);
        let tracked = tracked.expect("a request");
        assert!(!std::mem::replace(&mut tracked.finished, true), "a request ends twice");
        let lacks_quorum = matches!(error, AcquireError::Contended(_) | AcquireError::NoQuorum(_));
        if let Some(attempt) = error.attempt() {
            assert_eq!(attempt.votes().len(), self.nodes.len());
            self.ledger.assert_voted(&tracked.key, attempt);
            assert!(!lacks_quorum || attempt.granted() < self.ledger.quorum(), "{error}");
        }
    }
}
