//! Spans and events of locks.

use std::thread;

use quorlock::{CloseError, Locker, RetryPolicy, testing::Server, testing::Servers};
use test_support::{
    bare_urls, block_on, eager_url, eventually,
    features::{ACL, lacks},
    ms, patient_shared, secs, unhurried, with_ttl,
};
use tracing::{Level, info_span};

use crate::collector::{Entry, UNBEARABLE, find, told, within};

/// Waits for the span `name` of `resource` to close and returns it. Asserts that there is only one.
fn ended(name: &str, resource: &str) -> (usize, Entry) {
    eventually("it has ended", || {
        find(name, "quorlock.resource", resource).iter().any(|(_, span)| span.handles == 0)
    });
    let mut spans = find(name, "quorlock.resource", resource);
    assert_eq!(spans.len(), 1, "{spans:?}");
    spans.remove(0)
}

/// Returns a locker that polls every few milliseconds.
fn impatient(servers: &Servers) -> Locker {
    let builder = unhurried().nodes(servers.tcp_urls()).tracking(false).wait_queue(false);
    builder.retry(RetryPolicy::jittered(ms(1), ms(2))).connect().unwrap()
}

#[test]
fn multi_resource_spans_name_the_first_resource() {
    told();
    let servers = Servers::start(3).unwrap();
    let (locker, local) =
        (patient_shared(servers.tcp_urls()), unhurried().nodes(servers.tcp_urls()));
    let guard = locker.lock_all(["first/2", "first/1"]).try_acquire().unwrap();
    guard.extend(secs(60)).unwrap();
    guard.release().unwrap();
    let local = local.connect_local().unwrap().lock_all(["first/3", "first/4"]).try_acquire();
    local.unwrap().release().unwrap();
    for (name, resource) in [
        ("quorlock.acquire", "first/1"),
        ("quorlock.extend", "first/1"),
        ("quorlock.release", "first/1"),
        ("quorlock.acquire", "first/3"),
        ("quorlock.release", "first/3"),
    ] {
        ended(name, resource);
    }
}

/// A campaign may last for days, and restarts on whichever thread detects the loss.
#[test]
fn campaign_span_has_no_parent() {
    told();
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let leader = info_span!("caller").in_scope(|| locker.lock("led").campaign().unwrap());
    leader.elected(secs(60)).unwrap();
    let spans = find("quorlock.acquire", "quorlock.resource", "led");
    assert_eq!(spans.iter().map(|(_, span)| span.parent).collect::<Vec<_>>(), [None]);
}

#[test]
fn acquire_span_is_a_child_of_the_caller_and_contains_every_attempt() {
    told();
    let servers = Servers::start(3).unwrap();
    let (locker, other) = (impatient(&servers), patient_shared(servers.tcp_urls()));
    let theirs = other.lock("waited-for").ttl(secs(3600)).try_acquire().unwrap();
    let caller = info_span!("caller");
    let around = usize::try_from(caller.id().unwrap().into_u64()).unwrap() - 1;
    let waiting = thread::spawn(move || {
        let _entered = caller.entered();
        locker.lock("waited-for").timeout(secs(3600)).acquire().unwrap()
    });
    eventually("it has asked a few times", || {
        let spans = find("quorlock.acquire", "quorlock.resource", "waited-for");
        spans.iter().any(|(place, _)| within(*place).len() > 3)
    });
    drop(theirs);
    let guard = waiting.join().unwrap();

    eventually("both have ended", || {
        let spans = find("quorlock.acquire", "quorlock.resource", "waited-for");
        spans.iter().all(|(_, span)| span.handles == 0)
    });
    let spans = find("quorlock.acquire", "quorlock.resource", "waited-for");
    let (place, span) = spans.iter().find(|(_, span)| span.parent == Some(around)).unwrap();
    // Each event is emitted by the thread that runs the event loop, so they may be out of order.
    let mut attempts = within(*place);
    attempts.sort_by_key(|attempt| attempt.field("quorlock.attempt").parse::<u32>().unwrap());
    assert_eq!(span.field("quorlock.attempts"), guard.attempt().number().to_string());
    assert_eq!(attempts.len().to_string(), span.field("quorlock.attempts"));
    assert_eq!((span.field("error.type"), span.level), ("", Level::INFO));
    for (attempt, number) in attempts.iter().zip(1..) {
        assert_eq!(attempt.field("quorlock.attempt"), number.to_string());
        let votes = attempt.field("quorlock.votes").split("; ").collect::<Vec<_>>();
        let names = votes.iter().map(|vote| vote.rsplit_once(": ").unwrap().0);
        let urls = bare_urls(&servers);
        assert!(names.eq(urls.iter().map(|url| url.trim_start_matches("redis://"))), "{votes:?}");
    }
    let granted = |attempt: &Entry| attempt.field("quorlock.granted").parse::<u32>().unwrap() > 1;
    assert!(granted(attempts.last().unwrap()));
    assert!(attempts.iter().rev().skip(1).all(|attempt| !granted(attempt)));
}

#[test]
fn joining_the_queue_is_recorded_once_in_the_acquire_span() {
    told();
    let servers = Servers::start(1).unwrap();
    let (locker, other) = (patient_shared(servers.tcp_urls()), patient_shared(servers.tcp_urls()));
    let theirs = other.lock("queued").ttl(secs(3600)).try_acquire().unwrap();
    let (_, uncontended) = ended("quorlock.acquire", "queued");
    let waiting = locker.lock("queued").timeout(secs(3600)).acquire_async();
    eventually("it has joined", || locker.stats().unwrap().queued == 1);
    theirs.extend(secs(3600)).unwrap();
    drop(theirs);
    let _guard = block_on(waiting).unwrap();

    let spans = || find("quorlock.acquire", "quorlock.resource", "queued");
    eventually("both have ended", || spans().iter().all(|(_, span)| span.handles == 0));
    let (place, span) = spans().pop().unwrap();
    let fields = |span: &Entry| {
        ["quorlock.queued", "quorlock.queue_grant"].map(|name| span.field(name) == "true")
    };
    assert_eq!(fields(&span), [true, locker.stats().unwrap().queue_grants == 1]);
    assert_eq!(fields(&uncontended), [false, false]);
    assert_eq!(within(place).iter().filter(|event| event.name == "quorlock.queued").count(), 1);
}

#[test]
fn each_operation_has_a_span_with_its_error_type() {
    told();
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock("steps").try_acquire().unwrap();
    locker.lock("steps-refused").try_acquire().unwrap().release().unwrap();
    let refused = |name| drop(locker.lock(name).try_acquire().unwrap_err());
    refused("steps");
    guard.extend(secs(10)).unwrap();
    servers.take_away("steps").unwrap();
    guard.release().unwrap_err();
    assert_eq!(ended("quorlock.extend", "steps").1.field("error.type"), "");
    let (_, release) = ended("quorlock.release", "steps");
    assert_eq!(release.field("error.type"), "not_held");
    assert_eq!(release.field("otel.status_code"), "ERROR");
    assert_eq!(ended("quorlock.release", "steps-refused").1.field("error.type"), "");

    // Contention does not set the error status.
    eventually("both are told", || {
        let spans = find("quorlock.acquire", "quorlock.resource", "steps");
        spans.iter().filter(|(_, span)| span.handles == 0).count() == 2
    });
    let refused = find("quorlock.acquire", "error.type", "contended");
    assert!(refused.iter().all(|(_, span)| span.field("otel.status_code").is_empty()));

    let cancelled = locker.lock("steps-cancelled").acquire_async();
    drop(cancelled);
    ended("quorlock.acquire", "steps-cancelled");
    Locker::connect(["redis://127.0.0.1:1"]).unwrap_err();
    eventually("it is told", || !find("quorlock.connect", "error.type", "no_quorum").is_empty());
}

/// Returns the reason of each loss event for `resource`.
fn losses(resource: &str) -> Vec<String> {
    let losses = find("quorlock.lost", "quorlock.resource", resource);
    assert!(losses.iter().all(|(_, loss)| loss.level == Level::WARN));
    losses.iter().map(|(_, loss)| loss.field("error.type").into()).collect()
}

#[test]
fn lost_lock_logs_one_warning_with_the_reason() {
    told();
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let short =
        locker.lock("lost-expired").ttl(ms(200)).without_keep_alive().try_acquire().unwrap();
    let refused = locker.lock("lost-refused").try_acquire().unwrap();
    let closed = locker.lock("lost-closed").try_acquire().unwrap();
    let released = locker.lock("lost-not").try_acquire().unwrap();
    short.lost_signal().wait();
    drop(short);
    servers.take_away("lost-refused").unwrap();
    refused.extend(secs(10)).unwrap_err();
    refused.extend(secs(10)).unwrap_err();
    released.release().unwrap();
    assert_eq!(locker.clone().close(ms(50)), Err(CloseError::InUse { guards: 2 }));
    drop((refused, closed));
    locker.close(secs(60)).unwrap();
    assert_eq!(losses("lost-expired"), ["expired"]);
    assert_eq!(losses("lost-refused"), ["refused"]);
    assert_eq!(losses("lost-closed"), ["closed"]);
    assert_eq!(losses("lost-not"), [""; 0]);
}

/// A `LocalLocker` has no background thread, so it logs the loss on the next use of the guard.
#[test]
fn local_guard_logs_its_loss_once() {
    told();
    let servers = Servers::start(1).unwrap();
    let locker = with_ttl().nodes(servers.tcp_urls()).connect_local().unwrap();
    let short = |resource: &str| {
        let guard = locker.lock(resource).ttl(ms(100)).timeout(secs(60)).acquire().unwrap();
        eventually("it is over", || !guard.is_valid());
        guard
    };
    let extended = short("local-extended");
    assert_eq!(losses("local-extended"), [""; 0]);
    extended.extend(secs(1)).unwrap_err();
    extended.extend(secs(1)).unwrap_err();
    let _ = extended.release(); // The keys may not have expired yet.
    drop(short("local-dropped"));
    locker.lock("local-released").ttl(secs(10)).acquire().unwrap().release().unwrap();
    assert_eq!(losses("local-extended"), ["expired"]);
    assert_eq!(losses("local-dropped"), ["expired"]);
    assert_eq!(losses("local-released"), [""; 0]);
}

#[test]
fn traces_contain_no_tokens_or_passwords() {
    told();
    const PASSWORD: &str = "correct-horse";
    const WRONG: &str = "battery-staple";
    let server = Server::start().unwrap();
    // A server without ACLs deauthenticates a connection after a failed `AUTH`.
    if lacks(&server, ACL) {
        return;
    }
    server.command(&["CONFIG", "SET", "requirepass", PASSWORD]).unwrap();
    let url =
        |password: &str| eager_url(server.tcp_url()).replace("://", &format!("://:{password}@"));
    Locker::connect([url(WRONG)]).unwrap_err();
    let locker = Locker::connect([url(PASSWORD)]).unwrap();
    locker.set_credentials("", WRONG).unwrap();
    let guard = locker.lock("secret").ttl(ms(200)).without_keep_alive().acquire().unwrap();
    let token = guard.token().to_string();
    drop(locker.lock("secret").try_acquire());
    guard.extend(ms(200)).unwrap();
    guard.lost_signal().wait();
    guard.extend(secs(1)).unwrap_err();
    drop(guard);
    locker.close(secs(60)).unwrap();
    assert_eq!(losses("secret"), ["expired"]);
    for entry in told() {
        let text = format!("{entry:?}");
        for secret in [PASSWORD, WRONG, &token[..8]] {
            assert!(!text.contains(secret), "{text}");
        }
    }
}

#[test]
fn resource_names_can_be_mapped_or_hidden() {
    told();
    let servers = Servers::start(1).unwrap();
    let locker = unhurried().nodes(servers.tcp_urls()).resource_in_traces(|resource| {
        (!resource.starts_with(b"hidden")).then(|| format!("renamed-{}", resource.len()))
    });
    let locker = locker.connect().unwrap();
    for resource in ["hidden-name", "shown-by-length"] {
        locker.lock(resource).try_acquire().unwrap().release().unwrap();
    }
    ended("quorlock.acquire", "renamed-15");
    ended("quorlock.release", "renamed-15");
    locker.close(secs(60)).unwrap();
    let names = told().into_iter().map(|entry| format!("{entry:?}"));
    assert!(!names.into_iter().any(|name| name.contains("hidden-name") || name.contains("shown-")));
}

/// The thread that runs the event loop must survive, along with every lock.
#[test]
fn subscriber_panic_does_not_affect_locks() {
    told();
    let servers = Servers::start(3).unwrap();
    let locker = impatient(&servers);
    let guard = locker.lock("bystander").ttl(secs(3600)).try_acquire().unwrap();
    // A panic's backtrace can take longer than a short TTL, so the lock is shortened afterwards.
    let short = locker.lock(UNBEARABLE).ttl(secs(3600)).without_keep_alive().try_acquire().unwrap();
    drop(short.extend_async(ms(200)));
    let waiting = locker.lock(UNBEARABLE).timeout(secs(60)).acquire_async();
    eventually("the loss is reported", || !losses(UNBEARABLE).is_empty());
    assert!(!short.is_valid());
    assert_eq!(losses(UNBEARABLE), ["expired"]);
    // The nodes keep the longer TTL if the lock expires between the two steps of the shortening.
    drop(short);
    let next = block_on(waiting).unwrap();
    next.release().unwrap();
    assert!(guard.is_valid());
    guard.release().unwrap();
}

#[test]
fn different_number_of_permits_logs_one_warning_per_request() {
    told();
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let held = [(); 2].map(|()| locker.semaphore("mismatch", 2).try_acquire().unwrap());
    locker.semaphore("mismatch", 1).timeout(ms(500)).acquire().unwrap_err();
    let warnings = || find("quorlock.permits.mismatch", "quorlock.resource", "mismatch");
    eventually("the warning is logged", || !warnings().is_empty());
    drop(held);
    locker.close(secs(60)).unwrap();
    let [(_, warning)] = &warnings()[..] else { panic!("expected one warning") };
    assert_eq!((warning.level, warning.field("quorlock.other_permits")), (Level::WARN, "2"));
}
