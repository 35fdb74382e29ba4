//! The parent's handle to a generator process.
//!
//! Every response has a timeout, and dropping the handle kills the process. A load that has
//! collapsed therefore ends on time and leaves no client behind.

use std::{
    env,
    io::{BufRead, BufReader, Write},
    ops::Range,
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::{Child, Command},
    thread::sleep,
    time::Duration,
};

use crate::{
    Result,
    generator::workload::Workload,
    nodes::Deployment,
    support::{
        is_test,
        samples::{Samples, Sorted},
    },
};

/// A limit above the longest request, an exclusive hold with its wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit for `--test`, which runs unoptimized on a busy machine.
const RESPONSE_TIMEOUT_TEST: Duration = Duration::from_secs(60);

/// The version of the library in a generator.
#[derive(Clone, Copy)]
pub enum Version {
    Current,
    Release,
}

impl Version {
    /// Returns the space-separated `urls` in a form that this version accepts. The baseline has no
    /// start-up quarantine by default, and rejects the parameter that turns it off.
    fn adapt(self, urls: &str) -> String {
        match self {
            Self::Release if !is_test() => urls.replace("startup_quarantine=false", ""),
            _ => urls.into(),
        }
    }
}

/// A generator's totals since its start, and its present backlog.
pub struct Counters {
    pub seconds: f64,
    pub grants: f64,
    /// The failed acquires, each of which was repeated.
    pub errors: f64,
    pub backlog: f64,
    /// The sum of all holders' times on the contended name.
    pub seconds_held: f64,
    pub holders_max: f64,
}

pub struct Generator {
    child: Child,
    channel: BufReader<UnixStream>,
}

impl Generator {
    /// Empties the servers, starts a generator, and waits until its lockers are connected.
    pub fn start(version: Version, workload: Workload, nodes: &Deployment) -> Result<Self> {
        nodes.reset()?;
        let program = match version {
            Version::Release if !is_test() => env::var_os("QUORLOCK_LOAD_RELEASE")
                .ok_or("the baseline release is not built; run `make load`")?,
            _ => env::current_exe()?.into(),
        };
        let (channel, remote) = UnixStream::pair()?;
        let timeout = if is_test() { RESPONSE_TIMEOUT_TEST } else { RESPONSE_TIMEOUT };
        channel.set_read_timeout(Some(timeout))?;
        let child = Command::new(program)
            .args(["generate", &workload.to_string()])
            .args(nodes.zones.iter().map(|urls| version.adapt(urls)))
            .stdin(OwnedFd::from(remote.try_clone()?))
            .stdout(OwnedFd::from(remote))
            .spawn()?;
        let mut generator = Self { child, channel: BufReader::new(channel) };
        generator.counters()?;
        Ok(generator)
    }

    /// Starts `tasks` callers that never pause.
    pub fn saturate(&mut self, tasks: usize) -> Result<()> {
        self.request(&format!("saturate {tasks}")).map(drop)
    }

    /// Starts `rate` arrivals per second for `length`. The seed determines their times.
    pub fn offer(&mut self, rate: f64, length: Duration, seed: usize) -> Result<()> {
        self.request(&format!("offer {rate} {} {seed}", length.as_secs_f64())).map(drop)
    }

    /// Starts arrivals like [`Self::offer`], and interrupts them during `gap`.
    pub fn offer_with_gap(
        &mut self,
        rate: f64,
        length: Duration,
        gap: Range<Duration>,
    ) -> Result<()> {
        let [length, start, end] = [length, gap.start, gap.end].map(|time| time.as_secs_f64());
        self.request(&format!("offer-with-gap {rate} {length} {start} {end}")).map(drop)
    }

    /// Ends the load, and cancels the requests that are not complete after `limit`.
    pub fn drain(&mut self, limit: Duration) -> Result<()> {
        self.request(&format!("drain {}", limit.as_secs_f64())).map(drop)
    }

    /// Takes the lock exclusively for `length`, and returns after its release.
    pub fn hold(&mut self, length: Duration) -> Result<()> {
        self.request(&format!("hold {}", length.as_secs_f64())).map(drop)
    }

    pub fn counters(&mut self) -> Result<Counters> {
        match self.request("counters")?[..] {
            [seconds, grants, errors, backlog, seconds_held, holders_max] => {
                Ok(Counters { seconds, grants, errors, backlog, seconds_held, holders_max })
            }
            _ => Err("the generator's counters are incomplete".into()),
        }
    }

    /// Returns the grants per second during the next `window`.
    pub fn rate(&mut self, window: Duration) -> Result<f64> {
        let before = self.counters()?;
        sleep(window);
        let after = self.counters()?;
        Ok((after.grants - before.grants) / (after.seconds - before.seconds))
    }

    /// Sends a request whose response is one number.
    pub fn number(&mut self, request: &str) -> Result<f64> {
        Ok(self.request(request)?.pop().ok_or("the generator's response is empty")?)
    }

    /// Sends a request whose response is a list of times.
    pub fn times(&mut self, request: &str) -> Result<Sorted> {
        let mut samples = Samples::default();
        for seconds in self.request(request)? {
            samples.add(Duration::from_secs_f64(seconds));
        }
        if samples.len() == 0 { Err(format!("no {request}").into()) } else { Ok(samples.sorted()) }
    }

    /// Sends a request, and returns the numbers of its response.
    pub fn request(&mut self, request: &str) -> Result<Vec<f64>> {
        writeln!(self.channel.get_mut(), "{request}")?;
        let mut line = String::new();
        if !matches!(self.channel.read_line(&mut line), Ok(1..)) {
            return Err(format!("the generator did not respond to `{request}`").into());
        }
        let numbers = line.strip_prefix("ok ").ok_or_else(|| line.trim())?;
        numbers.split_whitespace().map(|number| Ok(number.parse()?)).collect()
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
