//! Shortens the source of a Lua script.

/// Removes the comments and the needless spaces of a script, and keeps its line numbers. String
/// literals must use single quotes, and contain none.
pub(super) fn compact(source: &str) -> String {
    let (source, mut out) = (source.as_bytes(), Vec::new());
    let (mut is_string, mut is_comment, mut last) = (false, false, b'\n');
    for (at, &byte) in source.iter().enumerate() {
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
            b'-' if !is_string && source[at + 1] == b'-' => {
                is_comment = true;
                false
            }
            b' ' if !is_string => matches!(
                (last, source[at + 1]),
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
            out.push(byte);
            last = byte;
        }
    }
    String::from_utf8(out).expect("only comments and ASCII spaces are removed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_keeps_code_and_line_numbers() {
        let out = compact("-- a's\nif x then\n  y = '-- c' .. 1 .. z - -1 -- b\nend\n");
        assert_eq!(out, "\nif x then\ny='-- c'..1 ..z- -1\nend\n");
    }
}
