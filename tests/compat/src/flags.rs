//! Subcommands and their options, read from each build's help.

use crate::support::{Build, Cli, Facts, assert_preserved};

#[test]
fn subcommands_options_and_defaults_are_preserved() {
    assert_preserved("flags", describe);
}

fn describe(build: Build) -> Facts {
    let cli = Cli::new(build).env("COLUMNS", "100");
    let help = cli.stdout(&["--help"]);
    let mut facts = options("quorlock", &help);
    let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    for line in commands.take_while(|line| !line.is_empty()).filter(|line| indent(line) == 2) {
        let name = line.split_whitespace().next().unwrap();
        facts.insert(format!("subcommand {name}"));
        if name != "help" {
            facts.extend(options(name, &cli.stdout(&[name, "--help"])));
        }
    }
    let known = "run --ttl has the short form -t";
    assert!(facts.contains(known), "cannot parse the help of {build}: {facts:#?}");
    let known = "run --no-wait has the alias --nb";
    assert!(facts.contains(known), "no aliases of {build}: {facts:#?}");
    facts
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Describes the options and arguments in one page of clap's help.
fn options(command: &str, help: &str) -> Facts {
    // Each entry is a synopsis, such as `-t, --ttl <DURATION>`, and its unwrapped description.
    let mut entries: Vec<(&str, String)> = Vec::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim();
        if (2..=6).contains(&indent(line)) && text.starts_with(['-', '<', '[']) {
            let (synopsis, description) = text.split_once("  ").unwrap_or((text, ""));
            entries.push((synopsis, description.into()));
        } else if let Some((_, description)) = entries.last_mut().filter(|_| indent(line) > 6) {
            *description += &format!(" {text}");
        }
    }
    let mut facts = Facts::new();
    for (synopsis, description) in entries {
        let words = synopsis.split([' ', ',']).filter(|word| !word.is_empty());
        let (flags, values): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('-'));
        let name = format!("{command} {}", flags.last().unwrap_or(&"argument"));
        if let [short, _] = flags[..] {
            facts.insert(format!("{name} has the short form {short}"));
        }
        // An optional value yields both facts.
        if !flags.is_empty() && !values.is_empty() {
            facts.insert(format!("{name} takes a value"));
        }
        if !flags.is_empty() && values.first().is_none_or(|value| value.starts_with('[')) {
            facts.insert(format!("{name} can be used without a value"));
        }
        let bracketed = |label| description.split_once(label)?.1.split(']').next();
        facts.extend(bracketed("[default: ").map(|value| format!("{name} defaults to {value}")));
        let aliases = bracketed("[aliases: ").or_else(|| bracketed("[alias: "));
        let aliases = aliases.into_iter().flat_map(|list| list.split(", "));
        facts.extend(aliases.map(|alias| format!("{name} has the alias {alias}")));
        // clap lists possible values inline, or as `- value: description` items.
        let inline = bracketed("[possible values: ").into_iter().flat_map(|it| it.split(", "));
        let items = description.split_once("Possible values:").map_or("", |(_, items)| items);
        let items = items.split(" - ").skip(1).filter_map(|it| it.split([':', ' ']).next());
        facts.extend(inline.chain(items).map(|value| format!("{name} accepts {value}")));
    }
    facts
}
