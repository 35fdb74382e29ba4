//! The Unix sessions of user-switching programs, and the time for which each belongs to the job.
//!
//! A session ends with its leader, because the remaining processes were left in the background on
//! purpose. It is kept if a signal may have ended the leader. Only the order of the two events
//! tells these cases apart, so quorlock is woken as soon as a leader is gone. A signal that arrives
//! before quorlock has noticed that counts as the earlier event.
//!
//! A command that alone receives a signal may pass it on to a leader. That looks like the leader's
//! own exit, because only the user-switching program learns its status. An exit request therefore
//! keeps each session that exists at that time. Any other signal may only ask for a report, so it
//! keeps a session only if a process from that time outlives the leader, or if the command passes
//! the signal on to the program.

use std::{collections::BTreeMap, task::Waker, time::Duration};

use rustix::{
    io::Errno,
    process::{Pid, Signal, test_kill_process_group},
};

use crate::system::{
    exits,
    processes::{self, Process, raw},
    ps,
    signals::{self, EXIT_REQUESTS},
};

/// The known sessions. They must be remembered, because the program can die before the session's
/// processes, and PAM resets their [`Mark`](super::mark::Mark).
#[derive(Debug)]
pub(super) struct Sessions {
    /// A session's ID is the PID of the process that started it, even after that has exited.
    states: BTreeMap<i32, State>,
    ending: Ending,
    /// The processes of each session, except its leader, when the command was last signalled.
    workers: Vec<(i32, Pid)>,
    /// The waker for the exit of a leader, unless quorlock has died.
    waker: Option<Waker>,
}

/// Whether the job has been signalled, or its command has exited.
#[derive(Debug, Eq, PartialEq)]
enum Ending {
    No,
    /// A signal has arrived that may reach the whole job. The sessions of these leaders are kept
    /// only for that reason.
    Presumed(Vec<Pid>),
    Yes,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// The session ends as soon as this leader is gone.
    Watched(Pid),
    /// The session ends when a scan lacks its leader.
    Unwatched,
    /// The session stays in the job until its last process has exited.
    Kept,
    /// The session has left the job, but no scan has removed its processes yet.
    Ended,
}

impl Sessions {
    pub(super) fn new(waker: Option<Waker>) -> Self {
        Self { states: BTreeMap::new(), ending: Ending::No, workers: Vec::new(), waker }
    }

    /// Restores the sessions of a job whose quorlock has died.
    pub(super) fn restore(ids: &[i32]) -> Self {
        let states = ids.iter().map(|&id| (id, State::Kept)).collect();
        Self { states, ending: Ending::Yes, workers: Vec::new(), waker: None }
    }

    /// Returns the sessions that belong to the job.
    pub(super) fn ids(&self) -> impl Iterator<Item = i32> {
        self.states.iter().filter(|(_, state)| **state != State::Ended).map(|(id, _)| *id)
    }

    /// Returns `true` if `process` is in a session that belongs to the job.
    pub(super) fn contains(&self, process: &Process) -> bool {
        self.states.get(&session_or_group(process)).is_some_and(|state| *state != State::Ended)
    }

    /// Records the session of `leader`, which a scan has found as the child of the user-switching
    /// `program`. `is_of_command` is `true` if that program is the job's command.
    pub(super) fn record(&mut self, leader: &Process, program: &Process, is_of_command: bool) {
        let id = raw(leader.pid);
        if self.states.get(&id) == Some(&State::Kept) {
            return;
        }
        let is_left_unreaped = is_left_unreaped(leader, program);
        let was_signalled = self.ending != Ending::No || signals::was_signalled();
        let state = match self.states.get(&id) {
            // After a signal from any sender, `su` leaves its command unreaped for two seconds.
            _ if is_left_unreaped && was_signalled => State::Kept,
            // The program's exit follows the leader's, and may show that a signal has ended the job.
            _ if is_left_unreaped || is_of_command => State::Unwatched,
            Some(_) => return,
            None => self.watch(leader.pid),
        };
        self.states.insert(id, state);
    }

    /// Keeps each session until its last process has exited, because the job is ending. Only the
    /// first call counts, because the job's clean-up may use a later session to start a service.
    pub(super) fn keep_all(&mut self) {
        if self.ending == Ending::No {
            for state in self.states.values_mut().filter(|state| **state != State::Ended) {
                *state = State::Kept;
            }
        }
        self.ending = Ending::Yes;
    }

    /// Keeps the session of `process`, if it has one that belongs to the job.
    pub(super) fn keep_for(&mut self, process: &Process) {
        if self.contains(process) {
            let id = session_or_group(process);
            self.states.insert(id, State::Kept);
            if let Ending::Presumed(leaders) = &mut self.ending {
                leaders.retain(|&leader| raw(leader) != id);
            }
        }
    }

    /// Records that only the command is about to receive `signal`, which can end a process.
    /// `members` are the job's processes.
    pub(super) fn note_command_signal<'a>(
        &mut self,
        signal: Signal,
        members: impl Iterator<Item = &'a Process>,
    ) {
        self.workers.clear();
        for process in members {
            if EXIT_REQUESTS.contains(&signal) {
                self.keep_for(process);
            } else if self.contains(process) && !process.leads_session() && !process.is_zombie() {
                self.workers.push((session_or_group(process), process.pid));
            }
        }
    }

    /// Returns `true` if a scan of `/proc` would leave each known session as it is.
    pub(super) fn are_unchanged(&self) -> bool {
        self.states.iter().all(|(&id, state)| {
            let Some(leader) = Pid::from_raw(id) else { return false };
            match state {
                State::Watched(_) | State::Unwatched => {
                    processes::find(leader).is_some_and(|leader| !leader.is_zombie())
                }
                // A group lies within one session, and this one has the session's ID.
                State::Kept => test_kill_process_group(leader) != Err(Errno::SRCH),
                State::Ended => false,
            }
        })
    }

    /// Ends the sessions whose leader is gone, without a scan. Returns `true` if there were any.
    pub(super) fn end_finished(&mut self) -> bool {
        let is_finished =
            |state: &State| matches!(*state, State::Watched(it) if exits::is_gone(it));
        let finished = self.states.iter().filter(|(_, state)| is_finished(state));
        let finished: Vec<_> = finished.map(|(id, _)| *id).collect();
        if finished.is_empty() {
            return false;
        }
        self.follow_signals();
        for id in finished {
            let is_kept = self.states[&id] == State::Kept || has_worker(&self.workers, id);
            self.states.insert(id, if is_kept { State::Kept } else { State::Ended });
        }
        true
    }

    /// Forgets the sessions that have ended according to the scan `all`, and returns their IDs.
    pub(super) fn remove_ended(&mut self, all: &[Process]) -> Vec<i32> {
        self.follow_signals();
        let mut ended = Vec::new();
        self.states.retain(|&id, state| {
            let mut remaining = all.iter().filter(|process| session_or_group(process) == id);
            let lasts = match state {
                State::Kept => remaining.next().is_some(),
                State::Ended => false,
                _ if remaining.any(Process::leads_session) => true,
                _ if has_worker(&self.workers, id) => {
                    *state = State::Kept;
                    true
                }
                State::Watched(_) | State::Unwatched => false,
            };
            if !lasts {
                ended.push(id);
            }
            lasts
        });
        ended
    }

    /// Keeps the sessions from the arrival of a signal, because one for the whole group can end a
    /// leader before quorlock has forwarded it. Undoes that if only the command receives the
    /// signal.
    ///
    /// Must follow the check of the leaders, or a signal could arrive between the two.
    fn follow_signals(&mut self) {
        match (&self.ending, signals::is_any_job_wide()) {
            (Ending::No, true) => {
                let leaders = self.states.values().filter_map(|state| match state {
                    State::Watched(leader) => Some(*leader),
                    _ => None,
                });
                let leaders = leaders.collect();
                self.keep_all();
                self.ending = Ending::Presumed(leaders);
            }
            (Ending::Presumed(leaders), false) => {
                for &leader in leaders {
                    if let Some(state) = self.states.get_mut(&raw(leader)) {
                        *state = State::Watched(leader);
                    }
                }
                self.ending = Ending::No;
            }
            _ => {}
        }
    }

    fn watch(&self, leader: Pid) -> State {
        match &self.waker {
            Some(waker) if exits::wake_when_gone(leader, waker.clone()).is_ok() => {
                State::Watched(leader)
            }
            _ => State::Unwatched,
        }
    }
}

/// Returns `true` if one of `workers` is from the session `id` and still exists.
fn has_worker(workers: &[(i32, Pid)], id: i32) -> bool {
    workers.iter().any(|&(session, pid)| session == id && !exits::is_gone(pid))
}

/// Returns `true` if `program` sleeps although its child `leader` has exited. Both are from a scan.
/// A program that is not asleep may only be late in reaping.
fn is_left_unreaped(leader: &Process, program: &Process) -> bool {
    let is_asleep = |program: &Process| !program.is_busy() && !program.is_stopped();
    if !leader.is_zombie() || !is_asleep(program) {
        return false;
    }
    // The scan may have read the program before the exit woke it, so both are read again.
    let program = match processes::is_proc_usable() {
        true => processes::find(program.pid),
        false => ps::find(program.pid, PS_TIMEOUT),
    };
    program.as_ref().is_none_or(is_asleep) && !exits::is_gone(leader.pid)
}

/// The longest wait for `ps` to confirm a scan. It can delay a signal for the job.
const PS_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the session of `process`. If that is unknown, returns its group, which has the same ID
/// unless the process has left the group of the session's leader.
pub(super) fn session_or_group(process: &Process) -> i32 {
    process.session.unwrap_or(process.group)
}
