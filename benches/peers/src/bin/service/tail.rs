//! Measures acquires under packet loss, on connections that carry one request at a time.
//!
//! A busy connection would hide the stall, because its next request reveals the lost packet. The
//! load is light, so the contenders run at the same time.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::testing::{Server, random::Random};
use tokio::runtime::{Builder, Runtime};

use crate::{
    Result,
    contender::{Client, Contender},
    loss,
    support::{
        report::Section,
        samples::{Samples, Sorted, millis},
    },
};

const CONTENDERS: [Contender; 3] = [Contender::Rslock, Contender::Default, Contender::Thread];
const HOLD: Duration = Duration::from_millis(1);
/// rslock's default delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub struct Load {
    pub name: &'static str,
    nodes: usize,
    names: Names,
    /// The packets that are lost, per thousand.
    permille: u32,
    figures: &'static [Figure],
    pub time: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum Names {
    NewForEachRequest,
    OneForAll,
}

/// The name of a statistic, and the function that formats it.
type Figure = (&'static str, fn(&Sorted) -> String);
const MEAN: Figure = ("mean", |times| times.format_mean(millis));
const P99: Figure = ("p99", |times| times.format_p99(millis));
const P999: Figure = ("p99.9", |times| times.format_p999(millis));

impl Load {
    /// Every load, each long enough for its figures.
    pub const ALL: [Self; 6] = [
        Self::new("tail-one-1", 1, Names::NewForEachRequest, 10, &[P99], 8),
        Self::new("tail-one-0.1", 1, Names::NewForEachRequest, 1, &[P999], 25),
        Self::new("tail-three-1", 3, Names::NewForEachRequest, 10, &[P999], 32),
        Self::new("tail-contended", 1, Names::OneForAll, 0, &[MEAN, P99], 15),
        Self::new("tail-contended-0.1", 1, Names::OneForAll, 1, &[P99], 25),
        Self::new("tail-contended-1", 1, Names::OneForAll, 10, &[MEAN], 40),
    ];

    const fn new(
        name: &'static str,
        nodes: usize,
        names: Names,
        permille: u32,
        figures: &'static [Figure],
        seconds: u64,
    ) -> Self {
        Self { name, nodes, names, permille, figures, time: Duration::from_secs(seconds) }
    }

    fn clients(&self) -> u64 {
        match self.names {
            Names::NewForEachRequest => 20,
            Names::OneForAll => 8,
        }
    }

    fn label(&self) -> String {
        let place = match (self.names, self.nodes) {
            (Names::OneForAll, _) => "contended".to_owned(),
            (Names::NewForEachRequest, 1) => "1 node".to_owned(),
            (Names::NewForEachRequest, nodes) => format!("{nodes} nodes"),
        };
        format!("{place}, {} % loss", f64::from(self.permille) / 10.0)
    }
}

/// Measures `loads` for the `selected` contenders that take part, and adds their table.
pub fn report(
    loads: &[Load],
    selected: &[Contender],
    servers: &[Server],
    section: &mut Section,
) -> Result<()> {
    let contenders: Vec<_> = CONTENDERS.into_iter().filter(|it| selected.contains(it)).collect();
    let mut rows = Vec::new();
    for load in loads {
        eprintln!("{}", load.name);
        let times = measure(load, &contenders, &servers[..load.nodes])?;
        for (name, format) in load.figures {
            let mut row = vec![format!("{}: {name}", load.label())];
            row.extend(times.iter().map(format));
            rows.push(row);
        }
    }
    section.paragraph(
        "In the next table, the kernel drops packets at random. Each client has its own \
         connections, holds a lock for 1 ms, and then pauses for 20 to 40 ms. Twenty clients lock \
         new names, or eight contend for one lock on one node. The contenders run at the same \
         time, and rslock's retries are unlimited.",
    );
    let mut columns = vec!["acquire with loss (ms)"];
    columns.extend(contenders.iter().map(|contender| contender.name()));
    section.table(&columns, &rows);
    Ok(())
}

/// Returns the acquire times of each contender.
fn measure(load: &Load, contenders: &[Contender], servers: &[Server]) -> Result<Vec<Sorted>> {
    let urls: Vec<_> = servers.iter().map(Server::tcp_url).collect();
    let mut callers = Vec::new();
    for (column, contender) in contenders.iter().enumerate() {
        for _ in 0..load.clients() {
            callers.push((column, Caller::connect(*contender, callers.len(), &urls)?));
        }
    }
    loss::start(load.permille)?;
    let mut times = vec![Samples::default(); contenders.len()];
    thread::scope(|scope| -> Result<()> {
        let mut threads = Vec::new();
        for (column, caller) in &callers {
            threads.push((*column, scope.spawn(|| caller.runtime.block_on(caller.run(load)))));
        }
        for (column, thread) in threads {
            times[column].extend(thread.join().expect("no caller panics")?);
        }
        Ok(())
    })?;
    loss::stop()?;
    Ok(times.into_iter().map(Samples::sorted).collect())
}

/// One client with a runtime of its own.
struct Caller {
    contender: Contender,
    id: usize,
    client: Client,
    runtime: Runtime,
}

impl Caller {
    fn connect(contender: Contender, id: usize, urls: &[String]) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let mut client = runtime.block_on(contender.connect(urls))?;
        if let Client::Rslock(manager) = &mut client {
            manager.set_retry(u32::MAX, RETRY_DELAY);
        }
        // rslock connects at its first request.
        runtime.block_on(client.handle(&format!("warm-up/{id}"), async {}))?;
        Ok(Self { contender, id, client, runtime })
    }

    async fn run(&self, load: &Load) -> Result<Samples> {
        let mut random = Random(self.id as u64);
        let mut times = Samples::default();
        let started = Instant::now();
        while started.elapsed() < load.time {
            tokio::time::sleep(Duration::from_micros(random.between(20_000, 40_000))).await;
            let name = match load.names {
                Names::NewForEachRequest => format!("{}/{}/{}", load.name, self.id, times.len()),
                Names::OneForAll => format!("{}/{}", load.name, self.contender.name()),
            };
            // tokio's timer would round the hold up to 2 ms.
            times.add(self.client.handle(&name, async { thread::sleep(HOLD) }).await?);
        }
        Ok(times)
    }
}
