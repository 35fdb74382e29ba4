//! The calls of `lua/batch.lua`, which has the effect of one extension or serving release per lock.

use quorlock::internal::{command::ExtendStep, script::Script};

use super::{
    bulk,
    command::{Command, KeyAndToken, number},
};

/// Parses the keys and arguments of a batch into the commands that it replaces.
pub fn members(keys: &[&[u8]], args: &[&[u8]]) -> Vec<Command> {
    let [args @ .., _run] = args else { panic!("a batch should end in a run ID") };
    let (tokens, ttls) = args.split_at(keys.len());
    assert!(ttls.len() <= keys.len(), "a lock has at most one TTL");
    let member = |(index, key): (usize, &&[u8])| {
        assert!(!keys[..index].contains(key), "the keys of a batch should differ");
        let claim = KeyAndToken::new(key, tokens[index]);
        let by_source = false;
        match ttls.get(index) {
            Some(ttl) => {
                let step = ExtendStep::Raise;
                Command::Extend { claim, ttl_ms: number(ttl), step, adopts: false, by_source }
            }
            None => Command::Release { claim, stay_ms: None, serves: true, by_source },
        }
    };
    keys.iter().enumerate().map(member).collect()
}

/// Returns the words of the call that has the effect of one `member`.
pub fn single_call(member: &Command) -> Vec<Vec<u8>> {
    let (script, claim, ttl) = match member {
        Command::Extend { claim, ttl_ms, .. } => (Script::Extend, claim, Some(ttl_ms.to_string())),
        Command::Release { claim, .. } => (Script::Batch, claim, None),
        _ => panic!("no member of a batch: {member:?}"),
    };
    let words = [&b"EVALSHA"[..], script.digest(), b"1", &claim.key, &claim.token];
    words.into_iter().map(Vec::from).chain(ttl.map(String::into_bytes)).collect()
}

/// Merges the encoded replies that the members would get by themselves into the batch's reply.
pub fn reply<R: AsRef<[u8]>>(replies: impl IntoIterator<Item = R>) -> Vec<u8> {
    let mark = |reply: R| match reply.as_ref() {
        b":1\r\n" | b":2\r\n" => '1',
        [b':', ..] => '0',
        _ => '?',
    };
    let marks: String = replies.into_iter().map(mark).collect();
    match marks.bytes().all(|mark| mark == b'1') {
        true => b":6\r\n".into(),
        false => bulk(&format!("batch {marks}")),
    }
}
