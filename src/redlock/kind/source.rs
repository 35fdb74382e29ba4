//! Builds the source of a script from the files in `lua/`, at compile time.

/// Concatenates the named files in `lua/`.
macro_rules! lua {
    ($($file:literal)+) => {
        concat!($(include_str!(concat!("../../../lua/", $file, ".lua"))),+)
    };
}

/// Replaces each `-- include PART` line of a script with that file, and removes the comments and
/// needless spaces.
macro_rules! assembled {
    ($source:expr) => {{
        use $crate::redlock::kind::source::{compact, expand};
        const LEN: usize = expand::<0>($source.as_bytes()).1;
        const COMPACT: ([u8; LEN], usize) = compact(&expand::<LEN>($source.as_bytes()).0);
        const SOURCE: &str = match std::str::from_utf8(COMPACT.0.split_at(COMPACT.1).0) {
            Ok(source) => source,
            Err(_) => panic!("only comments and ASCII spaces are removed"),
        };
        SOURCE
    }};
}

pub(super) use {assembled, lua};

macro_rules! parts {
    ($($file:literal)+) => {
        &[$((concat!("-- include ", $file, "\n"), lua!($file))),+]
    };
}

/// The line that includes each part, and the part's source.
const PARTS: &[(&str, &str)] = parts!(
    "parts/count" "parts/entered" "parts/entries" "parts/expiry" "parts/extend_key" "parts/handoff"
    "parts/holders" "parts/list" "parts/notices" "parts/pool" "parts/raise" "parts/run" "parts/stamp"
    "parts/successor" "parts/tail" "parts/vacant" "parts/values"
);

/// Inserts the parts that `source` includes. Returns the first `N` bytes of the result, and its
/// whole length. An unknown part fails the build.
pub(super) const fn expand<const N: usize>(source: &[u8]) -> ([u8; N], usize) {
    let mut out = [0; N];
    let len = append(&mut out, 0, source);
    (out, len)
}

/// Expands `source` into `out` from the offset `len` on, and returns the offset at which it ends.
const fn append<const N: usize>(out: &mut [u8; N], mut len: usize, mut source: &[u8]) -> usize {
    while let [byte, rest @ ..] = source {
        if *byte == b'-' && starts_with(source, b"-- include ") {
            let (text, rest) = part(source);
            (len, source) = (append(out, len, text), rest);
            continue;
        }
        if len < N {
            out[len] = *byte;
        }
        (len, source) = (len + 1, rest);
    }
    len
}

/// Returns the part that the first line of `source` includes, and the lines after that one.
const fn part(source: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = PARTS;
    while let [(line, text), others @ ..] = parts {
        if starts_with(source, line.as_bytes()) {
            return (text.as_bytes(), source.split_at(line.len()).1);
        }
        parts = others;
    }
    panic!("a script includes a part that is not listed");
}

const fn starts_with(text: &[u8], prefix: &[u8]) -> bool {
    let mut at = 0;
    while at < prefix.len() && at < text.len() && text[at] == prefix[at] {
        at += 1;
    }
    at == prefix.len()
}

/// Removes the comments and the needless spaces of a script, and keeps its line numbers. Returns a
/// buffer and the length of the result in it. String literals must use single quotes, and contain none.
pub(super) const fn compact<const N: usize>(source: &[u8]) -> ([u8; N], usize) {
    let (mut out, mut len, mut at) = ([0; N], 0, 0);
    let (mut is_string, mut is_comment, mut last) = (false, false, b'\n');
    while at < source.len() {
        let byte = source[at];
        at += 1;
        let is_kept = match byte {
            b'\n' => {
                is_comment = false;
                true
            }
            _ if is_comment => false,
            b'\'' => {
                is_string = !is_string;
                true
            }
            b'-' if !is_string && source[at] == b'-' => {
                is_comment = true;
                false
            }
            b' ' if !is_string => matches!(
                (last, source[at]),
                (b'0'..=b'9', b'.')
                    | (b'-', b'-')
                    | (
                        b'0'..=b'9' | b'A'..=b'Z' | b'_' | b'a'..=b'z',
                        b'0'..=b'9' | b'A'..=b'Z' | b'_' | b'a'..=b'z'
                    )
            ),
            _ => true,
        };
        if is_kept {
            (out[len], last) = (byte, byte);
            len += 1;
        }
    }
    (out, len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_keeps_code_and_line_numbers() {
        let (out, len) =
            compact::<64>(b"-- a's\nif x then\n  y = '-- c' .. 1 .. z - -1 -- b\nend\n");
        assert_eq!(&out[..len], b"\nif x then\ny='-- c'..1 ..z- -1\nend\n");
    }
}
