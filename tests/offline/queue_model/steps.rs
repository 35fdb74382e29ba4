//! The steps between states, and the delivery of messages.

use crate::queue_model::{
    client::Action,
    config::Model,
    faults::Event,
    state::{Command, NODES, Notice, State},
};

const COMMANDS: usize = 0;
const NOTICES: usize = 1;

/// The cause of a transition. Channels that do not lag deliver within the same step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    Act { client: usize, action: Action },
    Run { client: usize, node: usize, command: Command },
    RunLost { client: usize, node: usize, command: Command },
    Read { client: usize, node: usize, notice: Notice },
    Event(Event),
}

impl Model {
    /// Calls `add` for each successor of `state`.
    pub fn successors(&self, state: &State, add: &mut dyn FnMut(Step, &State)) {
        let mut take = |step: Step| {
            let mut next = *state;
            self.apply(&mut next, step);
            self.settle(&mut next, self.lagging, &mut |next| add(step, next));
        };
        for client in 0..self.clients.len() {
            for action in Action::ALL {
                if self.is_in_bounds(&state.clients[client], client, action)
                    && self.is_allowed(state, client, action)
                {
                    take(Step::Act { client, action });
                }
            }
            for (node, link) in state.nodes.iter().map(|it| &it.links[client]).enumerate() {
                if let Some(&(command, _)) = link.commands.items().first() {
                    take(Step::Run { client, node, command });
                }
                if let Some(&(command, _)) = link.lost.items().first() {
                    take(Step::RunLost { client, node, command });
                }
                if let Some(&notice) = link.notices.items().first() {
                    take(Step::Read { client, node, notice });
                }
            }
        }
        self.events(state, |event| take(Step::Event(event)));
    }

    fn apply(&self, state: &mut State, step: Step) {
        match step {
            Step::Act { client, action } => self.act(state, client, action),
            Step::Run { client, node, .. } => self.deliver(state, client, node, COMMANDS),
            Step::Read { client, node, .. } => self.deliver(state, client, node, NOTICES),
            Step::RunLost { client, node, command } => {
                state.nodes[node].links[client].lost.pop();
                self.run(state, client, node, command);
            }
            Step::Event(event) => self.happen(state, event),
        }
    }

    /// Delivers the first message of a channel, and the commands that cannot be separated from it.
    fn deliver(&self, state: &mut State, c: usize, n: usize, direction: usize) {
        if direction == NOTICES {
            let notice = state.nodes[n].links[c].notices.pop().unwrap();
            return self.read(state, c, n, notice);
        }
        while let Some((command, has_next)) = state.nodes[n].links[c].commands.pop() {
            if let Some(reply) = self.run(state, c, n, command) {
                state.nodes[n].links[c].notices.push(reply);
            }
            if !has_next {
                break;
            }
        }
    }

    /// Delivers all messages of the channels that do not lag. Calls `add` with the result for each
    /// way in which further channels can start to lag, up to `lagging` in total.
    pub fn settle(&self, state: &mut State, lagging: usize, add: &mut dyn FnMut(&State)) {
        while let (Some((c, n, direction)), lagging_now) = self.next_channel(state) {
            if self.clients[c].is_slow && lagging == Self::ALL {
                state.nodes[n].links[c].lags[direction] = true;
                continue;
            }
            if self.clients[c].is_slow && lagging_now < lagging {
                let mut delayed = *state;
                delayed.nodes[n].links[c].lags[direction] = true;
                self.settle(&mut delayed, lagging, add);
            }
            self.deliver(state, c, n, direction);
        }
        add(state);
    }

    /// Returns a channel that has a message and does not lag, and the number of lagging channels.
    /// Also removes irrelevant notices, and ends the lag of empty channels.
    fn next_channel(&self, state: &mut State) -> (Option<(usize, usize, usize)>, usize) {
        let (mut found, mut lagging) = (None, 0);
        // `while` is several times faster than a range in a debug build.
        let mut at = self.clients.len() * NODES;
        while at > 0 {
            at -= 1;
            let (c, n) = (at / NODES, at % NODES);
            if state.nodes[n].links[c].notices.len > 0 {
                let mut notices = state.nodes[n].links[c].notices;
                notices.retain(|notice| self.is_relevant(state, c, notice));
                state.nodes[n].links[c].notices = notices;
            }
            let link = &mut state.nodes[n].links[c];
            let mut visit = |direction: usize, len: usize| match (len, link.lags[direction]) {
                (0, _) => link.lags[direction] = false,
                (_, true) => lagging += 1,
                (_, false) => found = Some((c, n, direction)),
            };
            visit(COMMANDS, link.commands.len);
            visit(NOTICES, link.notices.len);
        }
        (found, lagging)
    }
}
