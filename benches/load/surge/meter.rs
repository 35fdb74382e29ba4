//! Turns the counts of each phase and the servers' usage into figures.

use std::{
    mem,
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use quorlock::testing::Server;

use super::{Counts, Figures, neighbour::Neighbour};
use crate::{Result, support::usage::server_cpu};

pub struct Meter<'a> {
    servers: &'a [Server],
    neighbour: Neighbour,
    /// The servers' CPU time at `read_at`.
    cpu: Duration,
    read_at: Instant,
}

impl<'a> Meter<'a> {
    pub fn start(servers: &'a [Server]) -> Result<Self> {
        let neighbour = Neighbour::start(&servers[0])?;
        Ok(Self { servers, neighbour, cpu: server_cpu(servers)?, read_at: Instant::now() })
    }

    /// Returns the figures of each of the `phases`, whose counts and length arrive as it ends.
    pub(super) fn read_each(
        mut self,
        phases: Receiver<(Counts, Duration)>,
    ) -> Result<Vec<Figures>> {
        phases.into_iter().map(|(counts, length)| self.read(counts, length)).collect()
    }

    fn read(&mut self, counts: Counts, length: Duration) -> Result<Figures> {
        if let Some(error) = counts.error {
            return Err(format!("a request has failed: {error}").into());
        }
        let neighbour = self.neighbour.take_times()?;
        let cpu_before = mem::replace(&mut self.cpu, server_cpu(self.servers)?);
        let read_before = mem::replace(&mut self.read_at, Instant::now());
        Ok(Figures {
            demand: f64::from(counts.requests) / length.as_secs_f64(),
            rate: f64::from(counts.grants) / length.as_secs_f64(),
            outages: f64::from(counts.outages) / f64::from(counts.requests),
            patient_grants: counts.patient_grants,
            cpu: (self.cpu - cpu_before).div_duration_f64(self.read_at - read_before),
            neighbour,
        })
    }
}
