//! Lock tokens, which are unique across all attempts of all processes.

use std::{fmt, str::FromStr};

use crate::error::InvalidRequest;

/// A random value that identifies the owner of a lock's keys.
///
/// A token has 20 random bytes, the size that the Redis documentation on distributed locks
/// suggests. It is stored as 40 hex digits, so it is readable in `redis-cli`. It is unrelated to
/// the [`FencingToken`](crate::FencingToken).
///
/// The token is enough to release the lock, so `Debug` shows only its first eight digits. Readers
/// that [share an entry](crate::manual::lock_types#many-readers) have those digits in common, and
/// 14 random bytes of their own. Any other lock with a [label](crate::Builder::label) has 13 random
/// bytes, followed by the time at which it was taken.
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct Token {
    digits: [u8; Self::LEN],
}

impl Token {
    /// The number of random bytes in a token.
    pub(crate) const BYTES: usize = 20;
    pub(crate) const LEN: usize = 2 * Self::BYTES;

    /// An all-zero token, which no lock has.
    pub const NONE: Self = Self { digits: [b'0'; Self::LEN] };

    /// Returns the token as 40 hex digits. An exclusive lock stores these digits at the start of
    /// its key's value.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.digits).unwrap_or_default()
    }

    /// Returns the token's 40 hex digits as ASCII bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.digits
    }

    #[inline]
    pub(crate) fn from_random(random: [u8; Self::BYTES]) -> Self {
        let mut digits = [0; Self::LEN];
        write_hex(&mut digits, random);
        Self { digits }
    }
}

/// Fills `digits` with two hex digits for each of the `bytes`.
#[inline]
fn write_hex<const N: usize>(digits: &mut [u8], bytes: [u8; N]) {
    for (pair, byte) in digits.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        // Arithmetic in place of a table lets the compiler convert many bytes at once.
        let hex = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
        pair.copy_from_slice(&[hex(byte >> 4), hex(byte & 15)]);
    }
}

// The tokens of locks with a label.
impl Token {
    /// The last digits of a token that has a date.
    const DATED_SUFFIX: &str = "da7ed0";

    /// The index of the date's eight digits.
    const DATE_AT: usize = Self::LEN - Self::DATED_SUFFIX.len() - 8;

    /// Returns this token with `date`, in Unix seconds, in place of its last digits.
    pub(crate) fn with_date(mut self, date: u32) -> Self {
        let (digits, suffix) = self.digits[Self::DATE_AT..].split_at_mut(8);
        write_hex(digits, date.to_be_bytes());
        suffix.copy_from_slice(Self::DATED_SUFFIX.as_bytes());
        self
    }

    /// Returns the token's date. By chance, one other token in 16 million has one too.
    pub(crate) fn date(&self) -> Option<u32> {
        let digits = self.as_str()[Self::DATE_AT..].strip_suffix(Self::DATED_SUFFIX)?;
        u32::from_str_radix(digits, 16).ok()
    }

    /// Returns `true` if `byte` can be part of a token.
    pub(crate) fn is_digit(byte: u8) -> bool {
        matches!(byte, b'0'..=b'9' | b'a'..=b'f')
    }
}

// The tokens of a reader group.
impl Token {
    /// The number of leading digits that all tokens of a group have in common.
    pub(crate) const GROUP_LEN: usize = 8;

    /// The last digits of the token of a member, or of an entry to which members may move. They
    /// show another client that the entry can be written later than its readers took the lock.
    const MEMBER_SUFFIX: &[u8] = b"5a7e";

    /// Returns the leading digits, which all tokens of a group have in common.
    pub(crate) fn group_digits(&self) -> &[u8] {
        &self.digits[..Self::GROUP_LEN]
    }

    /// Returns this token with the leading digits of `other`.
    pub(crate) fn in_group_of(mut self, other: &Self) -> Self {
        self.digits[..Self::GROUP_LEN].copy_from_slice(other.group_digits());
        self
    }

    pub(crate) fn is_in_group_of(&self, other: &Self) -> bool {
        self.group_digits() == other.group_digits()
    }

    /// Turns this token into one for a member of the group of `host`.
    pub(crate) fn for_member_of(mut self, host: &Self) -> Self {
        self.digits[Self::LEN - Self::MEMBER_SUFFIX.len()..].copy_from_slice(Self::MEMBER_SUFFIX);
        self.in_group_of(host)
    }

    /// Returns `true` if the token has a member's suffix, as one in 65,536 does by chance.
    pub(crate) fn is_of_member(&self) -> bool {
        self.digits.ends_with(Self::MEMBER_SUFFIX)
    }

    /// Returns a pattern with which a release replaces every holder of this token's group with a
    /// stand-in. It is for `quorlock release --force`, and no text parses as one.
    #[cfg(feature = "cli")]
    pub(crate) fn group_pattern(&self) -> Self {
        Self { digits: [b'.'; Self::LEN] }.in_group_of(self)
    }

    pub(crate) fn is_pattern(&self) -> bool {
        self.digits.ends_with(b".")
    }
}

/// Parses 40 lowercase hex digits, as returned by [`as_str`](Token::as_str).
impl FromStr for Token {
    type Err = InvalidRequest;

    fn from_str(text: &str) -> Result<Self, InvalidRequest> {
        let digits: [u8; Self::LEN] =
            text.as_bytes().try_into().map_err(|_| InvalidRequest::Token)?;
        if digits.iter().all(|byte| Self::is_digit(*byte)) {
            Ok(Self { digits })
        } else {
            Err(InvalidRequest::Token)
        }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({}…)", self.as_str().get(..8).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_is_stored_in_the_last_digits() {
        let random = Token::from_random([0x11; Token::BYTES]);
        let dated = random.with_date(0x6b37_1a80);
        assert_eq!(dated.as_str(), "111111111111111111111111116b371a80da7ed0");
        assert_eq!((random.date(), dated.date()), (None, Some(0x6b37_1a80)));
    }

    #[test]
    fn parse_round_trips_and_rejects_malformed_text() {
        let token = Token::from_random([0xa7; Token::BYTES]);
        assert_eq!(token.to_string().parse(), Ok(token));
        let digits = token.as_str();
        for text in [
            "",
            &digits[1..],
            &format!("{digits}0"),
            &digits.to_uppercase(),
            &format!(" {}", &digits[1..]),
        ] {
            assert_eq!(text.parse::<Token>(), Err(InvalidRequest::Token), "{text:?}");
        }
    }
}
