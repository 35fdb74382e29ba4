//! The start that a client proposes for a new fencing counter.
//!
//! Counters that start from each node's own clock never agree. A node therefore starts from the
//! client's proposal if that is 0 to 50 ms ahead of its clock (`lua/parts/count.lua`). A bad proposal
//! only costs a confirmation round.

/// Returns a start that as many nodes as possible will accept, or zero if no clock is known.
/// `clocks` are the nodes' expected times on the acquire's arrival, in microseconds.
pub(crate) fn propose_start(clocks: &[u64]) -> u64 {
    let agreeing = |slowest: u64| {
        let near = move |clock: &u64| clock.checked_sub(slowest).is_some_and(|it| it <= SPREAD_MAX);
        clocks.iter().copied().filter(near)
    };
    let slowest = clocks.iter().copied().max_by_key(|clock| (agreeing(*clock).count(), *clock));
    slowest.map_or(0, |slowest| {
        let fastest = agreeing(slowest).max().unwrap_or(slowest);
        // The acquire script is faster if the start ends in a zero.
        fastest.saturating_add(LEAD_MIN).max(slowest.saturating_add(LEAD)) / 10 * 10
    })
}

/// The lead over clocks that agree. The acquire may be delayed by this much.
const LEAD: u64 = 30_000;

/// The least lead over the fastest clock.
const LEAD_MIN: u64 = 10_000;

/// The widest spread of clocks that can all accept one proposal.
const SPREAD_MAX: u64 = 50_000 - LEAD_MIN;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_suits_the_most_clocks() {
        for (millis, expected) in [
            (&[][..], 0),
            (&[100, 101, 99], 129),
            (&[85, 100, 115], 125),
            (&[100, 9000, 101], 130),
            (&[100, 1, 101], 130),
        ] {
            let clocks: Vec<u64> = millis.iter().map(|it| it * 1000).collect();
            assert_eq!(propose_start(&clocks), expected * 1000, "{millis:?}");
        }
        assert_eq!(propose_start(&[1_234]), 31_230);
    }
}
