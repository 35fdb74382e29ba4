//! Compares libraries by throughput and client CPU per acquire/release pair, with many callers
//! sharing one client.

use std::time::Duration;

use quorlock::testing::Servers;

use crate::{Result, peer::Peer, report::Section, support::is_test, usage::Pairs};

const CALLERS: usize = 64;

pub fn measure(section: &mut Section) -> Result<()> {
    let rounds = if is_test() { 1 } else { 4 };
    section.paragraph(format!(
        "{CALLERS} concurrent callers share one client and lock distinct resources, in {rounds} \
         alternating runs of 1 s."
    ));
    let servers = Servers::start(5)?;
    let mut peers = Peer::start_all(&test_support::bare_urls(&servers))?;
    // A library's total is `None` once it has failed.
    let mut totals = vec![Some(Pairs::default()); peers.len()];
    for _ in 0..rounds {
        for (peer, total) in peers.iter_mut().zip(&mut totals) {
            let Some(sum) = total else { continue };
            match peer.many(CALLERS, Duration::from_secs(1)) {
                Ok(pairs) => sum.add(pairs),
                Err(failure) => {
                    eprintln!("{} failed: {failure}", peer.name);
                    *total = None;
                }
            }
        }
    }
    let row = |(peer, total): (&Peer, Option<Pairs>)| match total {
        Some(it) => {
            vec![peer.name.into(), format!("{:.0}", it.rate()), format!("{:.0}", it.cost())]
        }
        None => vec![peer.name.into(), "fails".into()],
    };
    let rows: Vec<_> = peers.iter().zip(totals).map(row).collect();
    section.table(&["library", "pairs/s", "client CPU per pair (µs)"], &rows);
    Ok(())
}
