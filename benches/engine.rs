//! Measures the CPU cost of the protocol without I/O. One iteration is an acquire and a release:
//! encoding and queueing commands, decoding replies, counting votes, and updating timers.
//!
//! Run with `cargo bench --bench engine`.

mod support;

use std::{error::Error, hint::black_box};

use criterion::{BenchmarkId, Criterion};
use quorlock::internal::engine::{Event, Reporting};
use support::{estimates, report::Section};
use test_support::world::{World, spec};

const NODES: [usize; 4] = [1, 3, 5, 7];

fn main() -> Result<(), Box<dyn Error>> {
    let mut criterion = Criterion::default().configure_from_args();
    let mut group = criterion.benchmark_group("engine");
    for nodes in NODES {
        let mut world = warm_world(nodes);
        group.bench_function(BenchmarkId::from_parameter(nodes), |bencher| {
            bencher.iter(|| pair(&mut world));
        });
    }
    group.finish();
    criterion.final_summary();
    if support::is_test() { Ok(()) } else { report() }
}

/// Returns a world whose connections have loaded the release's script, which takes another reply.
fn warm_world(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.engine.acquire(world.now, spec("warm-up"));
    world.carry();
    world.settle();
    let Some(Event::Acquired { grant, .. }) = world.events.pop() else {
        panic!("not acquired");
    };
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.carry();
    world.settle();
    world
}

/// Runs an acquire that all nodes grant, and its release.
fn pair(world: &mut World) {
    let World { engine, now, .. } = world;
    engine.acquire(*now, black_box(spec("orders/42")));
    reply_from_all(world, b"+OK\r\n");
    let Some(Event::Acquired { grant, .. }) = world.engine.poll_event() else {
        panic!("not acquired");
    };
    assert!(!grant.valid_until.since(world.now).is_zero());
    world.engine.release(world.now, grant.lease, Reporting::Awaited);
    reply_from_all(world, b":1\r\n");
    let Some(Event::Released { result: Ok(()), .. }) = world.engine.poll_event() else {
        panic!("not released");
    };
}

/// Drains every node's output and feeds it `reply`, like one driver iteration without the system
/// calls.
fn reply_from_all(world: &mut World, reply: &[u8]) {
    let World { engine, now, .. } = world;
    for node in engine.node_ids() {
        let len = black_box(engine.nodes().outgoing(node)).len();
        assert!(len > 0, "nothing was sent");
        engine.nodes_mut().wrote(*now, node, len);
    }
    black_box(engine.poll_timeout());
    for node in engine.node_ids() {
        engine.handle_input(*now, node, black_box(reply));
        assert!(engine.nodes_mut().poll_close().is_none(), "the reply was not understood");
    }
    black_box(engine.poll_timeout());
}

fn report() -> Result<(), Box<dyn Error>> {
    let mut section = Section::new("engine", "Protocol CPU time");
    section.paragraph("One pair in the protocol core, without I/O, measured by criterion.");
    let mut rows = Vec::new();
    for nodes in NODES.map(|nodes| nodes.to_string()) {
        let nanos = estimates::format_median("engine", &nodes, 1)?;
        rows.push(vec![nodes, nanos]);
    }
    section.table(&["nodes", "pair (ns)"], &rows);
    section.finish()
}
