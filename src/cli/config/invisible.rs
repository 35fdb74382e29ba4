//! Descriptions of invisible characters, which make a wrong password or file look correct.

/// Describes an invisible character in `password` as a predicate, such as "ends with a space".
/// Reveals neither the visible characters nor the length.
pub(super) fn in_password(password: &str) -> Option<String> {
    if password.trim().is_empty() {
        return Some("contains only white space".into());
    }
    if password
        .rsplit_once('\n')
        .is_some_and(|(_, last)| !last.is_empty() && last.trim().is_empty())
    {
        return Some("ends with a line of white space".into());
    }
    let places = [
        ("ends with", password.chars().next_back().and_then(name)),
        ("starts with", password.chars().next().and_then(name)),
        // A space between words is visible.
        ("contains", password.chars().filter(|c| *c != ' ').find_map(name)),
    ];
    places.into_iter().find_map(|(place, name)| Some(format!("{place} {}", name?)))
}

/// Describes the first invisible character in a `line` of TOML, other than a space or a tab.
pub(super) fn in_line(line: &str) -> Option<String> {
    (1_usize..).zip(line.chars()).filter(|(_, c)| !matches!(c, ' ' | '\t')).find_map(
        |(column, c)| Some(format!("column {column} has {} (U+{:04X})", name(c)?, u32::from(c))),
    )
}

/// Returns the name of `c` with its article, or `None` if `c` is visible.
fn name(c: char) -> Option<&'static str> {
    Some(match c {
        ' ' => "a space",
        '\t' => "a tab",
        '\n' | '\r' => "a line break",
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{200b}' => "a zero-width space",
        '\u{feff}' => "a byte order mark",
        '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' => {
            "an invisible formatting character"
        }
        _ if c.is_control() => "a control character",
        _ if c.is_whitespace() => "a non-ASCII space",
        _ => return None,
    })
}
