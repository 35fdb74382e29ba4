//! Which commands the cluster router sends to the importing master after an `ASK` redirection.

use quorlock::internal::command::Verb;

use super::{Layout, Masters, OTHER, OWNER};

#[test]
fn acquire_of_one_key_follows_ask() {
    let mut masters = Masters::new(Layout::Migrating);
    masters.send(Verb::Acquire, b"");
    assert_eq!(masters.route, [OWNER, OTHER]);
    assert_eq!(masters.router.replies(), b"+OK\r\n");
}

/// Before Redis 7, a master replies `ASK` if any key is missing. It may lack only the counter and
/// still have the lock, so a grant by the importer could create a second holder.
#[test]
fn fenced_acquire_does_not_follow_ask() {
    let mut masters = Masters::new(Layout::Migrating);
    masters.send(Verb::AcquireFenced, b"{r}:fencing-counter");
    assert_eq!(masters.route, [OWNER]);

    // The router asks the owner once more, and then reports an error.
    masters.now = masters.router.poll_timeout().unwrap();
    masters.router.handle_timeout(masters.now);
    masters.settle();
    assert_eq!(masters.route, [OWNER, OWNER]);
    let reply = String::from_utf8_lossy(masters.router.replies());
    assert!(reply.starts_with('-'), "{reply}");
}
