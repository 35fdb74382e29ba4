//! Measures the stalls that can explain a failed scene.

use std::{
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use crate::{ms, stalls::longest_stall};

/// The pause between two pings, which is far below a stall.
const PING_INTERVAL: Duration = ms(10);

/// Runs `step`, and also returns the longest stall meanwhile, of this process or of a server at one
/// of the `sockets`. A busy machine can starve a server, and still wake a sleeping thread on time.
pub(super) fn with_probe<T>(sockets: &[PathBuf], step: impl FnOnce() -> T) -> (T, Duration) {
    /// Ends the probes even if the step panics.
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let mut probes = vec![scope.spawn(|| longest_stall(&is_done))];
        for socket in sockets {
            probes.push(scope.spawn(|| slowest_reply(socket, &is_done)));
        }
        let done = Done(&is_done);
        let output = step();
        drop(done);
        let stalls = probes.into_iter().map(|probe| probe.join().unwrap());
        (output, stalls.max().unwrap_or_default())
    })
}

/// Returns the longest time that a server takes to answer a ping until `is_done`.
fn slowest_reply(socket: &Path, is_done: &AtomicBool) -> Duration {
    let mut stream = UnixStream::connect(socket).expect("the server runs");
    let mut slowest = Duration::ZERO;
    while !is_done.load(SeqCst) {
        let start = Instant::now();
        stream.write_all(b"PING\r\n").expect("the server runs");
        stream.read_exact(&mut [0; b"+PONG\r\n".len()]).expect("the server answers");
        slowest = slowest.max(start.elapsed());
        thread::sleep(PING_INTERVAL);
    }
    slowest
}
