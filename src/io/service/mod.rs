//! The machinery behind a `Locker`: one event loop that many threads and tasks share.
//!
//! Callers send a [`Message`] and wait on a [`Completion`] for its result. Guards and futures are
//! built from those results in `crate::api::locker`; this module knows neither.
//!
//! # Glossary
//!
//! The header of `crate::redlock` defines the protocol's terms, such as lease, handoff and detach.
//!
//! - **Completion**: the receiving half of a one-shot channel, on which a caller waits for a
//!   result.
//! - **Promise**: the sending half of that channel. Dropping it ends the wait without a result.
//!   `Promise::offer` delivers a result, and is unrelated to an offer in a wait queue.
//! - **Flush**: a wait for the nodes to acknowledge the releases that are pending when the event
//!   loop handles the message. A flush can also close the locker.
//! - **Take**: to accept the responsibility for releasing a granted lock (`Held::take`). Either the
//!   caller or the event loop succeeds, never both.
//! - **Poller**: the object on which the event loop's owner sleeps until there is work.
//!
//! # Threading model
//!
//! ```text
//! callers --Message--> Inbox (mutex) --> Core (mutex) <--> Driver: engine and sockets
//!    ^                                     |
//!    +---------- Completion, Held ---------+
//! ```
//!
//! The [`Core`](core::Core) holds the engine, the sockets and the table of waiting callers. One
//! *iteration* of the event loop locks the core, reads replies, handles queued messages and writes
//! the resulting commands. Messages that arrive during an iteration are handled together by the
//! next, so they share one write per node.
//!
//! No thread is dedicated to the loop, because a round trip through another thread costs more than
//! running the loop on the calling thread. Instead, the loop has at most one *owner* at a time,
//! which is responsible for running iterations:
//!
//! - A **blocking caller** that finds the loop free owns it until its own result is ready, and
//!   serves all other callers meanwhile. If the loop is not free, it waits on its completion.
//! - A **caller that creates a future** owns a free loop for a single iteration, which writes its
//!   commands. If the loop has an owner, it only queues its message, so that writes are batched.
//! - The **background thread**, one per locker, owns the loop whenever work remains and no caller
//!   owns it: pending futures, releases from dropped guards, timers. While others run the loop, it
//!   ignores the sockets and sleeps until an [`Alarm`](crate::io::driver::Alarm), which they keep
//!   postponing. It takes over if the loop misses a timer or has not run for a few milliseconds.
//! - The **runtime task**, which exists only with the `tokio` feature, runs the loop inside a
//!   runtime in place of the background thread.
//!
//! Ownership decides who must run the loop and who must be woken. It is not what makes access
//! exclusive; the core's mutex does that. An owner sleeps on a separate
//! [`Poller`](crate::io::driver::Poller) with the core unlocked, so ownership can be taken from a
//! sleeping owner without its cooperation. A preempted owner may still run one more iteration,
//! after which it wakes the background thread to deal with anything that it left unfinished.
//!
//! Some operations need no I/O: joining an existing local queue, a handoff, and the use of a cached
//! lease. If the core is unlocked, the caller handles these *inline*, without becoming the owner.
//!
//! # Invariants
//!
//! - No wakeup is lost. The message queue and the ownership state share one mutex, so an owner that
//!   sleeps or releases the loop has either seen every message or is woken for it.
//! - No thread sleeps or wakes a caller's task with the core locked (see [`crate::callbacks`]), so
//!   the core is held for one iteration at a time.
//! - The inbox may be locked while the core is locked, never the other way round.
//! - Every wait ends. Dropping a message or a [`Promise`] wakes its caller without a result.
//! - A granted lock is either delivered to its caller or released. Until it is delivered, it is not
//!   kept beyond its first validity.
//! - Guards read validity and loss from [`Held`] and the clock, so a stalled loop cannot make a
//!   lock look valid.
//! - A panic in an iteration closes the locker and does not unwind into the thread that ran it.
//!
//! # Reading order
//!
//! [`ownership`] is the protocol as a pure state machine, and its tests explore the interleavings
//! of a model of the threads. [`inbox`] adds the mutex and performs the wakeups. [`event_loop`] has
//! the code that each kind of owner runs, and [`core`] has the iteration itself.
//! [`Handle`] is the entry point for the rest of the crate.

mod completion;
mod core;
mod event_loop;
mod exit;
mod flushes;
mod handle;
mod held;
mod inbox;
mod message;
mod ownership;
mod pool;

pub(crate) use self::{
    completion::{Completion, Promise},
    handle::{CallerKind, Handle, PendingFlush},
    held::{Held, News, Released, WakerId},
    message::{
        Acquired, Acquisition, Answered, Extended, Flushed, Granted, Message, MinHoldResult,
        Release, WaitFor,
    },
};
