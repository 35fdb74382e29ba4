//! Fuzzes the RESP decoder with arbitrary bytes. It must not panic, must respect its limits, and
//! must produce the same result for the whole input, for single bytes and for arbitrary chunks.
//!
//! The first byte selects the limits and the chunking; the rest is the stream. Results are compared
//! by hash to avoid allocating, because this target is meant to run a billion times.

use quorlock::{
    ProtocolError,
    internal::resp::decode::{Decoder, Limits, Reply, ReplyKind},
};

use super::bytes::pieces;

pub fn check(data: &[u8]) {
    let Some((&choice, bytes)) = data.split_first() else {
        return;
    };
    let limits = if choice & 1 == 0 { Limits::default() } else { SMALL };
    let decoder = &mut Decoder::new(limits);
    let buffered = usize::from(choice & 1 == 1) * SMALL.buffered;
    if buffered > 0 && bytes.len() > buffered {
        // Whether the buffer limit is hit depends on the chunking, so results cannot be compared.
        let outcome = decode(decoder, bytes.chunks(1));
        assert!(outcome.consumed <= bytes.len());
        return;
    }
    let whole = decode(decoder, [bytes]);
    decoder.reset();
    let single = decode(decoder, bytes.chunks(1));
    assert_eq!(single, whole, "byte by byte");
    decoder.reset();
    let longest = 2 + usize::from(choice >> 4);
    let seed = u64::from(choice) << 32 | u64::try_from(bytes.len()).unwrap_or(0);
    assert_eq!(decode(decoder, pieces(bytes, longest, seed)), whole, "in pieces");
}

/// A summary of everything that was decoded from a stream.
#[derive(Debug, Eq, PartialEq)]
pub struct Outcome {
    /// The number of replies. `hash` covers their contents.
    pub replies: usize,
    pub hash: u64,
    /// Whether the stream ended in the middle of a reply, or the error that ended it.
    pub end: Result<bool, ProtocolError>,
    /// A lower bound on the encoded size of the replies.
    pub consumed: usize,
}

pub fn decode<'a>(decoder: &mut Decoder, pieces: impl IntoIterator<Item = &'a [u8]>) -> Outcome {
    let mut outcome = Outcome { replies: 0, hash: 0, end: Ok(false), consumed: 0 };
    for piece in pieces {
        let mut result = decoder.feed(piece);
        while result.is_ok() {
            match decoder.decode() {
                Ok(Some(reply)) => outcome.add(reply),
                Ok(None) => break,
                Err(error) => result = Err(error),
            }
        }
        if let Err(error) = result {
            assert_eq!(decoder.feed(b"+OK\r\n"), Err(error), "an error is final");
            assert!(decoder.decode().is_err_and(|again| again == error), "an error is final");
            outcome.end = Err(error);
            return outcome;
        }
    }
    outcome.end = Ok(decoder.is_mid_reply());
    outcome
}

impl Outcome {
    fn add(&mut self, reply: Reply<'_>) {
        self.replies += 1;
        self.walk(reply, 0);
    }

    fn walk(&mut self, reply: Reply<'_>, depth: usize) {
        assert!(depth <= Limits::default().depth, "deeper than allowed");
        self.consumed += 3;
        match reply.kind() {
            ReplyKind::Array(len) => self.children(1, len, reply, depth),
            ReplyKind::Map(pairs) => self.children(2, 2 * pairs, reply, depth),
            ReplyKind::Push(len) => self.children(3, len, reply, depth),
            ReplyKind::Set(len) => self.children(4, len, reply, depth),
            ReplyKind::BigNumber(digits) => self.text(5, digits),
            ReplyKind::Boolean(boolean) => self.mix(6, u64::from(boolean)),
            ReplyKind::Bulk(bytes) => self.text(7, bytes),
            ReplyKind::BulkError(text) => self.text(8, text),
            ReplyKind::Double(double) => self.mix(9, double.to_bits()),
            ReplyKind::Error(text) => self.text(10, text),
            ReplyKind::Integer(integer) => self.mix(11, u64::from_ne_bytes(integer.to_ne_bytes())),
            ReplyKind::Null => self.mix(12, 0),
            ReplyKind::Simple(text) => self.text(13, text),
            ReplyKind::Verbatim(text) => self.text(14, text),
        }
    }

    fn children(&mut self, tag: u64, count: usize, reply: Reply<'_>, depth: usize) {
        self.mix(tag, u64::try_from(count).unwrap_or(u64::MAX));
        let mut found = 0;
        for child in reply.children() {
            self.walk(child, depth + 1);
            found += 1;
        }
        assert_eq!(found, count, "an aggregate has as many elements as it says");
    }

    fn text(&mut self, tag: u64, text: &[u8]) {
        self.consumed += text.len();
        self.mix(tag, u64::try_from(text.len()).unwrap_or(u64::MAX));
        for byte in text {
            self.mix(tag, u64::from(*byte));
        }
    }

    /// Mixes a value into the hash, in the style of FxHash.
    fn mix(&mut self, tag: u64, word: u64) {
        self.hash =
            (self.hash.rotate_left(5) ^ word ^ tag << 56).wrapping_mul(0x517c_c1b7_2722_0a95);
    }
}

/// Limits that short inputs can reach.
const SMALL: Limits = Limits { depth: 3, elements: 8, bulk: 16, line: 12, buffered: 256 };
