//! Plans, which describe the faults that a proxy applies to a connection.

use std::time::Duration;

/// The faults to apply to one connection.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub accept: Accept,
    /// Faults in the direction from the client to the server.
    pub up: Flow,
    /// Faults in the direction from the server to the client.
    pub down: Flow,
}

/// The way in which the proxy handles a new connection.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Accept {
    /// Connect to the server and forward data.
    #[default]
    Connect,
    /// Keep the connection open, but never read from it or connect to the server.
    Silent,
    /// Reset the connection immediately.
    Reset,
}

/// The faults to apply in one direction. Offsets count from the connection's first byte.
#[derive(Clone, Debug, Default)]
pub struct Flow {
    /// Time for which the proxy holds back the bytes of each read before it forwards them.
    pub delay: Duration,
    /// If set, bytes are forwarded one at a time at this interval.
    pub trickle: Option<Duration>,
    /// Byte offset at which forwarding pauses until the test sets other faults for the connection.
    pub stall_after: Option<usize>,
    /// Offset at which to close the connection, and how to close it.
    pub cut_after: Option<(usize, Cut)>,
    /// Whether to discard the data instead of forwarding it.
    pub swallow: bool,
    /// Offset at which to insert extra bytes, and the bytes to insert.
    pub inject: Option<(usize, Vec<u8>)>,
    #[cfg(feature = "internals")]
    pub chaos: Option<Chaos>,
}

/// The way in which to close a connection: with a TCP FIN or a reset.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[cfg_attr(not(feature = "internals"), allow(dead_code))] // no `Fault` cuts at an offset
pub enum Cut {
    Fin,
    Rst,
}

/// Settings for random faults: delays, long stalls and closed connections. For each chunk of bytes
/// that the proxy reads, it decides independently which faults to apply.
#[cfg(feature = "internals")]
#[derive(Clone, Copy, Debug)]
pub struct Chaos {
    pub seed: u64,
    pub delay_max: Duration,
    /// Probability per thousand that a chunk stalls, and the extra delay if it does.
    pub stall: (u64, Duration),
    /// Probability per thousand that the connection is cut in the middle of a chunk.
    pub cut: u64,
}

impl Plan {
    /// Returns a plan that keeps connections open but forwards nothing.
    pub fn silent() -> Self {
        let stall = Flow { stall_after: Some(0), ..Flow::default() };
        Self { accept: Accept::Silent, up: stall.clone(), down: stall }
    }

    /// Returns a plan that adds `delay` to each round trip, half in each direction.
    pub fn delay(delay: Duration) -> Self {
        let half = Flow { delay: delay / 2, ..Flow::default() };
        Self { up: half.clone(), down: half, ..Self::default() }
    }

    #[cfg(feature = "internals")]
    pub fn up(up: Flow) -> Self {
        Self { up, ..Self::default() }
    }

    #[cfg(feature = "internals")]
    pub fn down(down: Flow) -> Self {
        Self { down, ..Self::default() }
    }

    /// Returns the faults for one direction: towards the server if `direction` is 0, and towards
    /// the client if it is 1.
    pub(super) fn flow_mut(&mut self, direction: usize) -> &mut Flow {
        if direction == 0 { &mut self.up } else { &mut self.down }
    }
}

impl Flow {
    /// Returns how many of the `len` bytes at `offset` can be written before the next fault
    /// applies.
    pub(super) fn next_stop(&self, offset: usize, len: usize) -> usize {
        let stops = [
            self.trickle.map(|_| offset + 1),
            self.stall_after,
            self.cut_after.map(|(at, _)| at),
            self.inject.as_ref().map(|(at, _)| *at),
        ];
        let ahead = stops.into_iter().flatten().filter(|stop| *stop > offset);
        ahead.map(|stop| stop - offset).min().unwrap_or(len).min(len)
    }
}
