//! The optional commands that a handshake omits because the peer seems to lack them.
//!
//! A proxy may disconnect at a command that it does not know, or never reply to it. A server that
//! crashes or hangs looks the same, so one interrupted handshake yields only a guess:
//!
//! 1. The next handshake omits the guessed commands. Its replies show that the peer works again.
//! 2. The handshake is then repeated on that connection with those commands, as a test. If the peer
//!    answers them, the guesses are dropped.
//! 3. If the test is interrupted at a guessed command, the guess is confirmed, and the next
//!    handshake omits the command without a test.
//!
//! A confirmation holds for one usable connection, so every reconnect tests it again.

use super::steps::Step;

/// The commands that one peer seems to lack. No step is in both lists.
#[derive(Debug, Default)]
pub(super) struct Fallbacks {
    guessed: Vec<Step>,
    confirmed: Vec<Step>,
    /// The commands that the last completed handshake omitted.
    in_use: Vec<Step>,
    /// Whether the handshake in progress has started to test the guesses.
    is_testing: bool,
}

impl Fallbacks {
    /// Returns `true` if the next pipeline must omit `step`.
    pub(super) fn omits(&self, step: Step) -> bool {
        self.confirmed.contains(&step) || !self.is_testing && self.guessed.contains(&step)
    }

    /// Returns the commands that the last completed handshake omitted.
    pub(super) fn in_use(&self) -> &[Step] {
        &self.in_use
    }

    pub(super) fn is_testing(&self) -> bool {
        self.is_testing
    }

    /// Prepares for a handshake whose first pipeline omits the guessed commands.
    pub(super) fn start_handshake(&mut self) {
        self.is_testing = false;
    }

    /// Starts to test the guesses. Returns `false` if none is untested.
    pub(super) fn start_test(&mut self) -> bool {
        let is_due = !self.is_testing && !self.guessed.is_empty();
        self.is_testing |= is_due;
        is_due
    }

    /// Guesses that the peer lacks `steps`.
    pub(super) fn guess(&mut self, steps: &[Step]) {
        for step in steps {
            if !self.guessed.contains(step) && !self.confirmed.contains(step) {
                self.guessed.push(*step);
            }
        }
    }

    /// Guesses that the peer lacks `step`, or drops that guess if it was made before.
    pub(super) fn toggle(&mut self, step: Step) {
        match self.guessed.contains(&step) {
            true => self.guessed.retain(|guessed| *guessed != step),
            false => self.guess(&[step]),
        }
    }

    /// Records that the test was interrupted at one of `steps`, which are empty for a required
    /// command. Each call guesses or confirms another step, so the number of tests is bounded.
    pub(super) fn fail_test(&mut self, steps: &[Step]) {
        if steps.is_empty() {
            self.confirmed.append(&mut self.guessed);
        } else if steps.iter().all(|step| self.guessed.contains(step)) {
            self.guessed.retain(|step| !steps.contains(step));
            self.confirmed.extend(steps);
        } else {
            self.guess(steps);
        }
    }

    /// Drops the guesses, because the peer has answered those commands.
    pub(super) fn pass_test(&mut self) {
        self.is_testing = false;
        self.guessed.clear();
    }

    /// Records a completed handshake, and turns the confirmed commands into guesses for the next.
    pub(super) fn complete(&mut self) {
        self.pass_test();
        self.in_use.clone_from(&self.confirmed);
        self.guessed.append(&mut self.confirmed);
    }
}
