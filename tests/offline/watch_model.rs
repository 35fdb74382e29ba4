//! Checks the rule in `rules/watch.rs` in every order of events: a holder whose watch is confirmed,
//! and that has no message in flight, has no waiter on a quorum of nodes.

use std::collections::VecDeque;

use quorlock::internal::{nodes::NodeId, quorum::Quorum, watch::Watch};

use crate::search::Search;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Flaw {
    None,
    /// The holder relies on notifications alone.
    IgnoresReply,
    /// The holder does not notice that its tracking has ended with the connection.
    IgnoresDisconnect,
    /// The holder does not read again after the server has dropped its tracking table.
    IgnoresFlush,
}

#[derive(Clone, Copy, Eq, Hash, PartialEq)]
enum Message {
    Reply { has_waiter: bool },
    QueueChanged,
    AllChanged,
}

#[derive(Clone, Default, Eq, Hash, PartialEq)]
struct Node {
    has_waiter: bool,
    is_tracking: bool,
    has_request: bool,
    output: VecDeque<Message>,
}

#[derive(Clone, Default, Eq, Hash, PartialEq)]
struct State {
    watch: Watch,
    nodes: [Node; 3],
    faults: u8,
}

#[derive(Clone, Copy)]
enum Step {
    Send,
    Execute,
    Receive,
    Join,
    Flush,
    Reconnect,
}

impl State {
    fn after(&self, id: NodeId, step: Step, flaw: Flaw) -> Option<Self> {
        let mut next = self.clone();
        let (watch, node) = (&mut next.watch, &mut next.nodes[id.index()]);
        match step {
            Step::Send if !watch.outdated(id.into()).is_empty() => {
                watch.read_sent(id);
                node.has_request = true;
            }
            Step::Execute if node.has_request => {
                (node.has_request, node.is_tracking) = (false, true);
                node.output.push_back(Message::Reply { has_waiter: node.has_waiter });
            }
            Step::Receive => match node.output.pop_front()? {
                Message::Reply { has_waiter } => {
                    watch.key_read(id, has_waiter && flaw != Flaw::IgnoresReply, true);
                    watch.read_ended(id);
                }
                Message::QueueChanged => watch.queue_changed(id),
                Message::AllChanged if flaw == Flaw::IgnoresFlush => {}
                Message::AllChanged => watch.invalidate(id.into()),
            },
            Step::Join if !node.has_waiter => {
                node.output.extend(node.is_tracking.then_some(Message::QueueChanged));
                (node.has_waiter, node.is_tracking) = (true, false);
            }
            Step::Flush if self.faults < FAULTS_MAX => {
                (node.is_tracking, next.faults) = (false, self.faults + 1);
                node.output.push_back(Message::AllChanged);
            }
            Step::Reconnect if self.faults < FAULTS_MAX => {
                *node = Node { has_waiter: node.has_waiter, ..Node::default() };
                next.faults += 1;
                if flaw != Flaw::IgnoresDisconnect {
                    watch.disconnected(id);
                }
            }
            _ => return None,
        }
        Some(next)
    }

    /// Returns `true` if the holder trusts a watch that has missed a waiter for good. The third
    /// node need not have been read, as if it were down.
    fn misses_waiter(&self) -> bool {
        self.nodes.iter().all(|node| !node.has_request && node.output.is_empty())
            && self.nodes.iter().filter(|node| node.has_waiter).count() >= 2
            && self.watch.is_confirmed(Quorum::of(3))
    }
}

/// Returns the number of reachable states, or `None` if one of them misses a waiter.
fn search(flaw: Flaw) -> Option<usize> {
    use Step::*;
    let mut search = Search::new([State::default()]);
    let miss = search.run_depth_first(|search, state| {
        for id in NodeId::all(3).filter(|_| !state.watch.is_recalled()) {
            let steps = [Send, Execute, Receive, Join, Flush, Reconnect].into_iter();
            search.add_all(steps.filter_map(|step| state.after(id, step, flaw)));
        }
        state.misses_waiter().then_some(())
    });
    println!("{search}");
    miss.is_none().then_some(search.states.len())
}

#[test]
fn watch_finds_every_waiter() {
    assert!(search(Flaw::None).is_some_and(|states| states > 10_000));
}

#[test]
fn each_part_of_the_rule_is_needed() {
    for flaw in [Flaw::IgnoresReply, Flaw::IgnoresDisconnect, Flaw::IgnoresFlush] {
        assert_eq!(search(flaw), None);
    }
}

const FAULTS_MAX: u8 = 2;
