//! A release and the current build on the same servers, under the release's documented ACL.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use quorlock::testing::{Answer, Data, Servers};

use crate::support::{Build, Cli, Deployment, Output, Probe, execute, unique};

/// A kind of lock on one resource name, as the probe spells it.
struct Kind {
    name: &'static str,
    /// The first format that has this kind.
    format: u32,
    is_shared: bool,
}

const KINDS: &[Kind] = &[
    Kind { name: "exclusive", format: 1, is_shared: false },
    Kind { name: "fenced-exclusive", format: 1, is_shared: false },
    Kind { name: "multi", format: 2, is_shared: false },
    Kind { name: "fenced-multi", format: 2, is_shared: false },
    Kind { name: "fenced-leader", format: 2, is_shared: false },
    Kind { name: "shared", format: 2, is_shared: true },
    Kind { name: "fenced-shared", format: 2, is_shared: true },
    Kind { name: "downgraded", format: 2, is_shared: true },
];

impl Kind {
    fn of(build: &Build) -> impl Iterator<Item = &'static Self> {
        KINDS.iter().filter(|kind| kind.format <= build.format)
    }

    /// Returns the probe's description of a lock. Multi-resource locks overlap in `resource` only.
    fn on(&self, resource: &str) -> String {
        match self.name.ends_with("multi") {
            true => format!("{} {resource}-{} {resource}", self.name, unique()),
            false => format!("{} {resource}", self.name),
        }
    }
}

/// Returns an unused name. Its hash tag keeps related keys in one cluster slot.
fn resource() -> String {
    format!("{{{}}}job", unique())
}

/// Defines a module that runs a check on each type of deployment, against every release that has at
/// least the given format.
macro_rules! on_every_deployment {
    ($check:ident, format $format:literal) => {
        mod $check {
            use super::{Build, Deployment, $check};

            #[test]
            fn independent_nodes() {
                Build::releases($format).for_each(|it| $check(it, &Deployment::independent(it, 3)));
            }

            #[test]
            fn sentinel() {
                Build::releases(2).for_each(|it| $check(it, &Deployment::sentinel(it)));
            }

            #[test]
            fn cluster() {
                Build::releases(2).for_each(|it| $check(it, &Deployment::cluster(it)));
            }
        }
    };
}

on_every_deployment!(conflicting_locks_exclude_each_other, format 1);
on_every_deployment!(readers_are_admitted_together, format 2);
on_every_deployment!(permits_and_slots_share_one_limit, format 2);
on_every_deployment!(fencing_tokens_rise, format 1);
on_every_deployment!(commands_exclude_each_other, format 1);
on_every_deployment!(concurrent_clients_never_overlap, format 1);

#[test]
fn fencing_tokens_rise_in_a_cluster_without_a_hash_tag() {
    for release in Build::releases(2) {
        let deployment = Deployment::cluster(release);
        // The counter of an untagged key is outside the prefix, which 82c5225 did not document.
        for server in &deployment.servers {
            execute(server, &["ACL", "SETUSER", "quorlock", "~{locks/*"]);
        }
        let mut probes = [release, Build::current()].map(|it| Probe::start(it, &deployment.urls));
        assert_tokens_rise(&mut probes, &["fenced-exclusive untagged".into()], release);
    }
}

#[test]
fn fencing_tokens_of_all_releases_rise_across_expiry_and_restarts() {
    let mut servers = Servers::start(3).unwrap();
    let builds: Vec<_> = Build::releases(1).flat_map(|it| [Build::current(), it]).collect();
    let mut tokens = Vec::new();
    for (round, first) in builds.iter().flat_map(|build| [build; 2]).enumerate() {
        let urls = servers.tcp_urls();
        for build in [first].into_iter().chain(&builds) {
            let mut probe = Probe::start(build, &urls);
            for lock in ["one-round-trip job", "fenced-exclusive job"] {
                tokens.push(probe.acquire(lock).expect("a fencing token"));
                probe.release();
            }
            probe.exit();
        }
        // A counter may start up to 50 ms ahead of the clock, and must not be lost before then.
        thread::sleep(Duration::from_millis(50));
        for server in servers.iter_mut().skip(round % 3) {
            if round % 2 == 0 {
                let expiry = execute(server, &["PEXPIRE", "locks/job:fencing-counter", "0"]);
                assert_eq!(expiry, Answer::Integer(1));
            } else {
                server.restart(Data::Wipe).unwrap();
            }
        }
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "tokens do not rise: {tokens:?}");
}

/// A release rewrites the whole holder list, and must keep the number of permits in other entries.
#[test]
fn releases_keep_the_stored_number_of_permits() {
    for release in Build::releases(2) {
        let deployment = Deployment::independent(release, 3);
        let [old, new] =
            [release, Build::current()].map(|it| Cli::with_nodes(it, &deployment.urls));
        let acquire = |cli: &Cli<'_>, permits| {
            let args =
                ["acquire", "-t", "30", "--key-prefix", "locks/", "--permits", permits, "job"];
            cli.run(&args).expect_code(0)
        };
        let with = |step, output: &Output| {
            old.stdout(&[step, "--key-prefix", "locks/", output.stdout.trim_end()]);
        };
        // Format 2 stores no number, so its own cannot cause a warning.
        let permits = if release.format == 2 { "4" } else { "3" };
        let (first, second) = (acquire(&new, "3"), acquire(&old, permits));
        with("extend", &first);
        with("extend", &second);
        let status = old.stdout(&["status", "--key-prefix", "locks/", "job"]);
        assert!(status.contains("2 permits are taken"), "{status}");
        assert!(status.contains(&first.stdout[..8]), "{status}");

        let agreeing = acquire(&new, "3");
        assert!(!agreeing.stderr.contains("--permits"), "{}", agreeing.stderr);
        with("release", &agreeing);
        with("release", &second);
        let differing = acquire(&new, "5");
        assert!(differing.stderr.contains("uses --permits 3"), "{}", differing.stderr);
        with("release", &differing);
        with("release", &first);
        old.stdout(&["run", "-n", "--key-prefix", "locks/", "job", "--", "true"]);
    }
}

#[test]
fn each_version_reads_the_number_of_permits_of_the_other() {
    for release in Build::releases(3) {
        let deployment = Deployment::independent(release, 1);
        let cli = |it| Cli::with_nodes(it, &deployment.urls).env("QUORLOCK_KEY_PREFIX", "locks/");
        for (writer, reader) in release.pairs() {
            let resource = resource();
            let handle = cli(writer).stdout(&["acquire", "-t", "10m", "--permits", "3", &resource]);
            cli(reader).stdout(&["extend", "--permits", "3", handle.trim_end()]);
            let differing = cli(reader).run(&["acquire", "-t", "30", "--permits", "5", &resource]);
            let warning = differing.expect_code(0).stderr;
            assert!(warning.contains("uses --permits 3"), "{reader}: {warning}");
        }
    }
}

/// Calls `check` for every pair of kinds, with each version as the first holder in turn.
fn for_each_pair(
    release: &Build,
    deployment: &Deployment,
    check: impl Fn(&mut [Probe; 2], &Kind, &Kind),
) {
    for (first, second) in release.pairs() {
        let mut probes = [first, second].map(|build| Probe::start(build, &deployment.urls));
        for held in Kind::of(first) {
            Kind::of(second).for_each(|requested| check(&mut probes, held, requested));
        }
    }
}

fn can_share(held: &Kind, requested: &Kind) -> bool {
    // A downgraded lock is requested as an exclusive one.
    held.is_shared && requested.is_shared && requested.name != "downgraded"
}

fn conflicting_locks_exclude_each_other(release: &Build, deployment: &Deployment) {
    for_each_pair(release, deployment, |[holder, waiter], held, requested| {
        if can_share(held, requested) {
            return;
        }
        let resource = resource();
        let lock = requested.on(&resource);
        holder.acquire(&held.on(&resource));
        waiter.expect_taken(&lock);
        holder.expect("extend", "ok");
        waiter.send(&format!("wait {lock}"));
        holder.release();
        waiter.expect_held();
        waiter.release();
    });
}

fn readers_are_admitted_together(release: &Build, deployment: &Deployment) {
    for_each_pair(release, deployment, |[first, second], held, requested| {
        if !can_share(held, requested) {
            return;
        }
        let resource = resource();
        first.acquire(&held.on(&resource));
        second.acquire(&requested.on(&resource));
        first.expect("extend", "ok");
        second.expect("extend", "ok");
        first.release();
        // The remaining reader still holds the resource.
        first.expect_taken(&format!("exclusive {resource}"));
        second.release();
    });
}

/// The probe's semaphores and slots admit two holders.
fn permits_and_slots_share_one_limit(release: &Build, deployment: &Deployment) {
    for (first, second) in release.pairs() {
        let [mut first, mut second] = [first, second].map(|it| Probe::start(it, &deployment.urls));
        for kind in ["permit", "slot"] {
            let lock = format!("{kind} {}", resource());
            first.acquire(&lock);
            second.acquire(&lock);
            for probe in [&mut first, &mut second] {
                probe.expect("extend", "ok");
                probe.expect_taken(&lock);
            }
            first.release();
            second.acquire(&lock);
            first.expect_taken(&lock);
            second.release();
        }
    }
}

fn fencing_tokens_rise(release: &Build, deployment: &Deployment) {
    for (first, second) in release.pairs() {
        let mut probes = [first, second].map(|build| Probe::start(build, &deployment.urls));
        let resource = resource();
        let kinds = Kind::of(release).filter(|kind| kind.name.starts_with("fenced-"));
        let locks: Vec<_> = kinds.map(|kind| kind.on(&resource)).collect();
        assert_tokens_rise(&mut probes, &locks, release);
    }
}

/// Alternates between the versions several times.
///
/// A new counter starts from the server's clock, so a single handover would rise even if the
/// versions used different counters.
fn assert_tokens_rise(probes: &mut [Probe; 2], locks: &[String], release: &Build) {
    let mut tokens = Vec::new();
    for lock in locks.iter().cycle().take(3 * locks.len()) {
        for probe in &mut *probes {
            tokens.push(probe.acquire(lock).expect("a fencing token"));
            probe.release();
        }
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{release}: tokens do not rise: {tokens:?}");
}

/// Unlike the probe, the command stores a label with its token.
fn commands_exclude_each_other(release: &Build, deployment: &Deployment) {
    for (first, second) in release.pairs() {
        let [holder, other] = [first, second].map(|build| Cli::with_nodes(build, &deployment.urls));
        let resource = resource();
        let lock = ["--key-prefix", "locks/", &resource];
        let running = holder.hold(&lock);
        other.run(&[&["run", "-n"], &lock[..], &["--", "true"]].concat()).expect_code(1);
        other.stdout(&[&["status"], &lock[..]].concat());
        running.finish().expect_code(0);
        other.stdout(&[&["run", "-w", "60"], &lock[..], &["--", "true"]].concat());
    }
}

/// Runs concurrent writers, readers and permit holders of both versions.
fn concurrent_clients_never_overlap(release: &Build, deployment: &Deployment) {
    const ROUNDS: usize = 10;
    let (guarded, semaphore) = (resource(), resource());
    let [writers, readers, permits] = [0; 3].map(AtomicUsize::new);
    let tokens = Mutex::new(Vec::new());
    let work = |build, kind: &str| {
        let mut probe = Probe::start(build, &deployment.urls);
        let (resource, own, limit, excluded) = match kind {
            "shared" => (&guarded, &readers, usize::MAX, Some(&writers)),
            "permit" => (&semaphore, &permits, 2, None),
            _ => (&guarded, &writers, 1, Some(&readers)),
        };
        for _ in 0..ROUNDS {
            let token = probe.acquire(&format!("{kind} {resource}"));
            let holders = own.fetch_add(1, SeqCst) + 1;
            tokens.lock().unwrap().extend(token);
            thread::sleep(Duration::from_millis(5));
            let conflicts = excluded.map_or(0, |count| count.load(SeqCst));
            own.fetch_sub(1, SeqCst);
            probe.release();
            assert!(
                holders <= limit && conflicts == 0,
                "{kind} of {build} overlapped another holder"
            );
        }
        probe.exit();
    };
    thread::scope(|scope| {
        for build in [release, Build::current()] {
            let kinds = ["fenced-exclusive", "fenced-exclusive", "shared", "permit", "permit"];
            for kind in kinds.into_iter().take(if build.format >= 2 { 5 } else { 2 }) {
                scope.spawn(move || work(build, kind));
            }
        }
    });
    let tokens = tokens.into_inner().unwrap();
    assert_eq!(tokens.len(), 4 * ROUNDS);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{release}: tokens do not rise: {tokens:?}");
}
