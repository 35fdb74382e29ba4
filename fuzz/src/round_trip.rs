//! Checks that encoding and decoding round-trip for arbitrary contents: commands from the crate's
//! encoder, and replies of every RESP type from an independent one.

use std::time::Duration;

use quorlock::{
    Drift,
    internal::{
        command::{self, CommandArgs, Invocation, ScriptArgs, Verb},
        kind::LockKind as Lock,
        random::TokenSource,
        resp::{
            decode::{Decoder, Limits, Reply, ReplyKind},
            encode,
        },
        script::Script,
        ttl::Ttl,
    },
};

use super::bytes::{Bytes, pieces};

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    match bytes.below(3) {
        0 => any_command(bytes),
        1 => lock_command(bytes),
        _ => replies(bytes),
    }
}

/// Round-trips a command whose arguments are the input, split at a separator that the input
/// chooses.
fn any_command(mut bytes: Bytes<'_>) {
    let (seed, separator) = (bytes.byte(), bytes.byte());
    let words: Vec<&[u8]> = bytes.0.split(|byte| *byte == separator).collect();
    let mut wire = Vec::new();
    encode::command(&mut wire, &words);
    assert_words(&wire, seed, &words);
}

fn lock_command(mut bytes: Bytes<'_>) {
    let seed = bytes.byte();
    let verb = bytes.pick(VERBS);
    let by = bytes.pick(&[Invocation::Digest, Invocation::Source]);
    let token = TokenSource::new([bytes.byte(); 32]).token();
    let millis = 10 + (u64::from(bytes.byte()) << 16 | u64::from(bytes.byte()));
    let ttl = Ttl::parse(Duration::from_millis(millis), Drift::new(0, Duration::ZERO));
    let ttl = ttl.expect("within its bounds");
    let (count, counter) = if is_fenced(verb) {
        let (len, count) = (bytes.index(32), u64::from_le_bytes(bytes.word()));
        let counter = bytes.take(len);
        // A fenced command needs a non-empty counter key.
        (count, if counter.is_empty() { b"c" } else { counter })
    } else {
        (0, &b""[..])
    };
    let key = if bytes.is_empty() { b"k" } else { bytes.0 };
    let mut wire = Vec::new();
    let counter_ttl = Duration::from_secs(60);
    let subject = CommandArgs {
        kind: Lock::Exclusive,
        key,
        counter,
        counter_ttl,
        token: &token,
        label: "",
        ttl,
        keep_for: Duration::ZERO,
        count,
        run_id: "0123",
        script_args: ScriptArgs::default(),
    };
    command::encode(&mut wire, verb, by, subject);

    let (millis, count) = (millis.to_string(), count.to_string());
    let (token, millis, count) = (token.as_str().as_bytes(), millis.as_bytes(), count.as_bytes());
    let (script, arguments): (_, &[&[u8]]) = match verb {
        Verb::Acquire => {
            return assert_words(&wire, seed, &[b"SET", key, token, b"NX", b"PX", millis]);
        }
        Verb::AcquireFenced => (
            Script::Acquire,
            &[b"2", key, counter, token, millis, b"60000", b"1", count, b"1", b"0123"],
        ),
        Verb::Confirm => (Script::Confirm, &[b"2", key, counter, token, count, b"60000", b"0123"]),
        Verb::Adopt | Verb::Extend => (Script::Extend, &[b"1", key, token, millis]),
        Verb::Release => (Script::Release, &[b"1", key, token]),
        Verb::Repair if counter.is_empty() => (Script::Repair, &[b"1", key, token, millis]),
        Verb::Repair => (Script::Repair, &[b"2", key, counter, token, millis, count, b"60000"]),
    };
    let run: [&[u8]; 2] = match by {
        Invocation::Digest => [b"EVALSHA", script.digest()],
        _ => [b"EVAL", script.source().as_bytes()],
    };
    assert_words(&wire, seed, &[&run, arguments].concat());
}

/// Returns `true` if the command can involve a fencing counter.
fn is_fenced(verb: Verb) -> bool {
    matches!(verb, Verb::AcquireFenced | Verb::Confirm | Verb::Repair)
}

const VERBS: &[Verb] =
    &[Verb::Acquire, Verb::Extend, Verb::Release, Verb::AcquireFenced, Verb::Confirm, Verb::Repair];

fn assert_words(wire: &[u8], seed: u8, words: &[&[u8]]) {
    let elements = words.iter().map(|word| Tree::Text('$', word.to_vec())).collect();
    assert_decodes(wire, seed, &[Tree::Many('*', elements)]);
}

fn replies(mut bytes: Bytes<'_>) {
    let seed = bytes.byte();
    let mut trees = Vec::new();
    let mut wire = Vec::new();
    while !bytes.is_empty() {
        let tree = Tree::draw(&mut bytes, 0);
        tree.encode(&mut wire);
        trees.push(tree);
    }
    assert_decodes(&wire, seed, &trees);
}

fn assert_decodes(wire: &[u8], seed: u8, expected: &[Tree]) {
    let mut decoder = Decoder::new(Limits::default());
    let mut expected = expected.iter();
    for piece in pieces(wire, 1 + usize::from(seed), seed.into()) {
        decoder.feed(piece).expect("a legal stream");
        while let Some(reply) = decoder.decode().expect("a legal stream") {
            expected.next().expect("no more than was encoded").assert_is(reply);
        }
    }
    assert!(expected.next().is_none(), "no less than was encoded");
    assert!(!decoder.is_mid_reply());
}

/// A RESP value. Each `char` is the type prefix on the wire.
enum Tree {
    Boolean(bool),
    Double(f64),
    Integer(i64),
    Line(char, Vec<u8>),
    Many(char, Vec<Self>),
    Null(&'static str),
    Text(char, Vec<u8>),
}

impl Tree {
    fn draw(bytes: &mut Bytes<'_>, depth: usize) -> Self {
        match bytes.below(if depth < 5 { 9 } else { 7 }) {
            0 => Self::Boolean(bytes.chance()),
            1 => Self::Double(f64::from_le_bytes(bytes.word())),
            2 => Self::Integer(i64::from_le_bytes(bytes.word())),
            3 => {
                let prefix = bytes.pick(&['+', '-']);
                let len = bytes.index(32);
                let mut line = bytes.take(len).to_vec();
                line.retain(|byte| !b"\r\n".contains(byte));
                Self::Line(prefix, line)
            }
            4 => Self::Line('(', u64::from_le_bytes(bytes.word()).to_string().into_bytes()),
            5 => Self::Null(bytes.pick(&["_\r\n", "$-1\r\n", "*-1\r\n"])),
            6 => {
                let prefix = bytes.pick(&['$', '!', '=']);
                let len = bytes.index(64);
                Self::Text(prefix, bytes.take(len).to_vec())
            }
            _ => {
                let prefix = bytes.pick(&['*', '~', '%', '>']);
                // Push messages only occur at the top level.
                let prefix = if prefix == '>' && depth > 0 { '*' } else { prefix };
                let count = bytes.index(5) * if prefix == '%' { 2 } else { 1 };
                Self::Many(prefix, (0..count).map(|_| Self::draw(bytes, depth + 1)).collect())
            }
        }
    }

    fn encode(&self, wire: &mut Vec<u8>) {
        match self {
            Self::Boolean(boolean) => {
                wire.extend_from_slice(if *boolean { b"#t\r\n" } else { b"#f\r\n" });
            }
            Self::Double(double) => {
                wire.extend_from_slice(format!(",{double:e}\r\n").to_lowercase().as_bytes());
            }
            Self::Integer(integer) => wire.extend_from_slice(format!(":{integer}\r\n").as_bytes()),
            Self::Line(prefix, text) => {
                wire.extend_from_slice(prefix.to_string().as_bytes());
                wire.extend_from_slice(text);
                wire.extend_from_slice(b"\r\n");
            }
            Self::Many(prefix, elements) => {
                let count = elements.len() / if *prefix == '%' { 2 } else { 1 };
                wire.extend_from_slice(format!("{prefix}{count}\r\n").as_bytes());
                elements.iter().for_each(|element| element.encode(wire));
            }
            Self::Null(text) => wire.extend_from_slice(text.as_bytes()),
            Self::Text(prefix, text) => {
                let format: &[u8] = if *prefix == '=' { b"txt:" } else { b"" };
                let len = format.len() + text.len();
                wire.extend_from_slice(format!("{prefix}{len}\r\n").as_bytes());
                wire.extend_from_slice(format);
                wire.extend_from_slice(text);
                wire.extend_from_slice(b"\r\n");
            }
        }
    }

    fn assert_is(&self, reply: Reply<'_>) {
        let kind = reply.kind();
        let same = match (self, kind) {
            (Self::Boolean(ours), ReplyKind::Boolean(theirs)) => *ours == theirs,
            (Self::Double(ours), ReplyKind::Double(theirs)) => {
                ours.to_bits() == theirs.to_bits() || ours.is_nan() && theirs.is_nan()
            }
            (Self::Integer(ours), ReplyKind::Integer(theirs)) => *ours == theirs,
            (Self::Line('+', ours), ReplyKind::Simple(theirs))
            | (Self::Line('-', ours), ReplyKind::Error(theirs))
            | (Self::Line('(', ours), ReplyKind::BigNumber(theirs))
            | (Self::Text('$', ours), ReplyKind::Bulk(theirs))
            | (Self::Text('!', ours), ReplyKind::BulkError(theirs))
            | (Self::Text('=', ours), ReplyKind::Verbatim(theirs)) => ours == theirs,
            (Self::Null(_), ReplyKind::Null) => true,
            (Self::Many('*', ours), ReplyKind::Array(theirs))
            | (Self::Many('~', ours), ReplyKind::Set(theirs))
            | (Self::Many('>', ours), ReplyKind::Push(theirs)) => ours.len() == theirs,
            (Self::Many('%', ours), ReplyKind::Map(pairs)) => ours.len() == 2 * pairs,
            _ => false,
        };
        assert!(same, "{kind:?}");
        if let Self::Many(_, ours) = self {
            assert_eq!(reply.children().count(), ours.len());
            ours.iter().zip(reply.children()).for_each(|(ours, theirs)| ours.assert_is(theirs));
        }
    }
}
