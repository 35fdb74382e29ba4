//! Runs every kind of lock as an ACL user with one permission removed, on any type of node.

use std::{collections::BTreeSet, thread};

use quorlock::{
    Builder, Fencing, FindingKind, LockRequest, Locker,
    internal::acl::{FEATURES, Permission, Scope},
    testing::{Answer, Server},
};
use test_support::{eventually, keys, on_all, secs, unhurried};

/// The rules that the first release documented.
pub(crate) const FIRST_RELEASE: &str = "+set +get +del +pexpire +eval +evalsha +script|load +info +hello \
    +auth +client|setname +client|tracking +client|caching +pttl +select +exists +hget +hmget \
    +hset +time";

/// The rules that the second release added, for clusters too.
pub(crate) const SECOND_RELEASE: &str = "+scan +getrange +mget +client|getredir +cluster|slots";

/// A node under test.
pub(crate) struct Node<'a> {
    pub(crate) url: String,
    /// Its masters.
    pub(crate) servers: &'a [Server],
    /// The parts of the permission table that apply to it.
    pub(crate) scopes: &'a [Scope],
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Plain,
    Shared,
    Downgraded,
    Multi,
    Slots,
    Permit,
}

/// Returns every valid combination of lock kind and fencing.
pub(crate) fn locks() -> impl Iterator<Item = (Kind, bool)> {
    let kinds = [Kind::Plain, Kind::Shared, Kind::Downgraded, Kind::Multi, Kind::Slots];
    kinds.into_iter().flat_map(|kind| [(kind, false), (kind, true)]).chain([(Kind::Permit, false)])
}

impl Node<'_> {
    pub(crate) fn builder(&self) -> Builder {
        unhurried().node(&self.url).user("q").password("pw").key_prefix("locks/").ttl(secs(600))
    }

    /// Connects a holder and a contender.
    pub(crate) fn connect(&self) -> Result<[Locker; 2], String> {
        let connect = || self.builder().connect().map_err(|error| error.to_string());
        Ok([connect()?, connect()?])
    }

    /// Returns the user's connections, each as its server's port and its client ID.
    pub(crate) fn connections(&self) -> BTreeSet<(u16, String)> {
        let mut connections = BTreeSet::new();
        for server in self.servers {
            let Answer::Text(clients) = server.command(&["CLIENT", "LIST"]).unwrap() else {
                panic!("no list");
            };
            let own = clients.lines().filter(|line| line.split(' ').any(|it| it == "user=q"));
            let ids = own.filter_map(|line| line.split(' ').next());
            connections.extend(ids.map(|id| (server.port(), id.to_owned())));
        }
        assert!(!connections.is_empty(), "the user is not connected");
        connections
    }

    /// Replaces the user's permissions with `rules`.
    pub(crate) fn grant(&self, rules: &str) {
        let command = format!("ACL SETUSER q reset resetchannels on >pw ~locks/* -@all {rules}");
        on_all(self.servers, &command.split_whitespace().collect::<Vec<_>>());
    }

    /// Grants all permissions in the table except `removed`.
    pub(crate) fn grant_all_except(&self, removed: &str) {
        let rules: Vec<_> = self.rules().filter(|rule| rule != removed).collect();
        self.grant(&rules.join(" "));
    }

    /// Asserts for each removed permission that every lock works or is refused with its name.
    pub(crate) fn assert_each_permission(&self) {
        for removed in self.rules().chain(["nothing".into()]) {
            println!("without {removed}");
            self.grant_all_except(&removed);
            on_all(self.servers, &["SCRIPT", "FLUSH"]);
            let lockers = self.connect();
            for lock in locks() {
                let result = lockers.clone().and_then(|lockers| self.exercise(&lockers, lock));
                assert_eq!(result.is_err(), self.needs(lock, &removed), "{lock:?}: {result:?}");
                if let Err(error) = result {
                    assert!(names(&error, &removed), "{lock:?}: {error}");
                }
            }
            self.assert_check_reports(&removed);
        }
    }

    /// Acquires, contends for, extends and releases a lock. Returns the error of an early refusal.
    ///
    /// Panics if a later step fails or a lock key remains.
    pub(crate) fn exercise(&self, lockers: &[Locker; 2], lock: (Kind, bool)) -> Result<(), String> {
        // An existing counter would hide the commands that only its creation needs.
        for server in self.servers {
            for key in keys(server).iter().filter(|key| key.ends_with(":fencing-counter")) {
                server.command(&["DEL", key]).unwrap();
            }
        }
        let result = Self::lifecycle(lockers, lock);
        assert!(lockers.iter().all(|locker| locker.flush(secs(60)) == 0), "{lock:?}");
        let auxiliary = [":fencing-counter", ":somebody-waits", "quorlock:"];
        // A waiter's reservation may remain for 0.75 s. A leaked lock would outlast the wait.
        eventually(&format!("no key of {lock:?} remains"), || {
            let mut left = self.servers.iter().flat_map(keys);
            left.all(|key| auxiliary.iter().any(|part| key.contains(part)))
        });
        result
    }

    fn lifecycle([locker, other]: &[Locker; 2], lock: (Kind, bool)) -> Result<(), String> {
        let (kind, is_fenced) = lock;
        let mut first = request(locker, lock).try_acquire().map_err(|error| error.to_string())?;
        if kind == Kind::Downgraded
            && let Err(error) = first.downgrade(secs(600))
        {
            first.extend(secs(600)).unwrap();
            first.release().unwrap();
            return Err(error.to_string());
        }
        let (joining, blocked) = match kind {
            Kind::Plain | Kind::Multi => (None, kind),
            Kind::Shared | Kind::Downgraded => (Some(Kind::Shared), Kind::Plain),
            Kind::Slots | Kind::Permit => (Some(kind), kind),
        };
        let second = joining.map(|kind| request(locker, (kind, is_fenced)).try_acquire().unwrap());
        let blocked = request(other, (blocked, is_fenced));
        let error = blocked.clone().try_acquire().unwrap_err();
        assert!(error.is_contended(), "{lock:?}: {error}");
        // After recent contention, a waiter joins the queue without an attempt.
        let waits = || other.stats().map(|stats| stats.contended + stats.queued).unwrap();
        let before = waits();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| blocked.timeout(secs(60)).acquire().unwrap());
            eventually("the waiter is refused or queued", || waits() > before);
            for guard in [first].into_iter().chain(second) {
                guard.extend(secs(600)).unwrap();
                guard.release().unwrap();
            }
            let guard = waiter.join().unwrap();
            guard.extend(secs(600)).unwrap();
            guard.release().unwrap();
        });
        Ok(())
    }

    /// Returns the expected outcome, written independently of the table.
    fn needs(&self, (kind, is_fenced): (Kind, bool), rule: &str) -> bool {
        let has_list = matches!(kind, Kind::Shared | Kind::Downgraded | Kind::Permit);
        match rule {
            "+set" | "+get" | "+del" | "+pexpire" | "+cluster|slots" => true,
            "+eval" | "+info" | "+time" if self.scopes.contains(&Scope::Failover) => true,
            "+hget" | "+hmget" | "+hset" | "+info" => is_fenced,
            "+exists" => is_fenced || kind == Kind::Multi,
            "+time" => is_fenced || has_list,
            "+pttl" => has_list,
            "~{locks/*" => is_fenced && kind != Kind::Multi,
            _ => false,
        }
    }

    fn assert_check_reports(&self, removed: &str) {
        let mut findings = self.builder().inspect().unwrap().findings;
        findings.retain(|finding| finding.kind == FindingKind::Rights);
        if ["nothing", "+auth", "+hello", "+select", "+client|setname"].contains(&removed) {
            assert_eq!(findings, []);
        } else {
            assert!(findings.len() == 1 && names(&findings[0].what, removed), "{findings:?}");
        }
    }

    fn rules(&self) -> impl Iterator<Item = String> {
        let applies = |permission: &&Permission| {
            FEATURES
                .iter()
                .any(|it| self.scopes.contains(&it.scope) && it.needs.contains(permission))
        };
        Permission::ALL.iter().filter(applies).map(|permission| permission.rule_for(b"locks/"))
    }
}

fn request(locker: &Locker, (kind, is_fenced): (Kind, bool)) -> LockRequest<'_, Locker> {
    let request = match kind {
        Kind::Plain | Kind::Downgraded => locker.lock("r"),
        Kind::Shared => locker.lock("r").shared(),
        Kind::Multi => locker.lock_all(["{r}a", "{r}b"]),
        Kind::Slots => locker.slots("r", 2),
        Kind::Permit => locker.semaphore("r", 2),
    };
    if is_fenced { request.fencing(Fencing::Confirmed) } else { request }
}

/// Returns `true` if `error` contains the rule, or its command as a server quotes it.
fn names(error: &str, rule: &str) -> bool {
    let command = rule[1..].split('|').next().unwrap();
    error.contains(rule) || error.contains(&format!("'{command}"))
}
