//! Reads the configurations that the documentation recommends.

use std::time::Duration;

use quorlock::Settings;
use test_support::markdown::Page;
use toml::Table;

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
    let trusts_disk = |it: &Table| it.values().any(|it| it.as_str() == Some("trust-persisted"));
    assert!(
        all.iter().any(trusts_disk),
        "docs/operating.md lacks the setting for persistent nodes"
    );
    all.extend([runbook, group_in("docs/command-line.md")]);
    all
}

/// Returns the settings in the runbook's file.
pub(super) fn runbook() -> Settings {
    group_in("docs/operating.md").try_into().expect("settings")
}

/// Returns the name of the ACL user for a plain node, followed by its rules.
pub(crate) fn acl_user() -> impl Iterator<Item = &'static str> {
    let mut lines = include_str!("../../../docs/acl.md").lines();
    lines.find_map(|line| line.strip_prefix("ACL SETUSER ")).expect("a user").split(' ')
}

/// Returns the defaults, and the settings in each row of the guarantees' table of recommendations.
///
/// A row may build on those above it, so it is returned both with and without their settings.
fn of_guarantees() -> Vec<Table> {
    let page = Page::read("src/manual/guarantees.md");
    let mut tables = page.tables();
    tables.retain(|rows| rows.iter().any(|row| row.contains("`restart_guard = ")));
    assert_eq!(tables.len(), 1, "one table in {} must set `restart_guard`", page.path);
    let mut all = vec![Table::new()];
    let mut combined = Table::new();
    for row in &tables[0] {
        let alone: Table = code_spans(row).flat_map(setting).collect();
        combined.extend(alone.clone());
        all.extend([alone, combined.clone()]);
    }
    for name in ["fencing", "keep_alive", "timeout", "ttl_max"] {
        assert!(combined.contains_key(name), "the table in {} lacks `{name}`", page.path);
    }
    all.dedup();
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
