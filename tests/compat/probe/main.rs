//! A library client that the tests control through standard input. It is compiled once per version.
//!
//! The arguments are node URLs, or `--sharded` followed by pairs of a group name and a URL.
//! `--label NAME` may come first. The probe prints `ready` once it is connected, then answers each
//! command with one line:
//!
//! | Command | Reply |
//! | --- | --- |
//! | `try KIND RESOURCE...` | `held`, followed by the fencing token if there is one, or `taken` |
//! | `wait KIND RESOURCE...` | as for `try`, but waits for up to a minute |
//! | `brief KIND RESOURCE...` | as for `try`, but waits for a second |
//! | `extend`, `release` | `ok`; applies to all locks that the probe holds |
//! | `metrics`, `stats` | JSON |
//! | `waiters RESOURCE` | the resource's wait queue, as JSON |
//!
//! Any failure is answered with `error` and a description.
//!
//! With `--results` and the paths of Unix sockets, it prints the lines of `results` and exits.

mod recorder;
mod results;
mod signatures;

use std::{env, error::Error, io, time::Duration};

use quorlock::{AcquireError, Builder, Fencing, LockGuard, Locker, RestartGuard, ShardedLocker};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Long enough that no lock expires during a test.
const TTL: Duration = Duration::from_secs(600);
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of permits of a semaphore, and of slots.
const CAPACITY: u32 = 2;

enum Client {
    Plain(Locker),
    Sharded(ShardedLocker),
}

struct Probe {
    client: Client,
    builder: Builder,
    guards: Vec<LockGuard>,
    leaders: Vec<quorlock::Leader>,
}

fn main() -> Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    if args[0] == "--results" {
        results::print(&args[1..]);
        return Ok(());
    }
    recorder::install();
    let (builder, args) = configure(&args);
    let mut probe = Probe {
        builder: builder.clone().nodes(args),
        client: connect(builder, args)?,
        guards: Vec::new(),
        leaders: Vec::new(),
    };
    println!("ready");
    for line in io::stdin().lines() {
        let line = line?;
        match probe.execute(&line.split(' ').collect::<Vec<_>>()) {
            Ok(reply) => println!("{reply}"),
            Err(error) if matches!(error.downcast_ref(), Some(AcquireError::Contended(_))) => {
                println!("taken");
            }
            Err(error) => println!("error {}", error.to_string().replace('\n', " ")),
        }
    }
    Ok(())
}

/// Returns the settings, and the arguments that name the nodes.
fn configure(args: &[String]) -> (Builder, &[String]) {
    let builder = Builder::new()
        .key_prefix("locks/")
        .restart_guard(RestartGuard::AfterChange)
        .ttl(TTL)
        .node_timeout(NODE_TIMEOUT)
        .connect_timeout(NODE_TIMEOUT)
        .resource_in_metrics(|_| Some("any".into()));
    match args {
        [flag, label, nodes @ ..] if flag == "--label" => (builder.label(&**label), nodes),
        nodes => (builder, nodes),
    }
}

fn connect(builder: Builder, args: &[String]) -> Result<Client> {
    Ok(match args {
        [flag, groups @ ..] if flag == "--sharded" => {
            let sharded = ShardedLocker::builder().settings(builder);
            let sharded = groups.chunks(2).fold(sharded, |it, pair| it.group(&pair[0], &pair[1..]));
            Client::Sharded(sharded.connect()?)
        }
        urls => Client::Plain(builder.nodes(urls).connect()?),
    })
}

impl Probe {
    fn execute(&mut self, command: &[&str]) -> Result<String> {
        match (command, &self.client) {
            (["try", kind, resources @ ..], _) => return self.acquire(kind, resources, None),
            (["brief", kind, resources @ ..], _) => {
                return self.acquire(kind, resources, Some(Duration::from_secs(1)));
            }
            (["wait", kind, resources @ ..], _) => {
                return self.acquire(kind, resources, Some(Duration::from_secs(60)));
            }
            (["extend"], _) => self.guards.iter().try_for_each(|it| it.extend(TTL).map(drop))?,
            (["release"], _) => {
                self.leaders.clear();
                self.guards.drain(..).try_for_each(LockGuard::release)?;
            }
            (["metrics"], _) => return Ok(recorder::to_json()),
            (["stats"], Client::Plain(locker)) => {
                return Ok(serde_json::to_string(&locker.stats())?);
            }
            (["waiters", resource], Client::Plain(_)) => {
                let nodes = self.builder.clone().status(resource)?;
                return Ok(serde_json::to_string(&quorlock::NodeStatus::waiters(&nodes))?);
            }
            _ => return Err(format!("unknown command {command:?}").into()),
        }
        Ok("ok".into())
    }

    fn acquire(&mut self, kind: &str, names: &[&str], wait: Option<Duration>) -> Result<String> {
        let (kind, fencing) = match kind.strip_prefix("fenced-") {
            Some(kind) => (kind, Fencing::Confirmed),
            None if kind == "one-round-trip" => ("exclusive", Fencing::OneRoundTrip),
            None => (kind, Fencing::Off),
        };
        let name = names[0];
        let request = match (kind, &self.client) {
            ("exclusive", Client::Sharded(locker)) => locker.lock(name),
            ("exclusive" | "downgraded", Client::Plain(locker)) => locker.lock(name),
            (_, Client::Plain(locker)) => match kind {
                "shared" => locker.lock(name).shared(),
                "permit" => locker.semaphore(name, CAPACITY),
                "slot" => locker.slots(name, CAPACITY),
                "only-permit" => locker.semaphore(name, 1),
                "only-slot" => locker.slots(name, 1),
                "multi" => locker.lock_all(names.iter().copied()),
                "leader" => {
                    let leader = locker.lock(name.to_owned()).campaign()?;
                    let term = match leader.elected(wait.unwrap_or(Duration::from_millis(100))) {
                        // A campaign has no single attempt, so `try` ends with a timeout.
                        Err(AcquireError::DeadlineExceeded(_)) => return Ok("taken".into()),
                        result => result?,
                    };
                    self.leaders.push(leader);
                    return Ok(format!("held {}", term.fencing_token()));
                }
                _ => return Err(format!("unknown kind {kind}").into()),
            },
            _ => return Err(format!("unknown kind {kind}").into()),
        };
        let request = request.fencing(fencing);
        let guard = match wait {
            Some(timeout) => request.timeout(timeout).acquire()?,
            None => request.try_acquire()?,
        };
        let reply = guard.fencing_token().map_or("held".into(), |token| format!("held {token}"));
        self.guards.push(guard);
        if let ("downgraded", Some(guard)) = (kind, self.guards.last_mut()) {
            guard.downgrade(TTL)?;
        }
        Ok(reply)
    }
}
