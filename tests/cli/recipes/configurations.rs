//! Reads the configurations that the documentation recommends.

use std::time::Duration;

use quorlock::Settings;
use test_support::markdown::Page;
use toml::Table;

const GUARANTEES: &str = include_str!("../../../src/manual/guarantees.md");
const RUNBOOK: &str = include_str!("../../../docs/operating.md");

/// The time by which the recommended timeout exceeds the longest TTL.
pub(super) const TIMEOUT_MARGIN: Duration = Duration::from_secs(60);

/// Returns each recommended configuration as a group of a configuration file.
pub(super) fn recommended() -> Vec<Table> {
    let mut all = of_guarantees();
    let runbook = group_in("docs/operating.md");
    // The runbook's text offers alternatives to its file.
    for span in code_spans(RUNBOOK).filter(|span| span.contains(" = ")) {
        let mut variant = runbook.clone();
        variant.extend(setting(span));
        if variant != runbook {
            all.push(variant);
        }
    }
    all.extend([runbook, group_in("docs/command-line.md")]);
    all
}

/// Returns the settings in the runbook's file.
pub(super) fn runbook() -> Settings {
    group_in("docs/operating.md").try_into().expect("settings")
}

/// Returns the runbook's ACL user name, followed by its rules.
pub(super) fn acl_user() -> impl Iterator<Item = &'static str> {
    let line = RUNBOOK.lines().find(|line| line.starts_with("user quorlock")).expect("a user");
    line.split(' ').skip(1)
}

/// Returns the defaults, and the settings in each row of the table that opens the guarantees.
fn of_guarantees() -> Vec<Table> {
    let rows = GUARANTEES.lines().skip_while(|line| *line != "| Work | Choose |").skip(2);
    let mut all = vec![Table::new()];
    for row in rows.take_while(|line| line.starts_with('|')) {
        let previous = all.last().filter(|_| row.contains(", plus "));
        let mut settings = previous.cloned().unwrap_or_default();
        settings.extend(code_spans(row).flat_map(setting));
        all.push(settings);
    }
    assert!(all.len() > 3, "the table of recommendations has moved");
    all
}

fn group_in(path: &str) -> Table {
    let file: Table = Page::read(path).code("toml").next().expect(path).parse().expect(path);
    let group = file["group"].as_table().and_then(|groups| groups.values().next()?.as_table());
    group.expect(path).clone()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// Parses a setting, and supplies the value if the page gives only the name.
fn setting(span: &str) -> Table {
    let line = match span {
        "keep_alive" => "keep_alive = true",
        // The library's default TTL, which is below the command's.
        "ttl_max" => "ttl_max = '10s'",
        line => line,
    };
    line.parse().expect(span)
}
