//! The generator's handle to a service process. Dropping it kills the process.

use std::{
    collections::HashMap,
    env,
    ffi::OsString,
    fs,
    io::{BufRead, BufReader, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::{Child, Command},
    thread::sleep,
    time::{Duration, Instant},
};

use crate::{
    Result,
    child::{END_OF_TURN, REQUEST},
    contender::Contender,
    support::samples::Samples,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The sums over one contender's turns.
#[derive(Default)]
pub struct Totals {
    pub requests: usize,
    /// The acquire times of the requests that succeeded.
    pub acquires: Samples,
    pub cpu: Duration,
    pub wake_ups: u64,
}

pub struct Service {
    contender: Contender,
    child: Child,
    channel: BufReader<UnixStream>,
}

impl Service {
    /// Starts a service, and waits until it has handled one request.
    pub fn start(contender: Contender, urls: &[String]) -> Result<Self> {
        let (channel, remote) = UnixStream::pair()?;
        channel.set_read_timeout(Some(TIMEOUT))?;
        channel.set_write_timeout(Some(TIMEOUT))?;
        let child = Command::new(env::current_exe()?)
            .args(["child", contender.name()])
            .args(urls)
            .stdin(OwnedFd::from(remote))
            .spawn()?;
        let mut service = Self { contender, child, channel: BufReader::new(channel) };
        service.turn(&[Duration::ZERO], &mut Totals::default())?;
        Ok(service)
    }

    /// Returns the contender's name and the process ID.
    pub fn label(&self) -> String {
        format!("{}={}", self.contender.name(), self.child.id())
    }

    /// Sends a request at each of the `arrivals`, which count from now, and waits for all of them.
    pub fn turn(&mut self, arrivals: &[Duration], totals: &mut Totals) -> Result<()> {
        let before = self.switches()?;
        let started = Instant::now();
        for arrival in arrivals {
            sleep(arrival.saturating_sub(started.elapsed()));
            self.channel.get_mut().write_all(&[REQUEST])?;
        }
        self.channel.get_mut().write_all(&[END_OF_TURN])?;
        let mut line = String::new();
        if !matches!(self.channel.read_line(&mut line), Ok(1..)) {
            return Err(format!("{} did not finish its turn", self.contender.name()).into());
        }
        for (thread, count) in self.switches()? {
            totals.wake_ups += count - before.get(&thread).unwrap_or(&0);
        }
        let mut times = line.split_whitespace().map(|word| word.parse().map(Duration::from_nanos));
        totals.cpu += times.next().ok_or("the response is empty")??;
        for time in times {
            totals.acquires.add(time?);
        }
        totals.requests += arrivals.len();
        Ok(())
    }

    /// Returns the voluntary context switches of each thread.
    fn switches(&self) -> Result<HashMap<OsString, u64>> {
        let mut counts = HashMap::new();
        for thread in fs::read_dir(format!("/proc/{}/task", self.child.id()))? {
            let thread = thread?;
            // The thread may have exited.
            let Ok(status) = fs::read_to_string(thread.path().join("status")) else { continue };
            let count = status.lines().find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"));
            let count = count.ok_or("the kernel does not count context switches")?;
            counts.insert(thread.file_name(), count.trim().parse()?);
        }
        Ok(counts)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
