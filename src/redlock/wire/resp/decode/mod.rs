//! Replies, as they come: in pieces of any size.
//!
//! Every byte is looked at once: decoding resumes where the bytes ended, in the middle of a line, a bulk or an
//! array. Nesting is kept on a stack of its own, and a reply is a flat list, so that neither decoding nor
//! walking nor dropping it recurses (hiredis #1336 to #1340). Nothing is allocated by a number from the wire,
//! and the buffers are kept from one reply to the next.
//!
//! Strict: whoever breaks the protocol once is not read any further.

use bytes::{Buf, BytesMut};

pub use super::reply::{Children, Kind, Reply};
use super::{
    reply::{Item, Span, Value},
    scalar,
};
use crate::error::ProtocolError;

/// What a reply may be at the most. A peer that exceeds it is refused before anything is allocated for it.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Arrays within arrays. `COMMAND INFO` takes 6; unmodified servers can be made to send 8000.
    pub depth: usize,
    /// Elements of one reply, all levels together.
    pub elements: usize,
    /// Bytes of one bulk. `INFO` takes a few thousand.
    pub bulk: usize,
    /// Bytes of one line. Servers keep theirs below 64 KiB.
    pub line: usize,
    /// Bytes fed and not yet decoded.
    pub buffered: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { depth: 32, elements: 1 << 16, bulk: 1 << 20, line: 1 << 16, buffered: 2 << 20 }
    }
}

#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    /// What was fed, from the start of the reply under way on.
    buffer: BytesMut,
    /// Up to where it is decoded.
    done: usize,
    /// Up to where the line at `done` is known to have no end.
    scanned: usize,
    /// A bulk whose header is decoded and whose bytes are not all there.
    bulk: Option<Bulk>,
    /// The reply under way, in the order of the wire.
    items: Vec<Item>,
    /// The aggregates under way, the innermost last.
    open: Vec<Open>,
    /// Elements of the reply under way, those of attributes included.
    elements: usize,
    /// Whether the items are a reply that was given out, and the next one has not begun.
    complete: bool,
    broken: Option<ProtocolError>,
}

#[derive(Clone, Copy, Debug)]
struct Bulk {
    sign: u8,
    len: usize,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    /// Where it stands in the items.
    item: usize,
    /// How many of its elements are still to come.
    left: usize,
    /// Whether it is left out of the reply: an attribute, or a push in the middle of a reply.
    aside: bool,
}

/// What stands next on the wire.
enum Next {
    Scalar(Value),
    Aggregate { value: Value, elements: usize, aside: bool },
}

impl Decoder {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            buffer: BytesMut::new(),
            done: 0,
            scanned: 0,
            bulk: None,
            items: Vec::new(),
            open: Vec::new(),
            elements: 0,
            complete: true,
            broken: None,
        }
    }

    /// Takes bytes off the wire.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), ProtocolError> {
        self.whole()?;
        if self.complete {
            self.begin();
        }
        if self.buffer.len() + bytes.len() > self.limits.buffered {
            return Err(self.broken(ProtocolError::ReplyTooLarge));
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Takes the next reply if it is just these bytes, which need no decoding then.
    pub fn take(&mut self, reply: &[u8]) -> bool {
        // Where nothing of it was decoded.
        let begins = self.broken.is_none() && (self.complete || self.done == 0);
        let is_next = begins && self.buffer[self.done..].starts_with(reply);
        if is_next {
            self.done += reply.len();
            self.complete = true;
        }
        is_next
    }

    /// The next whole reply, if there is one.
    pub fn decode(&mut self) -> Result<Option<Reply<'_>>, ProtocolError> {
        self.whole()?;
        if self.complete {
            self.begin();
        }
        loop {
            match self.next() {
                Err(error) => return Err(self.broken(error)),
                Ok(None) => return Ok(None),
                Ok(Some(next)) => {
                    if let Err(error) = self.push(next) {
                        return Err(self.broken(error));
                    }
                }
            }
            self.complete = self.open.is_empty() && !self.items.is_empty();
            if self.complete {
                let bytes = &self.buffer[..self.done];
                return Ok(Some(Reply { bytes, items: &self.items }));
            }
        }
    }

    /// Whether the bytes fed so far end within a reply: an end of the stream here is not a clean one.
    pub fn is_mid_reply(&self) -> bool {
        let over = if self.complete { self.done } else { 0 };
        self.buffer.len() > over
    }

    /// Starts over, for a new connection.
    pub fn reset(&mut self) {
        self.buffer.clear();
        self.items.clear();
        self.open.clear();
        self.done = 0;
        self.scanned = 0;
        self.elements = 0;
        self.bulk = None;
        self.complete = true;
        self.broken = None;
    }

    fn whole(&self) -> Result<(), ProtocolError> {
        self.broken.map_or(Ok(()), Err)
    }

    fn broken(&mut self, error: ProtocolError) -> ProtocolError {
        self.broken = Some(error);
        error
    }

    /// A new reply starts where the last one ended.
    fn begin(&mut self) {
        if self.done == self.buffer.len() {
            // Unlike `advance`, this leaves all of its room to what comes.
            self.buffer.clear();
        } else {
            self.buffer.advance(self.done);
        }
        self.done = 0;
        self.scanned = 0;
        self.items.clear();
        self.elements = 0;
        self.complete = false;
    }

    /// Books a value, and closes what it completes.
    fn push(&mut self, next: Next) -> Result<(), ProtocolError> {
        self.elements += 1;
        if self.elements > self.limits.elements {
            return Err(ProtocolError::ReplyTooLarge);
        }
        let item = self.items.len();
        match next {
            Next::Scalar(value) => {
                self.items.push(Item { value, span: 1 });
                self.count_element();
            }
            Next::Aggregate { value, elements, aside } => {
                if self.open.len() >= self.limits.depth {
                    return Err(ProtocolError::DepthExceeded);
                }
                self.items.push(Item { value, span: 1 });
                self.open.push(Open { item, left: elements, aside });
            }
        }
        self.close();
        Ok(())
    }

    fn count_element(&mut self) {
        if let Some(open) = self.open.last_mut() {
            open.left -= 1;
        }
    }

    /// Closes the aggregates that have all their elements.
    fn close(&mut self) {
        while let Some(&Open { item, left: 0, aside }) = self.open.last() {
            self.open.pop();
            if aside {
                self.items.truncate(item);
            } else {
                self.items[item].span = self.items.len() - item;
                self.count_element();
            }
        }
    }

    /// Decodes what stands at `done`, if all of it is there.
    fn next(&mut self) -> Result<Option<Next>, ProtocolError> {
        if let Some(bulk) = self.bulk {
            return self.bulk(bulk);
        }
        let Some(&sign) = self.buffer.get(self.done) else {
            return Ok(None);
        };
        if !is_type(sign) {
            return Err(ProtocolError::BadTypeByte(sign));
        }
        let Some(line) = self.line()? else {
            return Ok(None);
        };
        let text = &self.buffer[line.from..line.to];
        let scalar = match sign {
            b'+' => Value::Simple(line),
            b'-' => Value::Error(line),
            b':' => Value::Integer(scalar::integer(text)?),
            b'_' if text.is_empty() => Value::Null,
            b'_' => return Err(ProtocolError::BadNull),
            b'#' => Value::Boolean(scalar::boolean(text)?),
            b',' => Value::Double(scalar::double(text)?),
            b'(' => scalar::big_number(text).map(|()| Value::BigNumber(line))?,
            _ => return self.sized(sign, line),
        };
        Ok(Some(Next::Scalar(scalar)))
    }

    /// The rest of the line behind a type byte, which is decoded with it.
    fn line(&mut self) -> Result<Option<Span>, ProtocolError> {
        let from = self.done + 1;
        let unscanned = self.scanned.max(from);
        let tail = &self.buffer[unscanned..];
        let Some(len) = tail.iter().position(|byte| matches!(byte, b'\r' | b'\n')) else {
            self.scanned = self.buffer.len();
            return self.line_fits(self.scanned - from).map(|()| None);
        };
        let to = unscanned + len;
        self.line_fits(to - from)?;
        match &tail[len..] {
            [b'\r', b'\n', ..] => {}
            [b'\r'] => {
                self.scanned = to;
                return Ok(None);
            }
            _ => return Err(ProtocolError::BadLineEnd),
        }
        self.done = to + 2;
        Ok(Some(Span { from, to }))
    }

    fn line_fits(&self, len: usize) -> Result<(), ProtocolError> {
        if len > self.limits.line { Err(ProtocolError::ReplyTooLarge) } else { Ok(()) }
    }

    /// A bulk or an aggregate, by the line that says how large it is.
    fn sized(&mut self, sign: u8, line: Span) -> Result<Option<Next>, ProtocolError> {
        let text = &self.buffer[line.from..line.to];
        if text == b"?" || matches!(sign, b';' | b'.') {
            return Err(ProtocolError::Streamed);
        }
        if text == b"-1" && matches!(sign, b'$' | b'*') {
            return Ok(Some(Next::Scalar(Value::Null)));
        }
        let len = scalar::length(text)?;
        if matches!(sign, b'$' | b'!' | b'=') {
            if len > self.limits.bulk {
                return Err(ProtocolError::ReplyTooLarge);
            }
            let bulk = Bulk { sign, len };
            self.bulk = Some(bulk);
            return self.bulk(bulk);
        }
        let pairs = len.checked_mul(2).ok_or(ProtocolError::ReplyTooLarge)?;
        let (value, elements, aside) = match sign {
            b'*' => (Value::Array(len), len, false),
            b'~' => (Value::Set(len), len, false),
            b'%' => (Value::Map(len), pairs, false),
            b'|' => (Value::Map(len), pairs, true),
            // Some servers up to 7.0 put an invalidation into the middle of a reply (redis #8935, #12326).
            _ => (Value::Push(len), len, !self.open.is_empty()),
        };
        if elements > self.limits.elements {
            return Err(ProtocolError::ReplyTooLarge);
        }
        Ok(Some(Next::Aggregate { value, elements, aside }))
    }

    /// The bytes of a bulk and the line end behind them.
    fn bulk(&mut self, bulk: Bulk) -> Result<Option<Next>, ProtocolError> {
        let Bulk { sign, len } = bulk;
        let from = self.done;
        let to = from + len;
        match self.buffer.get(to..) {
            None | Some([]) => return Ok(None),
            Some([b'\r']) => return Ok(None),
            Some([b'\r', b'\n', ..]) => {}
            Some(_) => return Err(ProtocolError::BadLineEnd),
        }
        self.bulk = None;
        self.done = to + 2;
        let text = Span { from, to };
        Ok(Some(Next::Scalar(match (sign, &self.buffer[from..to]) {
            (b'$', _) => Value::Bulk(text),
            (b'!', _) => Value::BulkError(text),
            // Three bytes of format and a colon go before the text.
            (_, [_, _, _, b':', ..]) => Value::Verbatim(Span { from: from + 4, to }),
            _ => return Err(ProtocolError::BadVerbatim),
        })))
    }
}

/// Whether a reply, or a piece of a streamed one, can start with it.
fn is_type(byte: u8) -> bool {
    let is_line = matches!(byte, b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(');
    let is_sized = matches!(byte, b'$' | b'!' | b'=' | b'*' | b'~' | b'%' | b'|' | b'>');
    is_line || is_sized || matches!(byte, b';' | b'.')
}

#[cfg(test)]
mod tests;
