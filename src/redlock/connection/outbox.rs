//! Bytes on their way out, and how far the node's stream is written.

use bytes::{Buf, BytesMut};

/// Invariant: `written` counts from the start of the connection, so that places in its stream never shift.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    unwritten: BytesMut,
    written: u64,
    /// Where in the stream the memory was last empty.
    empty_at: u64,
}

impl Outbox {
    pub(super) fn unwritten(&self) -> &[u8] {
        &self.unwritten
    }

    /// For what is to go out next.
    pub(super) fn end(&mut self) -> &mut BytesMut {
        &mut self.unwritten
    }

    /// Where in the stream the next byte will stand.
    pub(super) fn position(&self) -> u64 {
        self.written + len(self.unwritten.len())
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(super) fn wrote(&mut self, bytes: usize) {
        self.written += len(bytes);
        if bytes == self.unwritten.len() {
            self.clear();
        } else {
            self.unwritten.advance(bytes);
        }
    }

    /// For a new connection. What was to go out is gone, as if it were written.
    pub(super) fn reset(&mut self) {
        self.wrote(self.unwritten.len());
        (self.written, self.empty_at) = (0, 0);
    }

    /// All is written. Keeps the memory for what comes next, unless it may be more than what comes can need.
    fn clear(&mut self) {
        self.unwritten.clear();
        if self.written - self.empty_at > KEPT_BYTES_MAX {
            self.unwritten = BytesMut::new();
        }
        self.empty_at = self.written;
    }
}

fn len(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

/// A busy turn writes some 30 KiB. Only a node that did not read for a while has ever had so much more to come.
const KEPT_BYTES_MAX: u64 = 1 << 18;

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes so much in pieces, and says how much memory is kept.
    fn write(outbox: &mut Outbox, bytes: usize, piece: usize) -> usize {
        outbox.end().resize(bytes, 0);
        while let len @ 1.. = outbox.unwritten().len() {
            outbox.wrote(len.min(piece));
        }
        kept(outbox)
    }

    fn kept(outbox: &mut Outbox) -> usize {
        (0..21).map(|n| 1 << n).rfind(|n| outbox.unwritten.try_reclaim(*n)).unwrap_or(0)
    }

    #[test]
    fn it_keeps_the_memory_for_a_busy_turn_and_not_for_a_node_that_did_not_read() {
        let outbox = &mut Outbox::default();
        for piece in [usize::MAX, 10_000, 1] {
            assert_eq!(write(outbox, 30 << 10, piece), 1 << 14, "written by {piece}");
            assert_eq!(write(outbox, 1 << 20, piece.max(1000)), 0, "written by {piece}");
        }
        outbox.end().resize(1 << 20, 0);
        outbox.reset();
        assert_eq!((kept(outbox), outbox.position()), (0, 0));
    }

    #[test]
    fn places_in_the_stream_do_not_shift() {
        let outbox = &mut Outbox::default();
        outbox.end().extend_from_slice(b"0123456789");
        outbox.wrote(4);
        assert_eq!(
            (outbox.unwritten(), outbox.written(), outbox.position()),
            (&b"456789"[..], 4, 10)
        );
        outbox.end().extend_from_slice(b"ab");
        outbox.wrote(8);
        assert_eq!((outbox.unwritten(), outbox.written(), outbox.position()), (&b""[..], 12, 12));
    }
}
