//! `serde` serialization of durations, attempts and node errors.

use std::time::Duration;

use serde::{Serialize, Serializer, ser::SerializeStruct};

use crate::error::{Attempt, NodeError};

/// Serializes a duration, or an optional duration, as fractional seconds.
pub(super) fn secs<S: Serializer>(
    time: &(impl Copy + Into<Option<Duration>>),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (*time).into().map(|time| time.as_secs_f64()).serialize(serializer)
}

impl Serialize for Attempt {
    /// Serializes `number`, `elapsed_secs`, `quorum` and `votes`, which maps node names to votes.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut attempt = serializer.serialize_struct("Attempt", 4)?;
        attempt.serialize_field("number", &self.number())?;
        attempt.serialize_field("elapsed_secs", &self.elapsed().as_secs_f64())?;
        attempt.serialize_field("quorum", &self.quorum())?;
        attempt.serialize_field("votes", &Votes(self))?;
        attempt.end()
    }
}

/// Serializes an attempt's votes as a map keyed by node name.
struct Votes<'a>(&'a Attempt);

impl Serialize for Votes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.votes())
    }
}

impl Serialize for NodeError {
    /// Serializes the error as its `Display` message.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Vote;

    #[test]
    fn fencing_token_is_a_number() {
        let token: crate::FencingToken = serde_json::from_str("9007199254740991").unwrap();
        assert_eq!(token.get(), (1 << 53) - 1);
        assert_eq!(serde_json::to_string(&token).unwrap(), "9007199254740991");
    }

    #[test]
    fn attempt_serializes_votes_by_node_name() {
        let attempt = Attempt {
            ending: crate::error::Ending::Voted,
            permit_mismatch: None,
            taken: None,
            elapsed: Duration::from_millis(250),
            names: ["a:1", "b:1", "c:1"].map(Into::into).into(),
            number: 2,
            votes: [Vote::Granted, Vote::Refused, Vote::NotSent(NodeError::Closed)]
                .into_iter()
                .collect(),
        };
        let expected = r#"{"number":2,"elapsed_secs":0.25,"quorum":2,"votes":{"a:1":"granted","b:1":"refused","c:1":{"not-sent":"the node closed the connection"}}}"#;
        assert_eq!(serde_json::to_string(&attempt).unwrap(), expected);
    }
}
