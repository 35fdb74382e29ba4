//! Helpers that turn a fuzz input into a sequence of choices.

/// The unread part of an input. Choices are read from the front, and an exhausted input yields
/// zeros.
#[derive(Clone, Copy)]
pub struct Bytes<'a>(pub &'a [u8]);

impl<'a> Bytes<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    pub fn chance(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Returns a number in `0..end`.
    pub fn below(&mut self, end: u8) -> u8 {
        self.byte() % end
    }

    pub fn index(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }

    /// Takes up to `len` bytes.
    pub fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Takes eight bytes, padding with zeros if fewer remain.
    pub fn word(&mut self) -> [u8; 8] {
        let mut word = [0; 8];
        let taken = self.take(8);
        word[..taken.len()].copy_from_slice(taken);
        word
    }

    /// Takes the bytes before `separator`, and skips the separator.
    pub fn field(&mut self, separator: u8) -> &'a [u8] {
        let len = self.0.iter().position(|byte| *byte == separator).unwrap_or(self.0.len());
        let field = self.take(len);
        self.byte();
        field
    }
}

/// Splits `bytes` into chunks of 1 to `longest` bytes. The lengths depend only on `seed`.
pub fn pieces(bytes: &[u8], longest: usize, seed: u64) -> impl Iterator<Item = &[u8]> {
    let mut state = seed | 1;
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        // Xorshift (Marsaglia, 2003).
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let len = 1 + usize::from(state.to_le_bytes()[2]) % longest;
        let piece;
        (piece, rest) = rest.split_at(len.min(rest.len()));
        Some(piece)
    })
}
