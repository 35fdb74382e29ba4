//! A release and the current build on the same servers, under the release's documented ACL.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use crate::support::{Build, Cli, Deployment, Probe, execute, unique};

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

#[test]
fn independent_nodes() {
    Build::releases(1).for_each(|it| check_all(it, &Deployment::independent(it, 3)));
}

#[test]
fn sentinel() {
    Build::releases(2).for_each(|it| check_all(it, &Deployment::sentinel(it)));
}

#[test]
fn cluster() {
    for release in Build::releases(2) {
        let deployment = Deployment::cluster(release);
        check_all(release, &deployment);

        // Without a hash tag, the fencing counter's key is outside the prefix that 82c5225 allows.
        for server in &deployment.servers {
            execute(server, &["ACL", "SETUSER", "quorlock", "~{locks/*"]);
        }
        let mut probes = [release, Build::current()].map(|it| Probe::start(it, &deployment.urls));
        assert_tokens_rise(&mut probes, &["fenced-exclusive untagged".into()], "untagged");
    }
}

fn check_all(release: &Build, deployment: &Deployment) {
    for (first, second) in release.pairs() {
        let mut probes = [first, second].map(|build| Probe::start(build, &deployment.urls));
        for held in Kind::of(first) {
            for requested in Kind::of(second) {
                check_pair(&mut probes, held, requested);
            }
        }
        if release.format >= 2 {
            check_capacity(&mut probes, "permit");
            check_capacity(&mut probes, "slot");
        }
        check_fencing(&mut probes, release);
        check_commands(first, second, deployment);
    }
    check_contention(release, deployment);
}

/// Checks that two readers hold a resource together, and that any other pair takes turns.
fn check_pair([holder, other]: &mut [Probe; 2], held: &Kind, requested: &Kind) {
    let resource = resource();
    holder.acquire(&held.on(&resource));
    let lock = requested.on(&resource);
    if held.is_shared && requested.is_shared {
        if requested.name == "downgraded" {
            // This kind starts as an exclusive lock.
            other.expect_taken(&lock);
            return holder.release();
        }
        other.acquire(&lock);
        holder.expect("extend", "ok");
        other.expect("extend", "ok");
        holder.release();
        // The remaining reader still blocks writers.
        holder.expect_taken(&format!("exclusive {resource}"));
    } else {
        other.expect_taken(&lock);
        holder.expect("extend", "ok");
        other.send(&format!("wait {lock}"));
        holder.release();
        other.expect_held();
    }
    other.release();
}

/// Checks that both versions count towards the same limit of two holders.
fn check_capacity([first, second]: &mut [Probe; 2], kind: &str) {
    let lock = format!("{kind} {}", resource());
    first.acquire(&lock);
    second.acquire(&lock);
    for probe in [&mut *first, &mut *second] {
        probe.expect("extend", "ok");
        probe.expect_taken(&lock);
    }
    first.release();
    second.acquire(&lock);
    first.expect_taken(&lock);
    second.release();
}

fn check_fencing(probes: &mut [Probe; 2], release: &Build) {
    let resource = resource();
    let kinds = Kind::of(release).filter(|kind| kind.name.starts_with("fenced-"));
    let locks: Vec<_> = kinds.map(|kind| kind.on(&resource)).collect();
    assert_tokens_rise(probes, &locks, &release.to_string());
}

/// Alternates between the versions several times.
///
/// A new counter starts from the server's clock, so a single handover would rise even if the versions
/// used different counters.
fn assert_tokens_rise(probes: &mut [Probe; 2], locks: &[String], context: &str) {
    let mut tokens = Vec::new();
    for lock in locks.iter().cycle().take(3 * locks.len()) {
        for probe in &mut *probes {
            tokens.push(probe.acquire(lock).expect("a fencing token"));
            probe.release();
        }
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{context}: tokens do not rise: {tokens:?}");
}

/// Checks the commands, which unlike the probes store a label with the token.
fn check_commands(first: &Build, second: &Build, deployment: &Deployment) {
    let [holder, other] = [first, second].map(|build| Cli::with_nodes(build, &deployment.urls));
    let resource = resource();
    let lock = ["--key-prefix", "locks/", &resource];
    let running = holder.hold(&lock);
    other.run(&[&["run", "-n"], &lock[..], &["--", "true"]].concat()).expect_code(1);
    other.stdout(&[&["status"], &lock[..]].concat());
    running.finish().expect_code(0);
    other.stdout(&[&["run", "-w", "60"], &lock[..], &["--", "true"]].concat());
}

/// Runs concurrent writers, readers and permit holders of both versions.
fn check_contention(release: &Build, deployment: &Deployment) {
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
