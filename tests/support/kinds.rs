//! One held lock of every kind, for tests that must cover them all.

use quorlock::{Fencing, KeepAlive, LockGuard, Locker};

use super::secs;

/// Acquires kept-alive locks of every kind. Readers and permits have two holders each. All
/// resources share one cluster slot.
pub fn hold_every_kind(locker: &Locker) -> Vec<LockGuard> {
    let (shared, permit) = (locker.lock("{k}shared").shared(), locker.semaphore("{k}permit", 2));
    let requests = [
        locker.lock("{k}plain"),
        locker.lock("{k}confirmed").fencing(Fencing::Confirmed),
        locker.lock("{k}one-trip").fencing(Fencing::OneRoundTrip),
        locker.lock_all(["{k}a", "{k}b"]),
        locker.lock_all(["{k}c", "{k}d"]).fencing(Fencing::Confirmed),
        locker.slots("{k}slot", 2),
        shared.clone(),
        shared.fencing(Fencing::Confirmed),
        permit.clone(),
    ];
    let keep_alive = KeepAlive::default;
    let mut guards =
        Vec::from(requests.map(|lock| lock.keep_alive(keep_alive()).acquire().unwrap()));
    for request in [locker.lock("{k}adopted"), permit] {
        let token = request.clone().acquire().unwrap().into_token();
        locker.flush(secs(10));
        guards.push(request.keep_alive(keep_alive()).adopt(&token).unwrap());
    }
    guards
}

/// Returns the guard's resource, or the first of several.
pub fn key_of(guard: &LockGuard) -> &str {
    std::str::from_utf8(guard.resource()).unwrap()
}
