//! Replaces the names that `lua/constants.lua` defines with their values.

use std::collections::BTreeMap;

/// Replaces each word of `source` that `definitions` defines, even in a string literal.
pub(super) fn inline(source: &str, definitions: &str) -> String {
    let literals = parse(definitions);
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && char != '_';
    let mut out = String::new();
    for piece in source.split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.find(is_separator).unwrap_or(piece.len()));
        out.push_str(literals.get(word).unwrap_or(&word));
        out.push_str(separator);
    }
    out
}

/// Returns the text of the string constant `name`.
pub(super) fn text<'a>(name: &str, definitions: &'a str) -> &'a str {
    unquote(parse(definitions)[name]).expect("the constant is a string")
}

fn unquote(literal: &str) -> Option<&str> {
    literal.strip_circumfix('\'', '\'').filter(|text| !text.contains(['\'', '\\']))
}

/// Returns the literal for each name. Rejects an expression, whose meaning could change with the
/// operators around the name.
fn parse(definitions: &str) -> BTreeMap<&str, &str> {
    let mut literals = BTreeMap::new();
    for line in definitions.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
        let (name, literal) = line
            .strip_prefix("local ")
            .and_then(|rest| rest.split_once(" = "))
            .filter(|(_, literal)| literal.parse::<u32>().is_ok() || unquote(literal).is_some())
            .unwrap_or_else(|| panic!("expected `local NAME = LITERAL`, found `{line}`"));
        literals.insert(name, literal);
    }
    literals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_are_replaced() {
        let out = inline("f(LEN, LEN_MAX, LEN2)\n-LEN", "-- A length.\n\nlocal LEN = 40\n");
        assert_eq!(out, "f(40, LEN_MAX, LEN2)\n-40");
    }

    #[test]
    fn string_keeps_its_quotes_only_in_a_script() {
        let definitions = "local MARK = ' a b'\n";
        assert_eq!(inline("x .. MARK", definitions), "x .. ' a b'");
        assert_eq!(text("MARK", definitions), " a b");
    }

    #[test]
    #[should_panic(expected = "found `local LEN = 40 + 1`")]
    fn expression_is_rejected() {
        inline("", "local LEN = 40 + 1\n");
    }
}
