//! Workers that share jobs. The lock holder does the job, and the database uses fencing tokens to
//! reject a worker that has lost the lock without noticing.
//!
//! Worker Ann is stopped in the middle of a job, as if her machine were suspended. Worker Bob does
//! the job instead, and Ann's write is rejected when she resumes.
//!
//! The example starts three local servers and creates a database. Run it with
//! `cargo run --bin worker -- orders.db`.

use std::{env, process::Command, time::Duration};

use quorlock::{Fencing, Locker, testing::Servers};
use rusqlite::Connection;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};
use service::{Result, migration::migrate, orders::Orders};

/// Ships an order under its lock. Returns `true` if this worker shipped it.
fn ship(locker: &Locker, orders: &mut impl Orders, id: &str, work: fn() -> String) -> Result<bool> {
    let request = locker.lock(format!("orders/{id}")).timeout(Duration::from_secs(60));
    let guard = request.ttl(Duration::from_secs(2)).acquire()?;
    let fence = guard.fencing_token().ok_or("the locker must enable fencing")?;
    if orders.read(id, fence)?.is_none_or(|state| state != "open") {
        return Ok(false);
    }
    let state = work();
    orders.write(id, fence, &state)
}

fn main() -> Result<()> {
    let mut arguments = env::args().skip(1);
    let path = arguments.next().ok_or("which database?")?;
    let mut database = Connection::open(&path)?;
    let nodes: Vec<_> = arguments.collect();
    let builder = Locker::builder().fencing(Fencing::OneRoundTrip);
    if !nodes.is_empty() {
        return ann(&builder.nodes(nodes).connect()?, &mut database);
    }

    let servers = Servers::start(3)?;
    let bob = builder.nodes(servers.tcp_urls()).connect()?;
    migrate(&bob, &mut database)?;
    database.execute("INSERT OR REPLACE INTO orders (id, state) VALUES ('42', 'open')", ())?;

    let mut ann = Command::new(env::current_exe()?).arg(path).args(servers.tcp_urls()).spawn()?;
    let pid = Pid::from_child(&ann);
    waitpid(Some(pid), WaitOptions::UNTRACED)?; // Wait until Ann has stopped.
    let shipped = ship(&bob, &mut database, "42", || "shipped by bob".into());
    kill_process(pid, Signal::CONT)?;
    if !ann.wait()?.success() || !shipped? {
        return Err("bob did not ship the order".into());
    }
    let state: String = database.query_row("SELECT state FROM orders", (), |row| row.get(0))?;
    println!("order 42 is {state}");
    Ok(())
}

/// Runs worker Ann, in a child process that stops itself while it holds the lock.
fn ann(locker: &Locker, database: &mut Connection) -> Result<()> {
    let work = || {
        println!("ann holds the lock and is paused");
        kill_process(getpid(), Signal::STOP).expect("a process may stop itself");
        println!("ann resumes and writes");
        "shipped by ann".into()
    };
    if ship(locker, database, "42", work)? {
        return Err("ann overwrote bob's write".into());
    }
    println!("the write is rejected: its fencing token is stale");
    Ok(())
}
