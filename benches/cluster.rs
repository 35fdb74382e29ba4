//! Measures the overhead of using a Redis Cluster as a node. Compares a single-node lock on a plain
//! server, on a cluster master addressed directly, and on clusters of one and three masters, in
//! interleaved rounds.
//!
//! Run with `cargo bench --bench cluster [ROUNDS]`.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // Casts only compute printed statistics.

mod support;

use std::{error::Error, time::Duration};

use quorlock::{Builder, testing::Server};
use support::{
    contenders::{Blocking, Contender, Local},
    numeric_arg,
    report::Section,
    rounds::{Contenders, measure, tabulate},
};
use test_support::cluster::Cluster;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A function that connects a contender to the node at a URL.
type Connect = fn(&str) -> Result<Box<dyn Contender>>;

fn tolerant_builder(url: &str) -> Builder {
    Builder::new().node(url).node_timeout(Duration::from_secs(10))
}

fn main() -> Result<()> {
    let rounds = numeric_arg(0, 20_000, 20);
    let mut section = Section::new("cluster", "Redis Cluster");
    section.paragraph(format!(
        "A lock on a single node, which is a standalone server or a cluster. {rounds} samples per row."
    ));
    // Each contender gets its own server, because a server that is used more often replies faster.
    let plain = [Server::start()?, Server::start()?];
    let clusters = [1, 1, 3].map(|masters| Cluster::start(masters, &[]));
    let urls = [
        ("standalone", plain[0].tcp_url()),
        ("standalone (repeat)", plain[1].tcp_url()),
        ("cluster master, direct", clusters[0].servers[0].tcp_url()),
        ("cluster, 1 master", clusters[1].url_by(&[0])),
        ("cluster, 3 masters", clusters[2].url()),
    ];
    let local: Connect =
        |url| Ok(Box::new(Local::new(tolerant_builder(url).connect_local()?)) as _);
    let blocking: Connect =
        |url| Ok(Box::new(Blocking::new(tolerant_builder(url).connect()?)) as _);
    let ways: [(&str, Connect); 2] = [("LocalLocker", local), ("Locker", blocking)];
    for (name, connect) in ways {
        let contenders = urls.iter().map(|(name, url)| Ok((*name, connect(url)?)));
        let runs = measure(contenders.collect::<Result<Contenders>>()?, rounds)?;
        tabulate(&mut section, name, &runs);
    }
    section.finish()
}
