//! Reads the configurations that the documentation recommends.

use std::time::Duration;

use test_support::markdown::Page;
use toml::Table;

const GUARANTEES: &str = include_str!("../../../src/manual/guarantees.md");
const RUNBOOK: &str = include_str!("../../../docs/operating.md");

/// The time by which a timeout that outlasts a restart or failover exceeds the longest TTL.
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

/// Returns the name of the ACL user for a plain node, followed by its rules.
pub(crate) fn acl_user() -> impl Iterator<Item = &'static str> {
    let mut lines = include_str!("../../../docs/acl.md").lines();
    lines.find_map(|line| line.strip_prefix("ACL SETUSER ")).expect("a user").split(' ')
}

/// Returns the defaults, and the setting that the guarantees recommend for critical data.
fn of_guarantees() -> Vec<Table> {
    let fencing = code_spans(GUARANTEES).find(|span| span.starts_with("fencing = "));
    vec![Table::new(), setting(fencing.expect("the guarantees recommend fencing"))]
}

fn group_in(path: &str) -> Table {
    let file: Table = Page::read(path).code("toml").next().expect(path).parse().expect(path);
    let group = file["group"].as_table().and_then(|groups| groups.values().next()?.as_table());
    group.expect(path).clone()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('`').skip(1).step_by(2))
}

fn setting(span: &str) -> Table {
    span.parse().expect(span)
}
