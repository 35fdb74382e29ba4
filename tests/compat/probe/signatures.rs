//! Compile tests for properties that the API listing cannot show.
//!
//! They are compiled against the release and the working tree, but never run.
#![allow(dead_code)]

use quorlock::{
    Attempt, Histogram, Leader, LocalGuard, LocalLocker, LockGuard, Locker, LostSignal, Resource,
    ShardedLocker,
};

fn is_send(_: impl Send) {}

fn is_send_sync_unpin(_: impl Send + Sync + Unpin) {}

/// rustdoc does not list the auto traits of the future that an `async fn` returns.
fn futures_are_send(guard: LockGuard, signal: &LostSignal, leader: &Leader) {
    is_send(guard.run(async {}));
    is_send(signal.run(async {}));
    is_send(leader.elected_async());
}

/// rustdoc lists only the declared bounds of an `impl Trait` type, but its auto traits are public
/// too.
fn iterators_are_thread_safe(
    attempt: &Attempt,
    histogram: &Histogram,
    guard: &LockGuard,
    local: &LocalGuard,
    sharded: &ShardedLocker,
) {
    is_send_sync_unpin(attempt.votes());
    is_send_sync_unpin(attempt.taken());
    is_send_sync_unpin(histogram.buckets());
    is_send_sync_unpin(guard.resources());
    is_send_sync_unpin(local.resources());
    is_send_sync_unpin(sharded.groups());
}

/// Passes every supported type of resource name to each `lock` method.
fn lock_accepts_names<'a>(
    locker: &Locker,
    local: &LocalLocker,
    sharded: &ShardedLocker,
    generic: impl Into<Resource<'a>> + Copy,
) {
    struct Custom;
    impl From<Custom> for Resource<'_> {
        fn from(_: Custom) -> Self {
            "custom".into()
        }
    }
    macro_rules! lock {
        ($($name:expr),*) => {$(
            let _ = (locker.lock($name), local.lock($name), sharded.lock($name));
        )*};
    }
    let (string, bytes) = (String::from("a"), vec![b'a']);
    lock!("a", b"a", &bytes[..], &string, &bytes, string.clone(), bytes.clone());
    lock!(Resource::from("a"), Custom, generic);
}
