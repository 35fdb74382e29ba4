//! Flushes, and the marker by which clients notice them.

use crate::sim::{
    link::{Said, Sent},
    model::{flush_marker::FlushMarker, invalidation},
    wire::FLUSH_MARKER,
    world::{World, trace},
};

impl World {
    /// Deletes the locks and queues of node `n`, as `FLUSHALL` does, and notifies its clients. The
    /// fencing counters stay, because the oracle checks their loss in restarts.
    pub fn flush(&mut self, n: usize) {
        trace!(self, "n{n} is flushed");
        let node = &mut self.nodes[n];
        node.server.keys.clear();
        node.server.sets.clear();
        node.server.flush_marker = FlushMarker::Absent;
        self.forget_trackers(n);
        for l in 0..self.links_used {
            let link = &self.links[l];
            if link.node == n && link.node_open && link.tracking.is_on() {
                self.send_push(l, FLUSH_NOTICE.into(), Said::Courtesy, None);
            }
        }
    }

    /// Runs a command for the marker, and notifies the links that track it if that changes it.
    pub(super) fn use_flush_marker(&mut self, l: usize, sent: Sent) {
        let n = self.links[l].node;
        let before = self.nodes[n].server.flush_marker;
        let reply = self.run_on_server(n, sent);
        self.links[l].say(&reply, Said::Courtesy);
        if self.nodes[n].server.flush_marker == before {
            return;
        }
        for tracker in std::mem::take(&mut self.nodes[n].marker_trackers) {
            if self.links[tracker].node_open && !self.nodes[n].mute {
                self.send_push(tracker, invalidation(FLUSH_MARKER), Said::Courtesy, Some(l));
            }
        }
    }
}

const FLUSH_NOTICE: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";
