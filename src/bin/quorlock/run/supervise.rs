//! The time between the command's start and its end: passes signals on, says how the lock fares, and ends the
//! command when it is lost. Keeping it alive is the locker's business.
//!
//! One loop over one channel, in the main thread. Nothing in it can fail: the lock is not given back before the command
//! has ended.

use std::{
    future::Future,
    pin::Pin,
    sync::mpsc::{Receiver, Sender},
    task::{Context, Waker},
    time::{Duration, Instant},
};

use quorlock::{Extend, LockGuard, Locker, LostReason, LostSignal, Stats};
use rustix::process::Signal;

use super::{
    child::Child,
    loss::Loss,
    terms::{OnLost, Terms, after, left},
};
use crate::{
    exit::End,
    say::say,
    system::{
        signals::{self, Event},
        terminal,
    },
};

pub(crate) struct Supervisor<'a> {
    locker: &'a Locker,
    guard: &'a LockGuard,
    lost: LostSignal,
    child: &'a mut Child,
    terms: Terms,
    phase: Phase,
    loss: Option<Loss>,
    outage: Outage,
    last_try: Option<LastTry>,
    /// Where the answer to it knocks.
    waker: Waker,
    /// We were suspended with all who use the terminal, and follow once the command is.
    is_to_stop: bool,
    said_out_of_reach: bool,
}

/// How extending goes, as far as it was said.
#[derive(Clone, Copy, Debug, Default)]
struct Outage {
    extended: u64,
    not_extended: u64,
    said: bool,
}

/// An extension of our own, before the command is told to end. The locker's may be overdue without having been tried:
/// we were stopped, all of us, and it is not known who runs first afterwards.
#[derive(Debug)]
struct LastTry {
    /// `None` once it is here.
    answer: Option<Extend>,
    /// Earliest time to repeat it after a failure.
    retry_at: Instant,
    /// It is not waited for any longer.
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The lock is held, as far as we know.
    Holding,
    /// The command was told to end. If that was `in_time`, the lock is still there, and the command is not to outlive
    /// it.
    Ending { kill_at: Instant, in_time: bool },
    /// It had its time.
    Killing,
    /// The lock is lost, and nothing is to be done about it.
    Ignoring,
}

impl<'a> Supervisor<'a> {
    pub(crate) fn new(
        locker: &'a Locker,
        guard: &'a LockGuard,
        child: &'a mut Child,
        terms: Terms,
        sender: Sender<Event>,
    ) -> Self {
        Self {
            locker,
            guard,
            lost: guard.lost_signal(),
            child,
            terms,
            phase: Phase::Holding,
            loss: None,
            outage: Outage::default(),
            last_try: None,
            waker: signals::waker(sender),
            is_to_stop: false,
            said_out_of_reach: false,
        }
    }

    /// Until the command has ended, and, if that is because the lock was lost, all that it has started with it.
    pub(crate) fn supervise(mut self, events: &Receiver<Event>) -> (End, Option<Loss>) {
        let end = loop {
            match self.child.end() {
                Some(end) if !self.is_ending() || self.child.is_gone() => break end,
                _ => {}
            }
            self.phase = self.advance();
            // No event: something may be due. (It is never that all senders are gone: the thread that listens for
            // signals does not end.)
            if let Ok(event) = events.recv_timeout(self.idle_for()) {
                self.heed(event);
            }
            if self.is_to_stop && !self.is_ending() && self.child.is_stopped() {
                self.pause();
            }
        };
        if let (None, Some(why)) = (self.loss, self.lost.reason()) {
            say("the lock was lost before the command ended");
            self.loss = Some(why.into());
        }
        (end, self.loss)
    }

    fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Ending { .. } | Phase::Killing)
    }

    /// How long nothing is due.
    fn idle_for(&self) -> Duration {
        let due = match self.phase {
            Phase::Holding => {
                let due = match &self.last_try {
                    Some(LastTry { answer: Some(_), until, .. }) => {
                        self.time_left().max(left(*until))
                    }
                    Some(LastTry { answer: None, retry_at, .. }) => {
                        self.time_left().min(left(*retry_at))
                    }
                    None => self.time_left().saturating_sub(self.terms.margin()),
                };
                due.min(self.terms.left()).min(self.terms.ttl / LOOKS_PER_TTL)
            }
            Phase::Ending { kill_at, .. } => left(kill_at),
            Phase::Killing | Phase::Ignoring => Duration::MAX,
        };
        due.min(GLANCE)
    }

    /// Does what is due.
    fn advance(&mut self) -> Phase {
        let lost = self.lost.reason();
        match self.phase {
            Phase::Holding => match lost {
                Some(why) => self.lose(why),
                None if self.terms.left().is_zero() => self.retire(),
                None if self.is_in_vain() => self.give_up(),
                None => {
                    self.look();
                    Phase::Holding
                }
            },
            Phase::Ending { kill_at, in_time }
                if left(kill_at).is_zero() || in_time && lost.is_some() =>
            {
                let is_running = self.child.end().is_none();
                if self.child.signal(Signal::KILL) && is_running {
                    say("the command was still running: killed it");
                }
                Phase::Killing
            }
            // Somebody may have been started while the others were killed.
            Phase::Killing => {
                self.child.signal(Signal::KILL);
                Phase::Killing
            }
            phase => phase,
        }
    }

    /// How long the command need not be told to end, though extending fails.
    fn time_left(&self) -> Duration {
        match self.terms.on_lost {
            OnLost::Kill => self.guard.validity().saturating_sub(self.terms.notice()),
            OnLost::Ignore => Duration::MAX,
        }
    }

    /// Whether the command has to be told to end, as the last try to extend the lock has failed too. It is begun early
    /// enough to take nothing from the command's time, unless we were stopped.
    fn is_in_vain(&mut self) -> bool {
        let margin = self.terms.margin();
        if self.time_left() > margin {
            self.last_try = None;
            return false;
        }
        let retry_at = after(margin / LAST_TRIES);
        let last_try = self.last_try.get_or_insert_with(|| LastTry {
            answer: Some(self.guard.extend_async(self.terms.ttl)),
            retry_at,
            // The command has to be killed in what is left.
            until: after(margin.min(self.guard.validity() / 2)),
        });
        // A node may return between the keep-alive's last retry and the deadline.
        if last_try.answer.is_none() && left(last_try.retry_at).is_zero() {
            last_try.answer = Some(self.guard.extend_async(self.terms.ttl));
            last_try.retry_at = retry_at;
        }
        let mut context = Context::from_waker(&self.waker);
        let answer = last_try.answer.as_mut().map(|answer| Pin::new(answer).poll(&mut context));
        if answer.is_some_and(|answer| answer.is_ready()) {
            last_try.answer = None;
        }
        let is_over = last_try.answer.is_none() || left(last_try.until).is_zero();
        // Asked last: it may have been extended just now.
        is_over && self.time_left().is_zero()
    }

    /// Says, once per outage, that extending fails, and when it no longer does.
    fn look(&mut self) {
        if self.terms.on_lost == OnLost::Kill && !self.child.takes_signals() {
            self.say_out_of_reach();
        }
        let Some(stats) = self.locker.stats() else {
            return;
        };
        let failing = stats.not_extended > self.outage.not_extended;
        let mended = stats.extended > self.outage.extended;
        if failing && !mended && !self.outage.said {
            self.outage.said = true;
            let (validity, away) = (self.guard.validity(), away(&stats));
            say(format_args!(
                "cannot extend the lock, trying again: it is valid for {validity:.1?}{away}"
            ));
        } else if mended && !failing && self.outage.said {
            self.outage.said = false;
            say("the lock is extended again");
        }
        self.outage.extended = stats.extended;
        self.outage.not_extended = stats.not_extended;
    }

    /// The command has had the lock for long enough.
    fn retire(&mut self) -> Phase {
        self.loss = Some(Loss::MaxHold);
        const WHY: &str = "the lock was held for as long as --max-hold allows";
        match self.terms.on_lost {
            OnLost::Ignore => {
                say(format_args!("{WHY}, and the command runs on without it"));
                Phase::Ignoring
            }
            OnLost::Kill => {
                let phase = self.end(self.terms.grace(), true);
                say(format_args!("{WHY}, ending the command"));
                phase
            }
        }
    }

    /// While the lock is there: the command is to be dead before it is not.
    fn give_up(&mut self) -> Phase {
        self.loss = Some(Loss::NotExtended);
        let validity = self.guard.validity();
        let grace = self.terms.grace().min(validity.saturating_sub(self.terms.margin()));
        let phase = self.end(grace, true);
        say(format_args!(
            "the lock cannot be extended, ending the command: it is valid for {validity:.1?}; \
             raise --ttl to survive an outage or failover longer than about {:.1?}",
            self.terms.tolerated_outage()
        ));
        phase
    }

    fn lose(&mut self, why: LostReason) -> Phase {
        self.loss = Some(why.into());
        match self.terms.on_lost {
            OnLost::Ignore => {
                say(format_args!("the lock is lost, and the command runs on without it: {why}"));
                Phase::Ignoring
            }
            OnLost::Kill => {
                let phase = self.end(self.terms.grace(), false);
                say(format_args!("the lock is lost, ending the command: {why}"));
                phase
            }
        }
    }

    fn end(&mut self, grace: Duration, in_time: bool) -> Phase {
        self.pass_on(Signal::TERM);
        Phase::Ending { kill_at: after(grace), in_time }
    }

    fn heed(&mut self, event: Event) {
        match event {
            Event::Woken => {}
            Event::Key(signal) | Event::Signal(signal) if terminal::is_stop(signal) => {
                // Else nobody is stopped: there would be nobody to continue them.
                if terminal::is_shell_there() {
                    self.is_to_stop = true;
                    // The others are for whole groups.
                    if signal == Signal::TSTP && !self.is_heard(event) {
                        self.child.stop(signal);
                    }
                }
            }
            Event::Key(_) if self.is_heard(event) => {
                if self.child.is_stopped() {
                    self.child.signal(Signal::CONT);
                }
            }
            Event::Key(signal) | Event::Signal(signal) => self.pass_on(signal),
        }
    }

    /// Whether the command has got this signal without us. Of one that somebody has sent it cannot be known: better
    /// twice than never.
    fn is_heard(&self, event: Event) -> bool {
        matches!(event, Event::Key(_)) && self.child.has_keys()
    }

    fn pass_on(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            self.is_to_stop = false;
        }
        if !self.child.signal(signal) {
            self.say_out_of_reach();
        }
        // Who is stopped acts on no signal but this and `KILL`.
        if matches!(signal, Signal::HUP | Signal::INT | Signal::QUIT | Signal::TERM) {
            self.child.signal(Signal::CONT);
        }
    }

    /// Stops with the command, until the shell continues us. Nobody extends the lock meanwhile, so nothing may run that
    /// relies on it, in other groups neither.
    fn pause(&mut self) {
        self.is_to_stop = false;
        let validity = self.guard.validity();
        if !validity.is_zero() {
            say(format_args!("suspended: the lock is kept for no more than {validity:.1?}"));
        }
        self.child.stop(Signal::STOP);
        terminal::stop_ourselves();
        // Nobody may go on before we know whether the lock was still there.
        self.phase = self.advance();
        self.child.signal(Signal::CONT);
    }

    fn say_out_of_reach(&mut self) {
        if !self.said_out_of_reach {
            self.said_out_of_reach = true;
            say("the command runs as another user: we cannot end it, nor pass signals on");
        }
    }
}

/// The nodes that are not connected, each with the reason.
fn away(stats: &Stats) -> String {
    let away = stats.nodes.iter().filter(|node| !node.ready);
    away.filter_map(|node| Some(format!("; {}: {}", node.name, node.last_error.as_ref()?)))
        .collect()
}

/// Number of extensions attempted shortly before the command is terminated.
const LAST_TRIES: u32 = 10;

/// How often to look how extending goes.
const LOOKS_PER_TTL: u32 = 20;

/// The clock that we sleep by stops while the machine is suspended, and the lock's does not.
const GLANCE: Duration = Duration::from_secs(1);
