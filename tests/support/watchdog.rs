//! Exits the process if a piece of work hangs, and prints the seed or input that caused the hang.

use std::{
    cell::RefCell,
    fmt::Display,
    io::Write,
    process,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// Runs `work`. If it takes longer than `limit`, prints `what` and exits the process.
pub fn watch<T>(
    limit: Duration,
    what: impl Display + Send + 'static,
    work: impl FnOnce() -> T,
) -> T {
    let piece = Piece { end: Instant::now() + limit, what: Box::new(what) };
    let _done = WATCHED.with_borrow(|watched| {
        watched.set(Some(piece));
        Done(watched.clone())
    });
    work()
}

struct Piece {
    end: Instant,
    what: Box<dyn Display + Send>,
}

thread_local! {
    /// One watchdog per thread, because starting one takes longer than most pieces of work.
    static WATCHED: RefCell<Arc<Watched>> = RefCell::new(Watched::start());
}

#[derive(Default)]
struct Watched(Mutex<Option<Piece>>);

impl Watched {
    /// Starts a thread that checks the deadline once a second until the watched thread exits.
    fn start() -> Arc<Self> {
        let watched = Arc::new(Self::default());
        let weak = Arc::downgrade(&watched);
        thread::spawn(move || {
            while let Some(watched) = weak.upgrade() {
                watched.look();
                drop(watched);
                thread::sleep(Duration::from_secs(1));
            }
        });
        watched
    }

    fn set(&self, piece: Option<Piece>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = piece;
    }

    fn look(&self) {
        let piece = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Piece { what, .. }) = piece.as_ref().filter(|piece| piece.end < Instant::now())
        {
            // The test harness captures `eprintln!` until the test ends, which this one never does.
            let _ = writeln!(std::io::stderr(), "\ndoes not end: {what}");
            process::exit(101);
        }
    }
}

struct Done(Arc<Watched>);

impl Drop for Done {
    fn drop(&mut self) {
        self.0.set(None);
    }
}
