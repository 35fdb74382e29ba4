//! Counts the client's instructions per acquire and release with callgrind, which must be installed.
//!
//! Run with `cargo bench --bench instructions [PAIRS]`; it starts five servers. Each contender runs
//! in a child process, once for `PAIRS` pairs and once for twice as many. The difference excludes
//! start-up. The last profiles stay in target/bench/callgrind, for `callgrind_annotate`.

mod support;

use std::{env, error::Error, fs, io, path::PathBuf, process::Command};

use quorlock::{Fencing, Locker, testing::Servers};
use support::{
    contenders::{Blocking, Contender, Future, Local, block_on},
    report::Section,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The name of each contender in the report, and on the child's command line.
const CONTENDERS: [(&str, &str); 5] = [
    ("LocalLocker", "local"),
    ("LocalLocker, fenced in one round trip", "fenced"),
    ("Locker, blocking", "blocking"),
    ("Locker, async", "future"),
    ("Locker, 250 concurrent futures", "many"),
];

const RUNS: usize = 5;

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    if let [mode, name, pairs, urls @ ..] = &args[..] {
        if mode == "child" {
            return run_pairs(name, pairs.parse()?, urls);
        }
    }
    let pairs: u64 = support::numeric_arg(0, 1000, 10);
    let servers = Servers::start(5)?;
    let urls = servers.tcp_urls();
    let mut section = Section::new("instructions", "Instruction counts");
    section.paragraph(format!(
        "The client's user-space instructions per pair, counted by callgrind over {pairs} pairs. Each \
         row is the median of {RUNS} alternating runs. The count grows with the number of polls \
         (`epoll_wait`), which depends on how many replies arrive together."
    ));
    let mut runs = CONTENDERS.map(|_| Vec::new());
    for _ in 0..RUNS {
        for ((_, name), runs) in CONTENDERS.iter().zip(&mut runs) {
            let Some(short) = count(name, pairs, &urls)? else {
                eprintln!("skipped: valgrind is not installed");
                return Ok(());
            };
            let long = count(name, 2 * pairs, &urls)?.unwrap_or(short);
            let instructions = long.instructions.saturating_sub(short.instructions) / pairs;
            runs.push((instructions, long.polls.saturating_sub(short.polls) * 10 / pairs));
        }
    }
    let mut rows = Vec::new();
    for ((title, _), mut runs) in CONTENDERS.into_iter().zip(runs) {
        runs.sort_unstable();
        let (median, poll_tenths) = runs[RUNS / 2];
        rows.push(vec![
            title.into(),
            median.to_string(),
            format!("{}.{}", poll_tenths / 10, poll_tenths % 10),
            runs[0].0.to_string(),
            runs[RUNS - 1].0.to_string(),
        ]);
    }
    section.table(&["client", "instructions", "polls", "min", "max"], &rows);
    section.finish()
}

/// The totals of one child process.
#[derive(Clone, Copy)]
struct Counts {
    instructions: u64,
    polls: u64,
}

/// Runs a contender under callgrind. Returns `None` if valgrind is not installed.
fn count(name: &str, pairs: u64, urls: &[String]) -> Result<Option<Counts>> {
    let directory = PathBuf::from("target/bench/callgrind");
    fs::create_dir_all(&directory)?;
    let profile = directory.join(name);
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--compress-strings=no"])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(env::current_exe()?)
        .args(["child", name, &pairs.to_string()])
        .args(urls)
        .status();
    match status {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        status if !status.as_ref().is_ok_and(|status| status.success()) => {
            return Err(format!("{name} failed under callgrind: {status:?}").into());
        }
        _ => {}
    }
    let text = fs::read_to_string(profile)?;
    let total = text.lines().find_map(|line| line.strip_prefix("summary: "));
    let instructions = total.ok_or("the profile has no summary")?.trim().parse()?;
    let mut polls = 0;
    for call in text.split("\ncfn=epoll_wait\ncalls=").skip(1) {
        polls += call.split(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    Ok(Some(Counts { instructions, polls }))
}

fn run_pairs(name: &str, pairs: u64, urls: &[String]) -> Result<()> {
    let patience = std::time::Duration::from_secs(5);
    // Callgrind slows the client down too much for the default timeouts.
    let builder = Locker::builder().nodes(urls).connect_timeout(patience).node_timeout(patience);
    let mut contender: Box<dyn Contender> = match name {
        "local" => Box::new(Local::new(builder.connect_local()?)),
        "fenced" => Box::new(Local::fenced(builder.connect_local()?, Fencing::OneRoundTrip)),
        "blocking" => Box::new(Blocking::new(builder.connect()?)),
        "future" => Box::new(Future::new(builder.connect()?)),
        "many" => return run_concurrent_pairs(&builder.connect()?, pairs),
        _ => return Err(format!("unknown contender: {name}").into()),
    };
    for _ in 0..pairs {
        contender.acquire()?;
        contender.release()?;
    }
    Ok(())
}

fn run_concurrent_pairs(locker: &Locker, pairs: u64) -> Result<()> {
    let resources: Vec<_> = (0..pairs.min(250)).map(|number| format!("many-{number}")).collect();
    for _ in 0..pairs.div_ceil(250) {
        let acquires: Vec<_> =
            resources.iter().map(|it| locker.lock(it).try_acquire_async()).collect();
        let releases = acquires.into_iter().map(|it| Ok(block_on(it)?.release_async()));
        for release in releases.collect::<Result<Vec<_>>>()? {
            block_on(release)?;
        }
    }
    Ok(())
}
