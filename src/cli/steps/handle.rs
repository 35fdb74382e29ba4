//! The handle by which a script refers to a lock. It is one word that needs no shell quoting,
//! whatever bytes the resource name contains.
//!
//! The format is `TOKEN:TTL:RESOURCE`, with special bytes in the resource percent-encoded. For
//! other than plain locks, the kind follows the TTL: `TOKEN:30000ms,all:RESOURCE,RESOURCE`. The
//! parser ignores a trailing fencing token, which `acquire --fencing` prints after the handle.
//!
//! The token is enough to release the lock, so error messages never quote a whole handle.

use std::{
    ffi::{OsStr, OsString},
    fmt,
    os::unix::ffi::{OsStrExt, OsStringExt},
    time::Duration,
};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::{
    Token,
    cli::{
        escape::{percent_decoded, quoted, truncated},
        exit::Failure,
        output::token_prefix,
        parse,
        resource::{Mode, Target},
    },
};

pub(crate) struct Handle {
    pub(crate) token: Token,
    /// The TTL of the acquire or extension that printed this handle. It is the default for later
    /// extensions.
    pub(crate) ttl: Duration,
    pub(crate) target: Target,
}

impl Handle {
    /// Parses a handle and the arguments after it. A shell splits the unquoted output of `acquire`
    /// into two arguments if it has a fencing token.
    pub(crate) fn from_args(first: &OsStr, rest: &[OsString]) -> Result<Self, Failure> {
        let handle = Self::parse(first)?;
        match rest {
            [] => Ok(handle),
            [word] if word.to_str().is_some_and(is_fencing_token) => Ok(handle),
            _ => Err(Failure::usage(
                "only a fencing token may follow the handle; pass the output of one `quorlock acquire`",
            )),
        }
    }

    fn parse(text: &OsStr) -> Result<Self, Failure> {
        text.to_str().and_then(Self::read).ok_or_else(|| {
            Failure::usage(format_args!(
                "{} is not a lock handle; pass the output of `quorlock acquire`",
                quoted_without_token(text.as_bytes())
            ))
        })
    }

    fn read(text: &str) -> Option<Self> {
        let mut words = text.split_ascii_whitespace();
        let mut parts = words.next()?.splitn(3, ':');
        if words.next().is_some_and(|word| !is_fencing_token(word)) || words.next().is_some() {
            return None;
        }
        let token = parts.next()?.parse().ok()?;
        let params = parts.next()?;
        let names = parts.next()?;
        let (ttl, kind) = params.split_once(',').unwrap_or((params, ""));
        // The request refuses a reserved name, which an earlier release may have locked.
        let name = |text| percent_decoded(text).filter(|it| !it.is_empty()).map(OsString::from_vec);
        let (mode, resources) = match kind {
            "" => (Mode::Exclusive, vec![name(names)?]),
            ALL => (Mode::Exclusive, names.split(',').map(name).collect::<Option<_>>()?),
            SHARED => (Mode::Shared, vec![name(names)?]),
            // The handle omits the number of permits, which the permit's entry records.
            PERMIT => (Mode::Permits(1), vec![name(names)?]),
            _ => return None,
        };
        let ttl = parse::duration(ttl).ok()?;
        Some(Self { token, ttl, target: Target { resources, mode } })
    }
}

impl fmt::Display for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Target { resources, mode } = &self.target;
        let kind = match mode {
            Mode::Exclusive if resources.len() == 1 => "",
            Mode::Exclusive => ALL,
            Mode::Shared => SHARED,
            Mode::Permits(_) => PERMIT,
        };
        let comma = if kind.is_empty() { "" } else { "," };
        write!(f, "{}:{}ms{comma}{kind}:", self.token, self.ttl.as_millis())?;
        let encoded = if kind == ALL { ENCODED_IN_LIST } else { ENCODED };
        let names =
            resources.iter().map(|name| percent_encode(name.as_bytes(), encoded).to_string());
        f.write_str(&names.collect::<Vec<_>>().join(","))
    }
}

fn is_fencing_token(word: &str) -> bool {
    word.parse::<u64>().is_ok()
}

/// Quotes an invalid handle. Shows only the start if it may contain a lock token or be a node URL
/// with a password.
fn quoted_without_token(text: &[u8]) -> String {
    let start = token_prefix(text, false);
    let mut hex_runs = text.split(|byte| !byte.is_ascii_hexdigit());
    let may_be_secret = text.iter().any(|byte| b":@=".contains(byte))
        || hex_runs.any(|digits| digits.len() > start.len());
    match may_be_secret && start != text {
        true => quoted(&[start, "…".as_bytes()].concat()),
        false => truncated(&quoted(text)).into(),
    }
}

/// The bytes that are encoded in one of several resource names.
const ENCODED_IN_LIST: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'/')
    .remove(b':')
    .remove(b'@')
    .remove(b'+')
    .remove(b'=');
/// The bytes that are encoded in a single resource name.
const ENCODED: &AsciiSet = &ENCODED_IN_LIST.remove(b',');

const ALL: &str = "all";
const PERMIT: &str = "permit";
const SHARED: &str = "shared";

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "6d1bdd7b6d1bdd7b6d1bdd7b6d1bdd7b6d1bdd7b";

    #[test]
    fn any_resource_name_round_trips_as_one_word() {
        let every: Vec<u8> = (0..=u8::MAX).collect();
        let names = [&b"nightly-report"[..], b"a b*'\"$\n%", &every, b":x:", b"a,b"];
        let names = names.map(|name| OsString::from_vec(name.into()));
        let exclusive = names.iter().map(|name| (vec![name.clone()], Mode::Exclusive));
        let shared = [Mode::Shared, Mode::Permits(1)].map(|mode| (names[4..].into(), mode));
        for (resources, mode) in exclusive.chain([(names.to_vec(), Mode::Exclusive)]).chain(shared)
        {
            let target = Target { resources, mode };
            let token = TOKEN.parse().unwrap();
            let ttl = Duration::from_millis(1500);
            let text = Handle { token, ttl, target: target.clone() }.to_string();
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "%-._/:@,+=".contains(c);
            assert!(text.chars().all(is_plain), "{text}");
            let read = Handle::parse(OsStr::new(&text)).unwrap();
            assert_eq!((read.ttl, read.target), (ttl, target));
            // The whole output of `acquire --fencing`, passed as one argument.
            let fenced = Handle::parse(OsStr::new(&format!("{text} 1767225600000001\n"))).unwrap();
            assert_eq!(fenced.to_string(), text);
        }
    }

    #[test]
    fn invalid_handles_are_rejected_without_leaking_the_token() {
        for text in [
            "",
            "nightly-report",
            TOKEN,
            &format!("{TOKEN}:30s"),
            &format!("{TOKEN}:30s:"),
            &format!("{TOKEN}:soon:r"),
            &format!("{TOKEN}:30s,some:r"),
            &format!("{TOKEN}:30s,all:r,"),
            &format!("{TOKEN}:30s:%f"),
            &format!("{TOKEN}:30s:%é"),
            &format!("{TOKEN}:30s:a b"),
            &format!("{TOKEN}:30s:a 1 2"),
            &format!("{}:30s:r", &TOKEN[1..]),
        ] {
            let message = Handle::parse(OsStr::new(text)).map(drop).unwrap_err().message;
            assert!(message.contains("is not a lock handle"), "{message}");
            assert!(!message.contains(&TOKEN[1..10]), "{message}");
        }
    }
}
