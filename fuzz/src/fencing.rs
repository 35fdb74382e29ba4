//! The fencing tokens issued to all clients. Checks that the tokens of a key are unique and
//! ordered, provided that no reply was forged.

use quorlock::internal::time::Time;

use super::model::command::KeyAndToken;

#[derive(Default)]
pub struct FencingHistory {
    issued: Vec<IssuedToken>,
    /// Whether a forged reply was delivered, after which tokens need not be unique or ordered.
    pub saw_forged_reply: bool,
}

pub struct IssuedToken {
    pub by: KeyAndToken,
    pub token: u64,
    /// The time at which the holder received the token.
    pub at: Time,
    /// An instant at which a whole quorum held the lock, if one is known.
    pub instant: Option<Time>,
}

impl FencingHistory {
    /// Returns the highest token issued for `key`, or zero if there is none.
    pub fn highest(&self, key: &[u8]) -> u64 {
        self.of(key).map(|issued| issued.token).max().unwrap_or(0)
    }

    /// Records a new token. It must exceed `above`, the highest token at the time its acquire was
    /// first sent.
    pub fn take(&mut self, issued: IssuedToken, above: u64) {
        if !self.saw_forged_reply {
            let token = issued.token;
            assert!(token > above, "{token} was issued although {above} predates its request");
            for other in self.of(&issued.by.key) {
                assert_ne!(token, other.token, "a token is taken twice");
                if let (Some(instant), Some(others)) = (issued.instant, other.instant) {
                    let order = (instant.cmp(&others), token.cmp(&other.token));
                    assert!(order.0 == order.1 || instant == others, "tokens in another order");
                }
            }
        }
        self.issued.push(issued);
    }

    /// Asserts that no higher confirmed token had been issued before `at`, the start of a
    /// successful extension by the holder of `token`.
    pub fn assert_latest(&self, claim: &KeyAndToken, token: u64, at: Time) {
        let later = self.of(&claim.key).find(|issued| {
            issued.token > token
                && issued.instant.is_some()
                && issued.at < at
                && issued.by != *claim
        });
        if let Some(later) = later.filter(|_| !self.saw_forged_reply) {
            panic!("{token} is extended, though {} was taken", later.token);
        }
    }

    fn of(&self, key: &[u8]) -> impl Iterator<Item = &IssuedToken> {
        self.issued.iter().filter(move |issued| issued.by.key == key)
    }
}
