//! Output and message formatting.
//!
//! Diagnostics go to stderr with the prefix `quorlock: `, and requested output goes to stdout. In
//! `run`, stdout is left to the command.

use std::{
    ffi::OsString,
    fmt,
    io::{self, Write, stderr, stdout},
    os::{fd::AsFd, unix::ffi::OsStrExt},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::{RecvTimeoutError, channel},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
    process::Signal,
};

use crate::cli::{escape::printable, exit::Failure, system::terminal};

/// Whether `--quiet` is in effect. It suppresses all diagnostics except two kinds: usage errors,
/// and failures to execute the child command.
static IS_QUIET: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_quiet() {
    IS_QUIET.store(true, Ordering::Relaxed);
}

/// Writes a diagnostic to stderr, unless `--quiet` is in effect.
pub(crate) fn log(message: impl fmt::Display) {
    if !IS_QUIET.load(Ordering::Relaxed) {
        log_always(message);
    }
}

/// Writes a diagnostic to stderr, even with `--quiet`. Control characters other than line feeds are
/// escaped.
///
/// The message is dropped if stderr is closed or stays unwritable for 100 ms. It is also dropped if
/// the write would raise `SIGTTOU`, as it does in a background job under `stty tostop`.
pub(crate) fn log_always(message: impl fmt::Display) {
    if terminal::would_stop_on_write(stderr()) || is_full(stderr()) {
        return;
    }
    let lines: Vec<_> = message.to_string().split('\n').map(printable).collect();
    // Use a single write, so that lines from several processes do not interleave.
    let line = format!("quorlock: {}\n", lines.join("\n"));
    // The job can fill the pipe after the test above, so only another thread may risk the write.
    let (sender, written) = channel();
    let write = move || sender.send(stderr().write_all(line.as_bytes()));
    if thread::Builder::new().spawn(write.clone()).is_err() {
        return drop(write());
    }
    while matches!(written.recv_timeout(PATIENCE), Err(RecvTimeoutError::Timeout))
        && !is_full(stderr())
    {}
}

/// Writes a subcommand's output to stdout. If the reader has closed the pipe (`| head`), returns a
/// `Failure` that makes quorlock exit silently by `SIGPIPE`, like other Unix tools.
pub(crate) fn print(text: impl AsRef<[u8]>) -> Result<(), Failure> {
    let mut stdout = stdout();
    let written = stdout.write_all(text.as_ref()).and_then(|()| stdout.flush());
    written.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::signalled(Signal::PIPE.as_raw(), ""),
        _ => Failure::system(format_args!("cannot write to standard output: {error}")),
    })
}

/// Returns `true` if `output` stays unwritable for [`PATIENCE`], as can happen with
/// `2>&1 | less` or after Ctrl-S. A blocked write would keep `quorlock run` from terminating its
/// child command in time if the lock is lost.
fn is_full(output: impl AsFd) -> bool {
    let started = Instant::now();
    let wait = || {
        let timeout = Timespec::try_from(PATIENCE.saturating_sub(started.elapsed()));
        poll(&mut [PollFd::new(&output, PollFlags::OUT)], Some(&timeout.unwrap_or_default()))
    };
    retry_on_intr(wait) == Ok(0)
}

/// How long a diagnostic waits for a slow reader of stderr.
const PATIENCE: Duration = Duration::from_millis(100);

/// Hides node URLs in `message`, because they may contain passwords. Wherever the message quotes a
/// URL from `args`, everything after the scheme is replaced with `***`. In an address without a
/// scheme, the credentials and the query are replaced.
pub(crate) fn redact_urls(message: String, args: &[OsString]) -> String {
    args.iter().fold(message, |message, arg| {
        let arg = String::from_utf8_lossy(arg.as_bytes());
        let marks = ["://", "unix:"].into_iter();
        match marks.filter_map(|mark| Some((arg.find(mark)?, mark))).min() {
            Some((start, mark)) => message.replace(&arg[start..], &format!("{mark}***")),
            None => redact_address(message, &arg),
        }
    })
}

/// Hides the secrets of `arg` if it has the form `user:password@host`, `host?name=value` or
/// `host,password=value`.
fn redact_address(mut message: String, arg: &str) -> String {
    let password = arg.rfind('@').and_then(|end| arg.get(arg.find(':')?..=end));
    if let Some(password) = password {
        message = message.replace(password, ":***@");
    }
    if let Some(query) = arg.find('?').map(|start| &arg[start..]).filter(|it| it.contains('=')) {
        message = message.replace(query, "?***");
    }
    let lowercase = arg.to_ascii_lowercase();
    let names = ["password=", "pass=", "pwd="].into_iter();
    match names.filter_map(|name| Some((lowercase.find(name)?, name))).min() {
        Some((start, name)) => message.replace(&arg[start..], &format!("{name}***")),
        None => message,
    }
}

/// Returns the first eight characters of a lock token, or the whole token if `in_full` is set.
/// Eight characters are enough to distinguish holders but not to release the lock.
///
/// Other libraries may store any bytes as a token. An invalid byte counts as one character.
pub(crate) fn token_prefix(token: &[u8], in_full: bool) -> &[u8] {
    const PREFIX_LEN: usize = 8;
    let lengths = token.utf8_chunks().flat_map(|chunk| {
        chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1))
    });
    if in_full { token } else { &token[..lengths.take(PREFIX_LEN).sum()] }
}

/// Formats a time in its two largest units, such as `3d4h` or `30d`. Below a minute, it has a
/// fraction instead.
pub(crate) fn duration(time: Duration) -> String {
    const UNITS: [(&str, u64); 4] = [("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)];
    let secs = time.as_secs();
    let Some(index) = UNITS[..3].iter().position(|(_, unit)| secs >= *unit) else {
        return if time.subsec_nanos() == 0 { format!("{secs}s") } else { format!("{time:.1?}") };
    };
    let (large_name, large) = UNITS[index];
    let (small_name, small) = UNITS[index + 1];
    let rounded = secs.saturating_add(small / 2);
    match (rounded / large, rounded % large / small) {
        (whole, 0) => format!("{whole}{large_name}"),
        (whole, rest) => format!("{whole}{large_name}{rest}{small_name}"),
    }
}

/// Drops the fraction of a time that is known only to the second.
pub(crate) fn whole_seconds(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_times_have_two_units() {
        for (secs, text) in [
            (0.25, "250.0ms"),
            (5.0, "5s"),
            (25.7, "25.7s"),
            (60.0, "1m"),
            (3599.0, "59m59s"),
            (7195.0, "2h"),
            (273_600.0, "3d4h"),
            (2_591_995.5, "30d"),
        ] {
            assert_eq!(duration(Duration::from_secs_f64(secs)), text);
        }
    }
}
