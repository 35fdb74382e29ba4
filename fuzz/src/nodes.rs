//! Fuzzes the parser for lists of nodes, as in a nodes file. It must not panic, must find exactly
//! the listed nodes whatever the layout, must keep the meaning of a plain list, and must not put any
//! part of a password in an error.

use quorlock::NodeConfig;

use super::{
    bytes::Bytes,
    url::{SECRET, assert_round_trip, normalize},
};

const LINE_ENDINGS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    match bytes.below(3) {
        0 => check_text(&text(bytes.0)),
        1 => check_layout(bytes),
        _ => check_password(bytes),
    }
}

fn check_text(list: &str) {
    let parsed = NodeConfig::parse_list(list);
    // A semicolon before a URL is a separator, and quotes are not part of a plain list.
    let is_plain = !list.contains(['"', '\'']) && !has_url_after_semicolon(list);
    if let Some(expected) = plain_list(list).filter(|_| is_plain) {
        assert_eq!(parsed.as_deref().map(urls), Ok(urls(&expected)));
    }
    if let Ok(nodes) = parsed {
        nodes.iter().for_each(assert_round_trip);
        let commented = format!("# {SECRET}\r\n{list} # redis://{SECRET}\r\n");
        assert_eq!(NodeConfig::parse_list(&commented).as_deref().map(urls), Ok(urls(&nodes)));
    }
}

fn has_url_after_semicolon(list: &str) -> bool {
    list.split(';').skip(1).any(|rest| rest.contains(":/"))
}

/// Parses a list that has only commas and whitespace between its URLs.
fn plain_list(list: &str) -> Option<Vec<NodeConfig>> {
    let mut urls: Vec<String> = Vec::new();
    for piece in list.split(|c: char| c == ',' || c.is_whitespace()).filter(|it| !it.is_empty()) {
        if piece.contains("://") || piece.starts_with("unix:") {
            urls.push(piece.into());
            continue;
        }
        let url = urls.last_mut()?;
        let (scheme, _) = url.split_once(':')?;
        let lowercase = piece.to_ascii_lowercase();
        let is_socket = lowercase.contains("unix:") || lowercase.contains("socket:");
        if is_socket || !scheme.ends_with("+sentinel") && !scheme.ends_with("+cluster") {
            return None;
        }
        url.extend([",", piece]);
    }
    urls.iter().map(|url| url.parse().ok()).collect()
}

/// Writes known URLs with arbitrary separators, quotes and comments, and expects the same nodes.
fn check_layout(mut bytes: Bytes<'_>) {
    let (mut list, mut expected) = (String::new(), Vec::new());
    while !bytes.is_empty() {
        let (url, quote) = (bytes.pick(URLS), bytes.pick(&["", "\"", "'"]));
        let separator = match bytes.pick(&[",", ", ", " ", ";", "\n", "\r\n", "\t", "#"]) {
            "#" => format!(" #{}\n", text(bytes.field(0)).replace(LINE_ENDINGS, "")),
            separator => separator.into(),
        };
        let separator = if list.is_empty() && separator == ";" { "" } else { &separator };
        list.extend([separator, quote, url, quote]);
        // A build without TLS rejects some of the URLs.
        let Ok(node) = url.parse() else {
            return assert!(NodeConfig::parse_list(&list).is_err(), "{list}");
        };
        expected.push(node);
    }
    assert_eq!(NodeConfig::parse_list(&list).as_deref().map(urls), Ok(urls(&expected)), "{list}");
}

/// Puts the secret in a password that also has unescaped separators, quotes or other text.
fn check_password(mut bytes: Bytes<'_>) {
    let (start, end) = bytes.pick(&[
        ("redis://u:", "@a"),
        ("redis://a?password=", ""),
        ("redis+cluster://:", "@a,b"),
        ("unix:/a, redis+sentinel://a,b/s?sentinel_pass=", " redis://b"),
        ("a:1,password=", ",ssl=true"),
    ]);
    let [before, after] = [(); 2].map(|()| text(bytes.field(0)));
    let list = format!("{start}{before}{SECRET}{after}{end}");
    // Text that starts another URL or parameter is no longer part of the password.
    let lowercase = format!("{before}{after}").to_ascii_lowercase();
    let has_url = ["://", "unix:", "socket:"].iter().any(|it| lowercase.contains(it));
    if has_url || before.contains(['&', '@']) || normalize(&list).matches(SECRET).count() != 1 {
        return;
    }
    let has_comment = list.split(char::is_whitespace).any(|word| word.starts_with('#'));
    let shown = match NodeConfig::parse_list(&list) {
        // A valid URL followed by a comment has no password in that position.
        Ok(_) if has_comment && start.ends_with(':') => return,
        Ok(nodes) => format!("{nodes:?} {:?}", urls(&nodes)),
        Err(error) => format!("{error} {error:?}"),
    };
    assert!(!normalize(&shown).contains(SECRET), "{list}: {shown}");
}

fn urls(nodes: &[NodeConfig]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

const URLS: &[&str] = &[
    "redis://a",
    "rediss://u:p;q@[::1]:1/2",
    "redis://b?ssl=true",
    "redis://c?password=p&client_name=me",
    "unix:/run/a.sock",
    "redis+unix:///run/b.sock?db=1",
    "redis+sentinel://d,e:1,[::1]/s",
    "rediss+cluster://:p,q@f,g",
];
