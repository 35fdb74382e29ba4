//! Tests of the decoder for every RESP type, every way of splitting the input, and every limit.

use proptest::prelude::*;

use super::*;

/// An owned copy of a reply that tests can compare.
#[derive(Clone, Debug, PartialEq)]
enum Tree {
    Array(Vec<Self>),
    BigNumber(Vec<u8>),
    Boolean(bool),
    Bulk(Vec<u8>),
    BulkError(Vec<u8>),
    Double(String),
    Error(Vec<u8>),
    Integer(i64),
    Map(Vec<Self>),
    Null,
    Push(Vec<Self>),
    Set(Vec<Self>),
    Simple(Vec<u8>),
    Verbatim(Vec<u8>),
}

fn tree(reply: Reply<'_>) -> Tree {
    let children = || -> Vec<Tree> { reply.children().map(tree).collect() };
    let counted = |count: usize| {
        let children = children();
        assert_eq!(children.len(), count);
        children
    };
    match reply.kind() {
        ReplyKind::Array(len) => Tree::Array(counted(len)),
        ReplyKind::BigNumber(digits) => Tree::BigNumber(digits.to_vec()),
        ReplyKind::Boolean(boolean) => Tree::Boolean(boolean),
        ReplyKind::Bulk(bytes) => Tree::Bulk(bytes.to_vec()),
        ReplyKind::BulkError(text) => Tree::BulkError(text.to_vec()),
        ReplyKind::Double(double) => Tree::Double(double.to_string()),
        ReplyKind::Error(text) => Tree::Error(text.to_vec()),
        ReplyKind::Integer(integer) => Tree::Integer(integer),
        ReplyKind::Map(pairs) => Tree::Map(counted(2 * pairs)),
        ReplyKind::Null => Tree::Null,
        ReplyKind::Push(len) => Tree::Push(counted(len)),
        ReplyKind::Set(len) => Tree::Set(counted(len)),
        ReplyKind::Simple(text) => Tree::Simple(text.to_vec()),
        ReplyKind::Verbatim(text) => Tree::Verbatim(text.to_vec()),
    }
}

type Outcome = (Vec<Tree>, Result<bool, ProtocolError>);

/// Decodes a stream that arrives in `pieces`. Returns the replies and how the stream ended: `Err`
/// at a protocol error, `Ok(true)` inside a reply, or `Ok(false)` between replies.
fn decode_with<'a>(limits: Limits, pieces: impl IntoIterator<Item = &'a [u8]>) -> Outcome {
    let mut decoder = Decoder::new(limits);
    let mut replies = Vec::new();
    for piece in pieces {
        let mut result = decoder.feed(piece);
        while result.is_ok() {
            match decoder.decode() {
                Ok(Some(reply)) => replies.push(tree(reply)),
                Ok(None) => break,
                Err(error) => result = Err(error),
            }
        }
        if let Err(error) = result {
            assert_eq!(decoder.feed(b"+OK\r\n"), Err(error), "an error is final");
            assert_eq!(decoder.decode().map(|_| ()), Err(error), "an error is final");
            return (replies, Err(error));
        }
    }
    (replies, Ok(decoder.is_mid_reply()))
}

/// Decodes `bytes` in one piece, byte by byte, and split in two at every offset, and asserts that
/// the results agree. Short inputs are also split in three.
fn decode(bytes: &[u8]) -> Outcome {
    let whole = decode_with(Limits::default(), [bytes]);
    assert_eq!(decode_with(Limits::default(), bytes.chunks(1)), whole, "byte by byte");
    for cut in 0..=bytes.len() {
        let (head, tail) = bytes.split_at(cut);
        assert_eq!(decode_with(Limits::default(), [head, tail]), whole, "cut at {cut}");
        for second in (0..=tail.len()).take(if bytes.len() <= 40 { 41 } else { 0 }) {
            let (middle, tail) = tail.split_at(second);
            let pieces = [head, middle, tail];
            assert_eq!(decode_with(Limits::default(), pieces), whole, "cut at {cut}, {second}");
        }
    }
    whole
}

fn bulk(text: &str) -> Tree {
    Tree::Bulk(text.into())
}

fn simple(text: &str) -> Tree {
    Tree::Simple(text.into())
}

#[test]
fn decodes_every_type() {
    let double = |text: &str| Tree::Double(text.into());
    let int = Tree::Integer;
    for (bytes, expected) in [
        ("+OK\r\n", simple("OK")),
        ("+\r\n", simple("")),
        ("-ERR no\r\n", Tree::Error("ERR no".into())),
        ("-\r\n", Tree::Error("".into())),
        (":0\r\n", int(0)),
        (":1\r\n", int(1)),
        (":-1\r\n", int(-1)),
        (":+1\r\n", int(1)),
        (":9223372036854775807\r\n", int(i64::MAX)),
        (":-9223372036854775808\r\n", int(i64::MIN)),
        ("$0\r\n\r\n", bulk("")),
        ("$5\r\nhello\r\n", bulk("hello")),
        ("$2\r\n\r\n\r\n", bulk("\r\n")),
        ("$-1\r\n", Tree::Null),
        ("*-1\r\n", Tree::Null),
        ("_\r\n", Tree::Null),
        ("#t\r\n", Tree::Boolean(true)),
        ("#f\r\n", Tree::Boolean(false)),
        (",1.5\r\n", double("1.5")),
        (",10\r\n", double("10")),
        (",-0\r\n", double("-0")),
        (",inf\r\n", double("inf")),
        (",-inf\r\n", double("-inf")),
        (",nan\r\n", double("NaN")),
        (",-nan\r\n", double("NaN")),
        (",NAN\r\n", double("NaN")),
        (",nan(0x1)\r\n", double("NaN")),
        (",9.9999999999999995e-08\r\n", double("0.0000001")),
        (",1.7976931348623157e+308\r\n", double(&f64::MAX.to_string())),
        (
            "(123456789012345678901234567890\r\n",
            Tree::BigNumber("123456789012345678901234567890".into()),
        ),
        ("(-1\r\n", Tree::BigNumber("-1".into())),
        ("!8\r\nERR a\r\nb\r\n", Tree::BulkError("ERR a\r\nb".into())),
        ("=7\r\ntxt:a:b\r\n", Tree::Verbatim("a:b".into())),
        ("=4\r\nmkd:\r\n", Tree::Verbatim("".into())),
        ("*0\r\n", Tree::Array(vec![])),
        (
            "*2\r\n+a\r\n*1\r\n$1\r\nb\r\n",
            Tree::Array(vec![simple("a"), Tree::Array(vec![bulk("b")])]),
        ),
        (
            "*3\r\n*0\r\n_\r\n*-1\r\n",
            Tree::Array(vec![Tree::Array(vec![]), Tree::Null, Tree::Null]),
        ),
        ("*1\r\n-ERR in\r\n", Tree::Array(vec![Tree::Error("ERR in".into())])),
        ("~2\r\n:1\r\n:1\r\n", Tree::Set(vec![int(1), int(1)])),
        ("%0\r\n", Tree::Map(vec![])),
        (
            "%2\r\n+a\r\n:1\r\n*1\r\n:2\r\n%1\r\n_\r\n#t\r\n",
            Tree::Map(vec![
                simple("a"),
                int(1),
                Tree::Array(vec![int(2)]),
                Tree::Map(vec![Tree::Null, Tree::Boolean(true)]),
            ]),
        ),
        (">2\r\n+invalidate\r\n_\r\n", Tree::Push(vec![simple("invalidate"), Tree::Null])),
    ] {
        assert_eq!(decode(bytes.as_bytes()), (vec![expected], Ok(false)), "{bytes:?}");
    }
}

#[test]
fn text_need_not_be_utf8() {
    let bytes = b"-ERR \xff\xfe\0\r\n$3\r\n\xff\0\xfe\r\n";
    let expected =
        vec![Tree::Error(b"ERR \xff\xfe\0".to_vec()), Tree::Bulk(b"\xff\0\xfe".to_vec())];
    assert_eq!(decode(bytes), (expected, Ok(false)));
}

#[test]
fn attributes_are_skipped_at_any_position() {
    for bytes in [
        "|1\r\n+ttl\r\n:9\r\n*2\r\n:1\r\n:2\r\n",
        "*2\r\n|1\r\n+ttl\r\n*1\r\n:9\r\n:1\r\n:2\r\n",
        "*2\r\n:1\r\n|0\r\n|2\r\n+a\r\n|1\r\n_\r\n_\r\n+b\r\n+c\r\n+d\r\n:2\r\n",
    ] {
        let expected = Tree::Array(vec![Tree::Integer(1), Tree::Integer(2)]);
        assert_eq!(decode(bytes.as_bytes()), (vec![expected], Ok(false)), "{bytes:?}");
    }
    assert_eq!(decode(b"|1\r\n+a\r\n+b\r\n"), (vec![], Ok(true)), "an attribute is not a reply");
}

#[test]
fn push_inside_a_reply_is_skipped() {
    let bytes = b"*2\r\n:1\r\n>2\r\n+invalidate\r\n*1\r\n+k\r\n:2\r\n+next\r\n";
    let expected = Tree::Array(vec![Tree::Integer(1), Tree::Integer(2)]);
    assert_eq!(decode(bytes), (vec![expected, simple("next")], Ok(false)));
}

#[test]
fn decodes_consecutive_replies() {
    let bytes = b":1\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n+OK\r\n$-1\r\n";
    let push = Tree::Push(vec![bulk("invalidate"), Tree::Array(vec![bulk("k")])]);
    let expected = vec![Tree::Integer(1), push, simple("OK"), Tree::Null];
    assert_eq!(decode(bytes), (expected, Ok(false)));
}

#[test]
fn detects_input_that_ends_inside_a_reply() {
    for (bytes, mid_reply) in [
        ("", false),
        ("+OK\r\n", false),
        ("+", true),
        ("+OK\r", true),
        ("$", true),
        ("$2\r\n", true),
        ("$2\r\nab", true),
        ("$2\r\nab\r", true),
        ("*2\r\n", true),
        ("*2\r\n:1\r\n", true),
        ("|1\r\n:1\r\n:2\r\n", true),
    ] {
        assert_eq!(decode(bytes.as_bytes()).1, Ok(mid_reply), "{bytes:?}");
    }
}

#[test]
fn malformed_input_is_rejected() {
    use ProtocolError::*;
    for (bytes, error) in [
        ("HTTP/1.1 200 OK\r\n", BadTypeByte(b'H')),
        ("\r\n", BadTypeByte(b'\r')),
        ("\u{15}\u{3}\u{1}", BadTypeByte(0x15)),
        ("+OK\n", BadLineEnd),
        ("+O\rK\r\n", BadLineEnd),
        ("+OK\r\r\n", BadLineEnd),
        (":\r\n", BadInteger),
        (":+\r\n", BadInteger),
        (":-\r\n", BadInteger),
        (":01\r\n", BadInteger),
        (":-0\r\n", BadInteger),
        (":1 \r\n", BadInteger),
        (": 1\r\n", BadInteger),
        (":--1\r\n", BadInteger),
        (":1a\r\n", BadInteger),
        (":9223372036854775808\r\n", BadInteger),
        (":-9223372036854775809\r\n", BadInteger),
        ("$-2\r\n", BadLength),
        ("$+1\r\n", BadLength),
        ("*-2\r\n", BadLength),
        ("%-1\r\n", BadLength),
        ("~-1\r\n", BadLength),
        (">-1\r\n", BadLength),
        ("!-1\r\n", BadLength),
        ("$abc\r\n", BadInteger),
        ("$\r\n", BadInteger),
        ("*01\r\n", BadInteger),
        ("$1\r\nabc", BadLineEnd),
        ("$1\r\na\n\n", BadLineEnd),
        ("$1\r\na\rx", BadLineEnd),
        ("_x\r\n", BadNull),
        ("#\r\n", BadBoolean),
        ("#T\r\n", BadBoolean),
        ("#tf\r\n", BadBoolean),
        (",\r\n", BadDouble),
        (",1_0\r\n", BadDouble),
        (", 1\r\n", BadDouble),
        (",infinity\r\n", BadDouble),
        (",0x1\r\n", BadDouble),
        (",1e\r\n", BadDouble),
        (",nan(\r\n", BadDouble),
        ("(\r\n", BadInteger),
        ("(-\r\n", BadInteger),
        ("(1.5\r\n", BadInteger),
        ("=3\r\ntxt\r\n", BadVerbatim),
        ("=0\r\n\r\n", BadVerbatim),
        ("=5\r\ntxt.a\r\n", BadVerbatim),
        ("$?\r\n", Streamed),
        ("*?\r\n", Streamed),
        ("%?\r\n", Streamed),
        (";4\r\n", Streamed),
        (".\r\n", Streamed),
        ("*9223372036854775807\r\n", ReplyTooLarge),
        ("%9223372036854775807\r\n", ReplyTooLarge),
        ("%4611686018427387904\r\n", ReplyTooLarge),
        ("*1000000000\r\n", ReplyTooLarge),
        ("$1073741824\r\n", ReplyTooLarge),
        ("$9223372036854775807\r\n", ReplyTooLarge),
    ] {
        assert_eq!(decode(bytes.as_bytes()), (vec![], Err(error)), "{bytes:?}");
    }
}

#[test]
fn replies_before_an_error_are_returned() {
    let bytes = b"+OK\r\n:1\r\n:x\r\n+OK\r\n";
    let expected = vec![simple("OK"), Tree::Integer(1)];
    assert_eq!(decode(bytes), (expected, Err(ProtocolError::BadInteger)));
}

#[test]
fn limits_are_exact_at_every_split() {
    let limits = Limits { depth: 3, elements: 6, bulk: 5, line: 6, buffered: 64 };
    for (bytes, error) in [
        ("*1\r\n*1\r\n*1\r\n:1\r\n", None),
        ("*1\r\n*1\r\n*1\r\n*0\r\n", Some(ProtocolError::DepthExceeded)),
        ("*5\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n", None),
        ("*2\r\n*4\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n", Some(ProtocolError::ReplyTooLarge)),
        // The array itself counts as a value. Its length is within the limit, and only a sixth
        // element would exceed it.
        ("*6\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n", None),
        ("*7\r\n", Some(ProtocolError::ReplyTooLarge)),
        ("|2\r\n:1\r\n:1\r\n:1\r\n:1\r\n*1\r\n:1\r\n", Some(ProtocolError::ReplyTooLarge)),
        ("$5\r\n12345\r\n", None),
        ("$6\r\n", Some(ProtocolError::ReplyTooLarge)),
        ("+123456\r\n", None),
        ("+1234567", Some(ProtocolError::ReplyTooLarge)),
    ] {
        let whole = decode_with(limits, [bytes.as_bytes()]);
        assert_eq!(whole.1.err(), error, "{bytes:?}");
        for cut in 0..bytes.len() {
            let (head, tail) = bytes.as_bytes().split_at(cut);
            assert_eq!(decode_with(limits, [head, tail]), whole, "{bytes:?} cut at {cut}");
        }
    }
    assert_eq!(Decoder::new(limits).feed(&[b'+'; 64]), Ok(()));
    assert_eq!(Decoder::new(limits).feed(&[b'+'; 65]), Err(ProtocolError::ReplyTooLarge));
}

/// Redis 8.6 nests about 8000 arrays if a script returns a table that is too deep.
#[test]
fn deep_nesting_is_refused_without_recursion() {
    let (replies, end) = decode_with(Limits::default(), [b"*1\r\n".repeat(100_000).as_slice()]);
    assert_eq!((replies, end), (vec![], Err(ProtocolError::DepthExceeded)));
    let mut deep = b"*1\r\n".repeat(32);
    deep.extend_from_slice(b":1\r\n");
    assert_eq!(decode_with(Limits::default(), [deep.as_slice()]).0.len(), 1);
}

#[test]
fn a_large_length_allocates_nothing() {
    let mut decoder = Decoder::new(Limits::default());
    decoder.feed(b"*65535\r\n$1048576\r\n").unwrap();
    assert!(matches!(decoder.decode(), Ok(None)));
    assert!(decoder.items.capacity() + decoder.open.capacity() + decoder.buffer.capacity() < 200);
}

#[test]
fn the_buffers_of_small_replies_stay_small() {
    let mut decoder = Decoder::new(Limits::default());
    for _ in 0..10_000 {
        decoder.feed(b"+OK\r\n:1").unwrap();
        assert!(decoder.decode().unwrap().is_some());
        assert!(decoder.decode().unwrap().is_none());
        decoder.feed(b"\r\n").unwrap();
        assert!(decoder.decode().unwrap().is_some());
    }
    assert!(decoder.buffer.capacity() < 64, "{}", decoder.buffer.capacity());
}

#[test]
fn reset_clears_input_and_errors() {
    let mut decoder = Decoder::new(Limits::default());
    decoder.feed(b"*2\r\n$5\r\nab").unwrap();
    assert!(decoder.decode().unwrap().is_none());
    decoder.reset();
    assert!(!decoder.is_mid_reply());
    decoder.feed(b"?").unwrap();
    assert!(decoder.decode().is_err());
    decoder.reset();
    decoder.feed(b"+OK\r\n").unwrap();
    assert_eq!(decoder.decode().unwrap().map(tree), Some(simple("OK")));
}

fn encode(tree: &Tree, out: &mut Vec<u8>) {
    let raw = |out: &mut Vec<u8>, type_byte: u8, text: &[u8]| {
        out.extend([&[type_byte], text, b"\r\n"].concat());
    };
    let line = |out: &mut Vec<u8>, type_byte: u8, text: &str| raw(out, type_byte, text.as_bytes());
    let sized = |out: &mut Vec<u8>, type_byte: u8, bytes: &[u8]| {
        line(out, type_byte, &bytes.len().to_string());
        out.extend_from_slice(bytes);
        out.extend_from_slice(b"\r\n");
    };
    let many = |out: &mut Vec<u8>, type_byte: u8, len: usize, elements: &[Tree]| {
        line(out, type_byte, &len.to_string());
        elements.iter().for_each(|element| encode(element, out));
    };
    match tree {
        Tree::Array(elements) => many(out, b'*', elements.len(), elements),
        Tree::BigNumber(digits) => raw(out, b'(', digits),
        Tree::Boolean(boolean) => line(out, b'#', if *boolean { "t" } else { "f" }),
        Tree::Bulk(bytes) => sized(out, b'$', bytes),
        Tree::BulkError(text) => sized(out, b'!', text),
        Tree::Double(text) => line(out, b',', text),
        Tree::Error(text) => raw(out, b'-', text),
        Tree::Integer(integer) => line(out, b':', &integer.to_string()),
        Tree::Map(elements) => many(out, b'%', elements.len() / 2, elements),
        Tree::Null => line(out, b'_', ""),
        Tree::Push(elements) => many(out, b'>', elements.len(), elements),
        Tree::Set(elements) => many(out, b'~', elements.len(), elements),
        Tree::Simple(text) => raw(out, b'+', text),
        Tree::Verbatim(text) => sized(out, b'=', &[b"txt:", text.as_slice()].concat()),
    }
}

fn any_tree() -> impl Strategy<Value = Tree> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..20);
    let text = || {
        let byte = any::<u8>().prop_filter("no line end", |byte| !b"\r\n".contains(byte));
        prop::collection::vec(byte, 0..20)
    };
    let leaf = prop_oneof![
        text().prop_map(Tree::Simple),
        text().prop_map(Tree::Error),
        any::<i64>().prop_map(Tree::Integer),
        bytes().prop_map(Tree::Bulk),
        bytes().prop_map(Tree::BulkError),
        bytes().prop_map(Tree::Verbatim),
        Just(Tree::Null),
        any::<bool>().prop_map(Tree::Boolean),
        any::<f64>().prop_map(|double| Tree::Double(double.to_string())),
        "-?[0-9]{1,30}".prop_map(|digits| Tree::BigNumber(digits.into_bytes())),
    ];
    leaf.prop_recursive(5, 64, 5, |inner| {
        let elements = || prop::collection::vec(inner.clone(), 0..5);
        prop_oneof![
            elements().prop_map(Tree::Array),
            elements().prop_map(Tree::Set),
            elements().prop_map(|mut elements| {
                elements.truncate(elements.len() / 2 * 2);
                Tree::Map(elements)
            }),
        ]
    })
}

proptest! {
    #[test]
    fn encoded_replies_round_trip(
        trees in prop::collection::vec(any_tree(), 1..5),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..6),
    ) {
        let mut bytes = Vec::new();
        trees.iter().for_each(|tree| encode(tree, &mut bytes));
        let mut cuts: Vec<_> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.extend([0, bytes.len()]);
        cuts.sort_unstable();
        let pieces = cuts.windows(2).map(|cut| &bytes[cut[0]..cut[1]]);
        prop_assert_eq!(decode_with(Limits::default(), pieces), (trees, Ok(false)));
    }

    #[test]
    fn arbitrary_bytes_neither_panic_nor_depend_on_the_splits(
        bytes in prop::collection::vec(
            prop_oneof![any::<u8>(), prop::sample::select(&b"+-:$*_#,(!=%~|>;.\r\n0123?"[..])],
            0..64,
        ),
    ) {
        let whole = decode_with(Limits::default(), [bytes.as_slice()]);
        prop_assert_eq!(&decode_with(Limits::default(), bytes.chunks(1)), &whole);
        prop_assert_eq!(&decode_with(Limits::default(), bytes.chunks(3)), &whole);
    }
}
