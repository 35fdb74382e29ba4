//! Supervision of the running command: forwards signals, logs failed extensions, and terminates the
//! command if the lock is lost. The locker's keep-alive extends the lock.
//!
//! The supervisor is one event loop on the main thread. It has no error path, because the lock must
//! not be released before the job has exited.

use std::{
    future::Future,
    pin::Pin,
    sync::mpsc::{Receiver, RecvTimeoutError::Timeout, channel},
    task::{Context, Poll},
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::{
    interruption::Interruptions,
    policy::{ForwardSignals, HoldPolicy, OnLost, after, time_until},
    report::Loss,
    wait::Wait,
};
use crate::{
    Extend, LockGuard, Locker, LostReason, Stats,
    cli::{
        escape::quoted,
        exit::{Exit, Failure},
        job::{Deadline, Invocation, Job, Recipients},
        output::log,
        system::{
            processes::{Process, raw},
            signals::{self, EXIT_REQUESTS, Event},
            terminal,
        },
    },
    io::service::WakerId,
};

/// Starts the job, and supervises it until it has exited.
pub(super) fn supervise(
    locker: &Locker,
    guard: &LockGuard,
    invocation: &Invocation,
    policy: HoldPolicy,
    wait: &Wait,
) -> Result<Ending, Failure> {
    thread::scope(|scope| {
        let (sender, receiver) = channel();
        // The thread starts first, because nothing may fail once the job runs.
        thread::Builder::new()
            .name("quorlock-deadline".into())
            .spawn_scoped(scope, move || follow_lock(guard, policy, &receiver))
            .map_err(|error| Failure::system(format_args!("cannot start a thread: {error}")))?;
        let deadline = policy.watchdog_deadline(after(guard.validity()));
        let job = Job::start(invocation, deadline, &wait.waker)?;
        let _ = sender.send(job.deadline.clone());
        Ok(guard.attend(|| Supervisor::new(locker, guard, job, policy, wait).run()))
    })
}

/// Keeps the watchdog's deadline at the end of the guard's validity. The deadline arrives on `job`,
/// which disconnects when the job has exited.
fn follow_lock(guard: &LockGuard, policy: HoldPolicy, job: &Receiver<Deadline>) {
    let Ok(deadline) = job.recv() else { return };
    while let Some(time) = policy.watchdog_deadline(after(guard.validity())) {
        deadline.postpone(time);
        // An extension can succeed shortly before the deadline.
        let pause = deadline.remaining().unwrap_or_default() / 4;
        let pause = pause.min(policy.ttl / CHECKS_PER_TTL);
        if pause.is_zero() || !matches!(job.recv_timeout(pause), Err(Timeout)) {
            return;
        }
    }
}

/// The event loop of `quorlock run`, which watches the child command and its lock until the job
/// exits.
struct Supervisor<'a> {
    locker: &'a Locker,
    guard: &'a LockGuard,
    /// The registration that wakes the event loop when the lock ends.
    end_waker: Option<WakerId>,
    job: Job,
    policy: HoldPolicy,
    phase: Phase,
    aftermath: Option<Aftermath>,
    /// The job's failed orphans while its command was running.
    early_failures: u64,
    interruptions: Interruptions,
    loss: Option<Loss>,
    /// The end of the last validity that was seen. A lost lock keeps others out only until then.
    valid_until: Instant,
    outage: Outage,
    final_extension: Option<FinalExtension>,
    /// The source of signals and wake-ups for the event loop. The deadline in this `Wait` applied
    /// only to acquiring the lock, and is ignored here.
    wait: &'a Wait,
    /// Whether a job-control stop signal, such as Ctrl-Z, has arrived. quorlock suspends itself
    /// once the child command has stopped.
    stop_pending: bool,
    warned_cannot_signal: bool,
}

/// The way in which a supervised job has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) exit: Exit,
    /// The reason if the lock was lost. Reaching `--max-hold` counts as a loss, and so does
    /// terminating the command because extensions kept failing.
    pub(super) loss: Option<Loss>,
    /// Whether a signal has asked quorlock to exit.
    pub(super) is_exit_requested: bool,
}

/// The wait for the descendants of a command that has exited.
#[derive(Clone, Copy, Debug)]
enum Aftermath {
    /// The descendants are expected to exit in a moment.
    Quiet { until: Instant },
    /// The descendants have outlasted [`QUIET_WAIT`].
    Prolonged,
}

/// The counts of successful and failed lock extensions at the last check, and whether the current
/// run of failures has been logged. The supervisor uses them to log once when extensions start to
/// fail and once when they recover.
#[derive(Clone, Copy, Debug, Default)]
struct Outage {
    extended: u64,
    not_extended: u64,
    is_logged: bool,
}

/// The last attempts to extend the lock, which `quorlock run` makes itself before it terminates the
/// child command.
///
/// Normally the locker's thread extends the lock. But if the whole process was stopped, the main
/// thread can resume first. An extension can then be overdue without having been tried.
#[derive(Debug)]
struct FinalExtension {
    /// The extension in flight, or `None` once it has completed.
    extension: Option<Extend>,
    /// The earliest time to retry after a failure.
    retry_at: Instant,
    /// The time after which quorlock stops waiting for an extension in flight and may terminate the
    /// child command.
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The lock is believed to be held.
    Holding,
    /// The child command was sent `TERM` at `since`, and gets `KILL` at `kill_at`. `in_time` is
    /// `true` if the lock was still valid then. In that case, losing the lock triggers `KILL` at
    /// once.
    Terminating { since: Instant, kill_at: Instant, in_time: bool },
    /// The command was sent `KILL`, because the grace period ended or the lock has expired.
    Killing,
    /// The lock was lost or `--max-hold` was reached, and `--on-lost ignore` lets the command run
    /// on.
    Ignoring,
}

impl<'a> Supervisor<'a> {
    fn new(
        locker: &'a Locker,
        guard: &'a LockGuard,
        job: Job,
        policy: HoldPolicy,
        wait: &'a Wait,
    ) -> Self {
        Self {
            locker,
            guard,
            end_waker: None,
            job,
            policy,
            phase: Phase::Holding,
            aftermath: None,
            early_failures: 0,
            interruptions: Interruptions::default(),
            loss: None,
            valid_until: after(guard.validity()),
            outage: Outage::default(),
            final_extension: None,
            wait,
            stop_pending: false,
            warned_cannot_signal: false,
        }
    }

    /// Runs the event loop until the job has exited.
    fn run(mut self) -> Ending {
        let end = loop {
            match self.job.try_wait() {
                Some(end) if !self.must_wait_for_descendants() => break end,
                Some(_) => self.note_descendants(),
                None => self.early_failures = self.job.failed_orphans,
            }
            self.phase = self.advance();
            // An error is a timeout, which means that a timer may be due. The channel cannot
            // disconnect, because the signal thread never exits.
            let event = self.wait.events.recv_timeout(self.next_timeout());
            match event.inspect(|event| self.record_interruption(*event)) {
                Ok(event @ (Event::Signal(signal) | Event::Terminal(signal)))
                    if signals::is_relayed(signal) =>
                {
                    self.job.relay.push(event, signal)
                }
                Ok(event) => self.handle_event(event, Recipients::All),
                Err(_) => {}
            }
            if let Some((event, recipients)) = self.job.relay.pop() {
                self.handle_event(event, recipients);
            }
            if self.stop_pending && !self.is_terminating() && self.job.is_stopped() {
                self.suspend();
            }
        };
        // A signal for the whole group can end the job before its event is read.
        self.wait.events.try_iter().for_each(|event| self.record_interruption(event));
        let has_orphan_failed = self.job.failed_orphans > self.early_failures;
        let may_be_killed = end == Exit::Signal(Signal::KILL.as_raw()) || has_orphan_failed;
        let was_swept = may_be_killed && !self.is_terminating() && self.job.deadline.has_passed();
        if was_swept {
            log(DEADLINE_MISSED);
        }
        match (self.loss, self.lock_end()) {
            (None, Some(reason)) => {
                log(format_args!("the lock was lost before the command exited: {reason}"));
                self.loss = Some(reason.into());
            }
            (None, None) if was_swept => self.loss = Some(Loss::NotExtended),
            _ => _ = self.explain_refusal(),
        }
        if was_swept || self.is_terminating() {
            self.warn_about_survivors();
        }
        let exit = self.interruptions.apply(end, has_orphan_failed);
        Ending { exit, loss: self.loss, is_exit_requested: self.interruptions.is_exit_requested }
    }

    fn record_interruption(&mut self, event: Event) {
        let (Event::Signal(signal) | Event::Terminal(signal)) = event else { return };
        let passed_on = match (event, self.aftermath) {
            _ if self.is_terminating() => None,
            (Event::Terminal(_), Some(Aftermath::Prolonged)) => Some(Signal::TERM),
            (_, aftermath) => aftermath.map(|_| signal),
        };
        self.interruptions.record(signal, passed_on);
    }

    /// Names the descendants of a terminated command that can overlap with the next holder.
    fn warn_about_survivors(&mut self) {
        let survivors = self.job.survivors();
        if !survivors.is_empty() {
            log(format_args!(
                "warning: descendants in another session or of another user keep running without the lock: {}",
                describe_processes(&survivors)
            ));
        }
    }

    /// Returns `true` if the command has left processes behind that must not outlive the lock.
    fn must_wait_for_descendants(&mut self) -> bool {
        if self.is_terminating() {
            return !self.job.is_gone();
        }
        self.policy.waits_for_descendants && self.job.has_processes()
    }

    /// Records that the command has exited before its descendants. If they take long, names them
    /// once, and terminates them if the command was a daemon.
    fn note_descendants(&mut self) {
        let is_holding = matches!(self.phase, Phase::Holding);
        let aftermath = self.aftermath.get_or_insert_with(|| {
            // A command that ignored Ctrl-Z must not get its descendants suspended now.
            self.stop_pending = false;
            Aftermath::Quiet { until: after(QUIET_WAIT) }
        });
        if !matches!(*aftermath, Aftermath::Quiet { until } if time_until(until).is_zero()) {
            return;
        }
        *aftermath = Aftermath::Prolonged;
        if self.is_terminating() {
            return;
        }
        let names = match &self.job.processes()[..] {
            [] => String::new(),
            processes => format!(": {}", describe_processes(processes)),
        };
        if self.policy.forward_signals == ForwardSignals::Command {
            self.phase = self.terminate(self.grace_within_validity(), is_holding);
            return log(format_args!("the command has exited; terminating its descendants{names}"));
        }
        let action = if is_holding { "keeping the lock" } else { "waiting" };
        log(format_args!(
            "the command has exited; {action} until its descendants have exited too{names}; \
             to leave a service running, start it with setsid -f or pass -o"
        ));
    }

    fn is_terminating(&self) -> bool {
        matches!(self.phase, Phase::Terminating { .. } | Phase::Killing)
    }

    /// Returns how long the event loop can sleep before a timer is due.
    fn next_timeout(&self) -> Duration {
        let due = match self.phase {
            Phase::Holding => {
                let due = match &self.final_extension {
                    Some(FinalExtension { extension: Some(_), until, .. }) => {
                        self.time_until_term().max(time_until(*until))
                    }
                    Some(FinalExtension { extension: None, retry_at, .. }) => {
                        self.time_until_term().min(time_until(*retry_at))
                    }
                    None => self.time_until_term().saturating_sub(self.policy.margin()),
                };
                due.min(self.policy.hold_remaining()).min(self.policy.ttl / CHECKS_PER_TTL)
            }
            Phase::Terminating { kill_at, .. } => time_until(kill_at),
            Phase::Killing | Phase::Ignoring => Duration::MAX,
        };
        let due = match self.aftermath {
            Some(Aftermath::Quiet { until }) => due.min(time_until(until)),
            _ => due,
        };
        due.min(self.job.poll_interval()).min(self.job.relay.timeout()).min(SLEEP_MAX)
    }

    /// Returns why the lock has ended, or else makes its end wake the event loop. The lock's signal
    /// is of no use here, because `TERM` must also leave time for `KILL`.
    fn lock_end(&mut self) -> Option<LostReason> {
        let mut context = Context::from_waker(&self.wait.waker);
        match self.guard.held().poll(&mut self.end_waker, &mut context, |news| news.end) {
            Poll::Ready(reason) => Some(reason),
            Poll::Pending => None,
        }
    }

    /// Returns `true`, once, if a loss has turned out to be a forced release. A holder can find its
    /// key gone before it learns why.
    fn explain_refusal(&mut self) -> bool {
        let is_forced =
            self.loss == Some(Loss::Refused) && self.lock_end() == Some(LostReason::Forced);
        if is_forced {
            log(LostReason::Forced);
            self.loss = Some(Loss::Forced);
        }
        is_forced
    }

    /// Acts on expired timers and on a lost lock, and returns the next phase.
    fn advance(&mut self) -> Phase {
        self.valid_until = self.valid_until.max(after(self.guard.validity()));
        let lost = self.lock_end();
        let is_forced = self.explain_refusal();
        match self.phase {
            Phase::Holding => match lost {
                Some(reason) => {
                    self.on_lost(reason.into(), &format!("the lock was lost: {reason}"))
                }
                None if self.job.deadline.has_passed() => {
                    log(DEADLINE_MISSED);
                    self.loss = Some(Loss::NotExtended);
                    self.kill()
                }
                None if self.policy.hold_remaining().is_zero() => {
                    self.on_lost(Loss::MaxHold, MAX_HOLD_REACHED)
                }
                None if self.must_terminate() => self.on_not_extended(),
                None => {
                    self.check_health();
                    Phase::Holding
                }
            },
            Phase::Terminating { since, kill_at, in_time } if is_forced => {
                let kill_at = kill_at.min(since + self.policy.forced_grace());
                Phase::Terminating { since, kill_at, in_time }
            }
            Phase::Terminating { kill_at, in_time, .. }
                if time_until(kill_at).is_zero() || in_time && lost.is_some() =>
            {
                let is_running = self.job.try_wait().is_none();
                if self.job.signal(Signal::KILL) && is_running {
                    log("the command did not exit after TERM; sent KILL");
                }
                Phase::Killing
            }
            // Repeat the kill, because a process may have forked while the others were being
            // killed.
            Phase::Killing => {
                self.job.signal(Signal::KILL);
                Phase::Killing
            }
            phase => phase,
        }
    }

    /// Returns the time until the command must be sent `TERM`, assuming that no extension succeeds.
    /// Ignores `--max-hold`, and returns `Duration::MAX` with `--on-lost ignore`.
    fn time_until_term(&self) -> Duration {
        match self.policy.on_lost {
            OnLost::Kill => self.guard.validity().saturating_sub(self.policy.term_threshold()),
            OnLost::Ignore => Duration::MAX,
        }
    }

    /// Makes last attempts to extend a lock that is about to expire. Returns `true` if they have
    /// failed and the child command must be terminated now.
    ///
    /// The attempts start before `TERM` is due, so they take little or nothing from the grace
    /// period between `TERM` and `KILL`. They can start later if quorlock itself was stopped or
    /// delayed.
    fn must_terminate(&mut self) -> bool {
        let margin = self.policy.margin();
        if self.time_until_term() > margin {
            self.final_extension = None;
            return false;
        }
        let retry_at = after(margin / FINAL_ATTEMPTS);
        let final_extension = self.final_extension.get_or_insert_with(|| FinalExtension {
            extension: Some(self.guard.extend_async(self.policy.ttl)),
            retry_at,
            // Keep part of the remaining validity for killing the command.
            until: after(margin.min(self.guard.validity() / 2)),
        });
        // A node may return between the keep-alive's last retry and the deadline.
        if final_extension.extension.is_none() && time_until(final_extension.retry_at).is_zero() {
            final_extension.extension = Some(self.guard.extend_async(self.policy.ttl));
            final_extension.retry_at = retry_at;
        }
        let mut context = Context::from_waker(&self.wait.waker);
        // Poll the extension in flight, and discard it once it has completed.
        final_extension
            .extension
            .take_if(|extension| Pin::new(extension).poll(&mut context).is_ready());
        let is_over =
            final_extension.extension.is_none() || time_until(final_extension.until).is_zero();
        // Check the validity last, because an extension may have just succeeded.
        is_over && self.time_until_term().is_zero()
    }

    /// Logs once when extensions start failing and once when they recover. Also warns if the
    /// command cannot be signalled.
    fn check_health(&mut self) {
        if self.policy.on_lost == OnLost::Kill && !self.job.can_signal() {
            self.warn_cannot_signal();
        }
        let Some(stats) = self.locker.stats() else {
            return;
        };
        let failing = stats.not_extended > self.outage.not_extended;
        let succeeding = stats.extended > self.outage.extended;
        if failing && !succeeding && !self.outage.is_logged {
            self.outage.is_logged = true;
            let validity = self.guard.validity();
            let disconnected = describe_disconnected(&stats);
            log(format_args!(
                "cannot extend the lock, which expires in {validity:.1?}{disconnected}; trying again"
            ));
        } else if succeeding && !failing && self.outage.is_logged {
            self.outage.is_logged = false;
            log("extending the lock works again");
        }
        self.outage.extended = stats.extended;
        self.outage.not_extended = stats.not_extended;
    }

    /// Returns the time between `TERM` and `KILL`, capped so that `KILL` precedes the lock's expiry.
    fn grace_within_validity(&self) -> Duration {
        self.policy.grace().min(self.guard.validity().saturating_sub(self.policy.margin()))
    }

    /// Starts terminating the child command because lock extensions keep failing.
    fn on_not_extended(&mut self) -> Phase {
        self.loss = Some(Loss::NotExtended);
        let validity = self.guard.validity();
        let phase = self.terminate(self.grace_within_validity(), true);
        log(format_args!(
            "terminating the command, because the lock cannot be extended and expires in {validity:.1?}; \
             raise --ttl to survive {}",
            self.policy.fatal_outage(self.locker)
        ));
        phase
    }

    /// Terminates the child command or lets it run on, as `--on-lost` specifies, after the lock was
    /// lost or `--max-hold` was reached. Logs `cause` and the action taken.
    fn on_lost(&mut self, loss: Loss, cause: &str) -> Phase {
        self.loss = Some(loss);
        // `valid_until` does not count the time for which the machine was suspended.
        let remaining = match loss {
            Loss::Expired => Duration::ZERO,
            Loss::Forced => self.policy.forced_grace().min(time_until(self.valid_until)),
            _ => time_until(self.valid_until).saturating_sub(self.policy.margin()),
        };
        let grace = self.policy.grace();
        let (phase, action) = match self.policy.on_lost {
            OnLost::Ignore => (Phase::Ignoring, "the command keeps running (--on-lost ignore)"),
            OnLost::Kill if loss == Loss::MaxHold => {
                (self.terminate(grace, true), "terminating the command")
            }
            // The next holder may be at work already.
            OnLost::Kill if remaining.is_zero() => {
                (self.kill(), "terminating the command with KILL")
            }
            OnLost::Kill => {
                (self.terminate(grace.min(remaining), false), "terminating the command")
            }
        };
        log(format_args!("{cause}; {action}"));
        phase
    }

    /// Sends `TERM` to the command and schedules `KILL` after `grace`.
    fn terminate(&mut self, grace: Duration, in_time: bool) -> Phase {
        // Finding the processes can take long. That must not keep them running past the lock's end.
        let since = Instant::now();
        let kill_at = in_time.then(|| after(grace));
        let was_valid = in_time && !self.guard.validity().is_zero();
        if !self.job.signal(Signal::TERM) {
            self.warn_cannot_signal();
        }
        if !(was_valid && self.guard.validity().is_zero()) {
            self.job.signal(Signal::CONT);
        }
        Phase::Terminating { since, kill_at: kill_at.unwrap_or_else(|| after(grace)), in_time }
    }

    /// Sends `KILL` to the job without a grace period.
    fn kill(&mut self) -> Phase {
        if !self.job.signal(Signal::KILL) {
            self.warn_cannot_signal();
        }
        Phase::Killing
    }

    fn handle_event(&mut self, event: Event, recipients: Recipients) {
        match event {
            Event::Woken => {}
            Event::Terminal(signal) | Event::Signal(signal) if terminal::is_stop(signal) => {
                // Without a job-control shell, nothing would resume the stopped processes.
                if terminal::has_job_control() {
                    self.stop_pending = true;
                    // `TTIN` and `TTOU` already reach the whole process group.
                    if signal == Signal::TSTP && !self.reached_command(event) {
                        self.job.stop(signal, recipients);
                    }
                }
            }
            // What remains ignores the terminal's signals, as a script's background processes do,
            // or is in another process group.
            Event::Terminal(_) if matches!(self.aftermath, Some(Aftermath::Prolonged)) => {
                self.send(Signal::TERM, Recipients::All, Job::signal_members);
            }
            Event::Terminal(_) if self.reached_command(event) => {
                if self.job.is_stopped() {
                    self.job.signal(Signal::CONT);
                }
            }
            Event::Terminal(signal) | Event::Signal(signal) => self.forward(signal, recipients),
        }
    }

    /// Returns `true` if the child command is assumed to have received the signal in `event`
    /// directly from the terminal.
    fn reached_command(&self, event: Event) -> bool {
        matches!(event, Event::Terminal(_)) && self.job.shares_group()
    }

    /// Forwards `signal` as `--forward-signals` specifies. `CONT` always reaches the descendants,
    /// because the stop signals do.
    fn forward(&mut self, signal: Signal, recipients: Recipients) {
        if signal == Signal::CONT {
            self.job.relay.resume();
            self.stop_pending = false;
        }
        let is_for_command = self.policy.forward_signals == ForwardSignals::Command
            && signals::can_terminate(signal)
            && self.aftermath.is_none();
        let deliver = if is_for_command { Job::signal_command } else { Job::signal_members };
        self.send(signal, recipients, deliver);
    }

    /// Sends `signal` to those of `recipients` that `deliver` selects.
    fn send(
        &mut self,
        signal: Signal,
        recipients: Recipients,
        deliver: fn(&mut Job, Signal, Recipients) -> bool,
    ) {
        if !deliver(&mut self.job, signal, recipients) {
            self.warn_cannot_signal();
        }
        // A stopped process does not act on these signals until it is continued.
        if EXIT_REQUESTS.contains(&signal) {
            deliver(&mut self.job, Signal::CONT, Recipients::All);
        }
    }

    /// Suspends quorlock until the shell resumes it.
    ///
    /// A suspended quorlock cannot extend the lock, so no work may continue meanwhile. This method
    /// therefore first stops the child command's descendants, even those in other process groups.
    fn suspend(&mut self) {
        self.stop_pending = false;
        let validity = self.guard.validity();
        if !validity.is_zero() {
            log(format_args!(
                "suspended; the lock expires in {validity:.1?} unless the job is resumed"
            ));
        }
        self.job.stop(Signal::STOP, Recipients::All);
        terminal::stop_self();
        self.job.relay.resume();
        // Check that the lock is still held before the command resumes.
        self.phase = self.advance();
        self.job.signal(Signal::CONT);
    }

    fn warn_cannot_signal(&mut self) {
        if !self.warned_cannot_signal {
            self.warned_cannot_signal = true;
            log(
                "warning: the command runs as another user, so quorlock cannot signal or terminate it; run quorlock as that user",
            );
        }
    }
}

/// Formats the PID and name of the first few of `processes`.
fn describe_processes(processes: &[Process]) -> String {
    let describe = |process: &Process| format!("{} {}", raw(process.pid), quoted(&process.name));
    let mut names: Vec<_> = processes.iter().take(PROCESSES_NAMED_MAX).map(describe).collect();
    if processes.len() > names.len() {
        names.push(format!("and {} more", processes.len() - names.len()));
    }
    names.join(", ")
}

/// Formats the name and last error of each disconnected node, for appending to a message.
fn describe_disconnected(stats: &Stats) -> String {
    let disconnected = stats.nodes.iter().filter(|node| !node.ready);
    disconnected
        .filter_map(|node| Some(format!("; {}: {:#}", node.name, node.last_error.as_ref()?)))
        .collect()
}

/// How long quorlock waits for descendants before it says so. Most exit within moments.
const QUIET_WAIT: Duration = Duration::from_secs(1);

/// The number of processes that fit in a readable warning.
const PROCESSES_NAMED_MAX: usize = 20;

const DEADLINE_MISSED: &str =
    "the job was killed, because quorlock did not run until its lock was about to expire";

const MAX_HOLD_REACHED: &str = "the --max-hold limit was reached";

/// Limits how often the supervisor retries an extension just before it terminates the child
/// command. Two attempts start at least [`HoldPolicy::margin`] / `FINAL_ATTEMPTS` apart.
const FINAL_ATTEMPTS: u32 = 10;

/// The number of times per TTL that the supervisor wakes up to check whether extensions succeed.
/// Other events and timers cause additional checks.
const CHECKS_PER_TTL: u32 = 20;

/// The longest time that the event loop sleeps. The sleep timer stops while the machine is
/// suspended, but the lock's validity keeps running out, so a longer sleep could miss the lock's
/// expiry.
const SLEEP_MAX: Duration = Duration::from_secs(1);
