//! The release and the current build on the same servers, under the release's ACL.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use crate::support::{Build, Cli, Deployment, Probe, unique};

/// A kind of lock on one resource name, as the probe spells it.
struct Kind {
    name: &'static str,
    is_shared: bool,
}

const KINDS: &[Kind] = &[
    Kind { name: "exclusive", is_shared: false },
    Kind { name: "fenced-exclusive", is_shared: false },
    Kind { name: "multi", is_shared: false },
    Kind { name: "fenced-multi", is_shared: false },
    Kind { name: "fenced-leader", is_shared: false },
    Kind { name: "shared", is_shared: true },
    Kind { name: "fenced-shared", is_shared: true },
    Kind { name: "downgraded", is_shared: true },
];

impl Kind {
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

/// Defines a module that runs a check on each type of deployment.
macro_rules! on_every_deployment {
    ($check:ident) => {
        mod $check {
            use super::{Deployment, $check};

            #[test]
            fn one_node() {
                $check(&Deployment::independent(1));
            }

            #[test]
            fn three_nodes() {
                $check(&Deployment::independent(3));
            }

            #[test]
            fn sentinel() {
                $check(&Deployment::sentinel());
            }

            #[test]
            fn cluster() {
                $check(&Deployment::cluster());
            }
        }
    };
}

on_every_deployment!(conflicting_locks_exclude_each_other);
on_every_deployment!(readers_are_admitted_together);
on_every_deployment!(permits_and_slots_share_one_limit);
on_every_deployment!(fencing_tokens_rise);
on_every_deployment!(commands_exclude_each_other);
on_every_deployment!(concurrent_clients_never_overlap);

#[test]
fn each_version_reads_the_number_of_permits_of_the_other() {
    let deployment = Deployment::independent(1);
    let cli = |build| Cli::with_nodes(build, &deployment.urls).env("QUORLOCK_KEY_PREFIX", "locks/");
    for [writer, reader] in Build::PAIRS {
        let resource = resource();
        let handle = cli(writer).stdout(&["acquire", "-t", "10m", "--permits", "3", &resource]);
        cli(reader).stdout(&["extend", handle.trim_end()]);
        let differing = cli(reader).run(&["acquire", "-t", "30", "--permits", "5", &resource]);
        let warning = differing.expect_code(0).stderr;
        assert!(warning.contains("uses --permits 3"), "{reader}: {warning}");
    }
}

/// Calls `check` for every pair of kinds, with each version as the first holder in turn.
fn for_each_pair(deployment: &Deployment, check: impl Fn(&mut [Probe; 2], &Kind, &Kind)) {
    for builds in Build::PAIRS {
        let mut probes = builds.map(|build| Probe::start(build, &deployment.urls));
        for held in KINDS {
            KINDS.iter().for_each(|requested| check(&mut probes, held, requested));
        }
    }
}

fn can_share(held: &Kind, requested: &Kind) -> bool {
    // A downgraded lock is requested as an exclusive one.
    held.is_shared && requested.is_shared && requested.name != "downgraded"
}

fn conflicting_locks_exclude_each_other(deployment: &Deployment) {
    for_each_pair(deployment, |[holder, waiter], held, requested| {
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

fn readers_are_admitted_together(deployment: &Deployment) {
    for_each_pair(deployment, |[first, second], held, requested| {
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
fn permits_and_slots_share_one_limit(deployment: &Deployment) {
    for builds in Build::PAIRS {
        let [mut first, mut second] = builds.map(|build| Probe::start(build, &deployment.urls));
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

/// Alternates between the versions several times.
///
/// A new counter starts from the server's clock, so a single handover would rise even if the
/// versions used different counters.
fn fencing_tokens_rise(deployment: &Deployment) {
    for builds in Build::PAIRS {
        let mut probes = builds.map(|build| Probe::start(build, &deployment.urls));
        let resource = resource();
        let kinds = KINDS.iter().filter(|kind| kind.name.starts_with("fenced-"));
        let mut tagged: Vec<_> = kinds.map(|kind| kind.on(&resource)).collect();
        tagged.push(format!("one-round-trip {resource}"));
        // In a cluster, the counter of a key without a hash tag has another name.
        for locks in [tagged, vec!["fenced-exclusive untagged".into()]] {
            let mut tokens = Vec::new();
            for lock in locks.iter().cycle().take(3 * locks.len()) {
                for probe in &mut probes {
                    tokens.push(probe.acquire(lock).expect("a fencing token"));
                    probe.release();
                }
            }
            assert!(tokens.is_sorted_by(|a, b| a < b), "tokens do not rise: {tokens:?}");
        }
    }
}

/// Unlike the probe, the command stores a label with its token.
fn commands_exclude_each_other(deployment: &Deployment) {
    for builds in Build::PAIRS {
        let [holder, other] = builds.map(|build| Cli::with_nodes(build, &deployment.urls));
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
fn concurrent_clients_never_overlap(deployment: &Deployment) {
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
        for build in Build::BOTH {
            let kinds = ["fenced-exclusive", "fenced-exclusive", "shared", "permit", "permit"];
            for kind in kinds {
                scope.spawn(move || work(build, kind));
            }
        }
    });
    let tokens = tokens.into_inner().unwrap();
    assert_eq!(tokens.len(), 4 * ROUNDS);
    assert!(tokens.is_sorted_by(|a, b| a < b), "tokens do not rise: {tokens:?}");
}
