//! Lists of node URLs, as in an environment variable or a nodes file.

use super::{
    QUOTES,
    scheme::{self, BAD_SCHEME, Kind, Scheme},
};
use crate::{config::node::NodeConfig, error::ConfigError};

impl NodeConfig {
    /// Parses a list of node URLs, as in the `quorlock` command's `QUORLOCK_NODES` variable.
    ///
    /// URLs are separated by commas, semicolons or whitespace. A `#` at the start of a line or
    /// after whitespace starts a comment. Each URL or the whole list may be in quotes, and a list
    /// of quoted URLs may be in brackets. In a password, write a comma as `%2C`.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::BadUrl`] if an entry is not a valid URL.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorlock::NodeConfig;
    ///
    /// let nodes = NodeConfig::parse_list("redis://a, redis+cluster://b,c # production")?;
    /// let names: Vec<_> = nodes.iter().map(NodeConfig::name).collect();
    /// assert_eq!(names, ["a:6379", "cluster b:6379"]);
    /// # Ok::<(), quorlock::ConfigError>(())
    /// ```
    pub fn parse_list(list: &str) -> Result<Vec<Self>, ConfigError> {
        let lines = || list.split(LINE_ENDINGS);
        // An `@` in a comment suggests that the comment has cut a password in two.
        let may_be_cut = lines().any(|line| line[without_comment(line).len()..].contains('@'));
        let list = lines().map(without_comment).collect::<Vec<_>>().join("\n");
        let list = without_brackets(list.trim());
        let entries = entries(list)?;
        let Some(index) = entries.iter().position(|entry| Scheme::split(entry).is_none()) else {
            let parse = |(entry, number): (&String, usize)| match entry.parse() {
                Err(ConfigError::BadUrl { reason, .. }) if may_be_cut => {
                    Err(hidden_url(format!("entry {number} of the list: {reason}")))
                }
                result => result,
            };
            return entries.iter().zip(1..).map(parse).collect();
        };
        // Quote no later entry, because it may be the rest of a password that contains a separator.
        let first =
            || scheme::specific_advice(list).or_else(|| scheme::specific_advice(&entries[0]));
        let reason = match index {
            0 => format!("entry 1 of the list: {}", first().unwrap_or_else(|| BAD_SCHEME.into())),
            _ => format!("entry {} of the list: {BAD_SCHEME}; {SPLIT_PASSWORD}", index + 1),
        };
        Err(hidden_url(reason))
    }
}

/// Splits `text` at each semicolon that a URL follows. Other semicolons may be part of a password.
fn split_at_semicolons(text: &str) -> impl Iterator<Item = &str> {
    let ends = text.match_indices(';').map(|(at, _)| at).filter(|at| starts_url(&text[at + 1..]));
    let mut start = 0;
    ends.chain([text.len()]).map(move |end| &text[std::mem::replace(&mut start, end + 1)..end])
}

/// Returns `true` if `text` contains a separator that is followed by a URL.
pub(super) fn has_several_urls(text: &str) -> bool {
    let mut separators = text.match_indices(|c| is_separator(c) || c == ';');
    separators.any(|(at, separator)| starts_url(&text[at + separator.len()..]))
}

fn starts_url(text: &str) -> bool {
    let url = Scheme::split(text.trim_prefix(QUOTES));
    url.is_some_and(|(scheme, rest)| scheme.kind != Kind::Unix || rest.starts_with('/'))
}

/// Splits a list into its unquoted entries.
///
/// Sentinel and cluster URLs have commas between their own hosts, so a piece without a scheme is
/// appended to a preceding URL of that kind.
fn entries(list: &str) -> Result<Vec<String>, ConfigError> {
    let has_hosts = |url: &&mut String| {
        Scheme::split(url).is_some_and(|(it, _)| matches!(it.kind, Kind::Sentinel | Kind::Cluster))
    };
    let mut entries: Vec<String> = Vec::new();
    let mut open_quote = None;
    let pieces = list.split(is_separator).flat_map(split_at_semicolons);
    let mut pieces = pieces.filter(|piece| !piece.is_empty()).peekable();
    while let Some(mut piece) = pieces.next() {
        let in_query = !starts_url(piece) && entries.last().is_some_and(|url| url.contains('?'));
        if !in_query && !keeps_semicolon(piece, pieces.peek().copied()) {
            piece = piece.strip_suffix(';').unwrap_or(piece);
        }
        // After the first entry, a quote that no URL follows may be part of a password.
        let is_quoted = |text| entries.is_empty() || starts_url(text);
        if open_quote.is_none() && piece.strip_prefix(QUOTES).is_some_and(is_quoted) {
            open_quote = piece.chars().next();
            piece = &piece[1..];
        }
        if let Some(unquoted) = open_quote.and_then(|quote| piece.strip_suffix(quote)) {
            open_quote = None;
            piece = unquoted;
        }
        let is_url = piece.contains("://") || Scheme::split(piece).is_some();
        match entries.last_mut().filter(|url| !is_url && has_hosts(url)) {
            _ if piece.is_empty() => {}
            Some(url) => url.extend([",", piece]),
            None => entries.push(piece.into()),
        }
    }
    match open_quote {
        Some(quote) => Err(hidden_url(format!("the list lacks a closing {quote}"))),
        None => Ok(entries),
    }
}

/// Returns `true` if a semicolon at the end of `piece` can belong to a password or a socket path.
fn keeps_semicolon(piece: &str, next: Option<&str>) -> bool {
    let is_path = Scheme::split(piece).is_some_and(|(scheme, _)| scheme.kind == Kind::Unix);
    is_path || piece.contains('?') || next.is_some_and(|next| !starts_url(next))
}

fn is_separator(c: char) -> bool {
    c == ',' || c.is_whitespace()
}

fn without_comment(line: &str) -> &str {
    let is_comment = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line.match_indices('#').map(|(at, _)| at).find(is_comment).map_or(line, |at| &line[..at])
}

/// Removes the brackets of a JSON or TOML array, but not those of an IPv6 address.
fn without_brackets(list: &str) -> &str {
    let inner = list.strip_circumfix('[', ']').map(str::trim);
    inner.filter(|inner| inner.starts_with(QUOTES)).unwrap_or(list)
}

fn hidden_url(reason: String) -> ConfigError {
    ConfigError::BadUrl { url: "***".into(), reason: reason.into() }
}

/// The characters that end a comment. `str::lines` would let it swallow the nodes after a lone CR.
const LINE_ENDINGS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

const SPLIT_PASSWORD: &str =
    "if it is the rest of a password, write a comma as %2C and a space as %20";

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(list: &str) -> Vec<String> {
        NodeConfig::parse_list(list).expect(list).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn accepts_separators_comments_and_quotes() {
        for list in [
            "redis://a,redis://b",
            " redis://a,, redis://b,\r\n",
            "redis://a;redis://b",
            "redis://a; redis://b;",
            "redis://a ; redis://b",
            "# production\nredis://a # first, redis://c\r\n\n\t#redis://d\nredis://b\n",
            "\"redis://a,redis://b\"",
            "'redis://a' \"redis://b\"",
            "'redis://a';'redis://b'",
            "[\"redis://a\", \"redis://b\"] # from a file",
            "[\n  'redis://a',\n  'redis://b',\n]",
        ] {
            assert_eq!(urls(list), ["redis://a:6379", "redis://b:6379"], "{list}");
        }
        for list in ["", " \n", "# nothing", "\"\""] {
            assert_eq!(urls(list), [""; 0], "{list}");
        }
    }

    #[test]
    fn every_line_ending_ends_a_comment() {
        for end in ["\n", "\r\n", "\r", "\u{85}", "\u{2028}", "\u{2029}"] {
            let list = ["# production", "redis://a # first", "redis://b", ""].join(end);
            assert_eq!(urls(&list), ["redis://a:6379", "redis://b:6379"], "{end:?}");
        }
    }

    #[test]
    fn commas_also_separate_the_hosts_within_a_url() {
        let list = "redis+sentinel://b,c:1,d/s\nunix:/e,'redis+cluster://f, g' redis+unix:///h";
        let expected = [
            "redis+sentinel://b:26379,c:1,d:26379/s",
            "unix:/e",
            "redis+cluster://f:6379,g:6379",
            "unix:/h",
        ];
        assert_eq!(urls(list), expected);
    }

    #[test]
    fn passwords_keep_their_semicolons_and_quotes() {
        for (list, password) in [
            ("redis://:a;b@h", "a;b"),
            ("redis://:a;unix:b@h", "a;unix:b"),
            ("redis://h?pass=a; redis://i", "a;"),
            ("redis+cluster://h?pass=a,b;", "a,b;"),
            ("redis://h?pass='a'", "'a'"),
            ("\"redis://h?pass=a'\"", "a'"),
            ("redis+cluster://:a,'b@h", "a,'b"),
            ("redis+cluster://:a;,b@h", "a;,b"),
        ] {
            let nodes = NodeConfig::parse_list(list).expect(list);
            let found = nodes[0].credentials.password.as_ref().unwrap();
            assert_eq!(found.as_bytes(), password.as_bytes(), "{list}");
        }
    }

    #[test]
    fn errors_give_the_position_but_no_part_of_a_password() {
        for (list, expected) in [
            ("a:1,b:1", "entry 1 of the list: the scheme is missing; use redis://a:1, or rediss:"),
            ("[::1]:1", "use redis://[::1]:1,"),
            ("hunter2", "entry 1 of the list: the URL must start with"),
            ("a:1,password=hunter2,ssl=True", "StackExchange.Redis"),
            ("redis://:x,hunter2@a", "entry 2 of the list"),
            ("redis://a?pass=x,hunter2:1", "%2C"),
            ("redis://a?pass=x,y://hunter2", "entry 2 of the list"),
            ("redis+unix:///a?pass=x hunter2", "entry 2 of the list"),
            ("redis://:x#hunter2@a", "%23"),
            ("\"redis://:hunter2@a", "closing \""),
        ] {
            let error = NodeConfig::parse_list(list).expect_err(list);
            assert!(error.to_string().contains(expected), "{list}: {error}");
            assert!(!format!("{error:?}").contains("hunter2"), "{error}");
        }
    }
}
