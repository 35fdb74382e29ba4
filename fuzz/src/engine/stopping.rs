//! Events that end a holder's work: prolonged defences, forced releases, minimum holds and closing.

use std::time::Duration;

use quorlock::internal::{ids::LeaseId, time::Time, ttl::Ttl};

use super::{super::bytes::Bytes, Cause, World, ms};

impl World {
    pub(super) fn stopping_step(&mut self, step: u8, bytes: &mut Bytes<'_>) {
        let c = usize::from(step / STOPPING_STEPS) % self.clients.len();
        if self.clients[c].locks.is_empty() {
            return;
        }
        let index = bytes.index(self.clients[c].locks.len());
        let choice = bytes.byte();
        let time = ms(u64::from(choice) * 8);
        let client = &mut self.clients[c];
        let lock = &client.locks[index];
        match step % STOPPING_STEPS {
            // The ID of a released lock can be that of its release, which no caller would use.
            _ if lock.released => {}
            0 | 1 => {
                let limit = if choice < 200 { self.now.after(time) } else { Time::NEVER };
                for lock in client.locks.iter().filter(|lock| !lock.released) {
                    let next = client.engine.prolong_defence(self.now, lock.id, limit);
                    assert!(next.is_none_or(|at| at > self.now), "a defence is due again at once");
                    self.coverage.prolonged += usize::from(next.is_some() && lock.lost);
                }
            }
            2 => self.delete(c, index, choice),
            3 => {
                let min_hold = (choice > 0).then(|| Ttl::round_up(time));
                if client.engine.write_min_hold(self.now, lock.id, min_hold) {
                    self.await_extension(c, index, true);
                }
            }
            4 => self.release_lock(c, index, choice & 1 == 0, self.now.after(time)),
            5 => client.engine.stop_keep_alive(self.now, lock.id),
            _ => client.engine.close(self.now),
        }
        self.process_output(c, Cause::Caller);
    }

    /// Deletes a lock's key on all nodes or on some. Half of the time, first records a forced
    /// release through the holder's own connections.
    fn delete(&mut self, c: usize, index: usize, choice: u8) {
        let client = &mut self.clients[c];
        let lock = &client.locks[index];
        if choice & 1 == 0 {
            client.engine.record_forced_release(self.now, &lock.resource, &lock.token, RECORD_TTL);
        }
        let spared = if choice & 2 == 0 { 0 } else { choice >> 2 };
        let key = lock.key.key.clone();
        self.process_output(c, Cause::Caller);
        self.reply_to_all(c);
        self.keys_lost = true;
        for node in (0..self.servers.len()).filter(|node| spared & (1 << node) == 0) {
            self.servers[node].keys.remove(&key);
            self.invalidate(c, node, &key);
        }
        if choice < 192 {
            self.reply_to_all(c);
        }
    }

    pub(super) fn check_notice(&mut self, c: usize, lease: LeaseId) {
        let client = &mut self.clients[c];
        let validity = client.engine.valid_until(lease).since(self.now);
        let lock = client.lock(lease);
        assert!(lock.keep_alive_interval.is_some(), "a fixed lease is said to be expiring");
        assert!(!lock.lost && !lock.released, "a lock that has ended is said to be expiring");
        assert!(validity <= TTL_MAX / 4, "a notice comes {validity:?} before the end");
        self.coverage.notices += 1;
    }

    pub(super) fn check_force(&mut self, c: usize, lease: LeaseId) {
        let client = &mut self.clients[c];
        let key = client.lock(lease).key.clone();
        assert!(client.ledger.has_read_force_record(&key), "a release is said to be forced");
        let lock = client.lock(lease);
        assert!(lock.lost && !lock.is_forced, "a force is reported before the loss, or twice");
        lock.is_forced = true;
        self.coverage.forced += 1;
    }
}

/// The number of these event types. A third of `STEPS`, so that each client has every type.
const STOPPING_STEPS: u8 = 7;

/// The longest TTL that an extension can request.
const TTL_MAX: Duration = Duration::from_millis(1285);

/// The life of a force record, which outlasts any lock.
const RECORD_TTL: Duration = Duration::from_secs(10);
