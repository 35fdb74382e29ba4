//! The results of lock operations, compared with those of the last two releases.
//!
//! `probe/results` produces them, and `corrected-results.toml` lists the permitted differences.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    process::Command,
};

use quorlock::testing::Servers;

use crate::support::{Build, Process};

/// The result of each case.
type Results = BTreeMap<String, String>;

/// A change of result in one case, or in all that match a pattern.
struct Change {
    release: String,
    case: String,
    old: String,
    new: String,
}

#[test]
fn results_are_preserved() {
    let releases: Vec<_> = Build::releases(4).collect();
    let [.., older, newer] = releases[..] else { panic!("two releases are needed") };
    let current = observe(Build::current());
    let changes = [older, newer].map(|it| compare(it.name, &observe(it), &current));
    let changes: Vec<_> = changes.into_iter().flatten().collect();
    let problems = problems(&changes, &corrections(include_str!("../corrected-results.toml")));
    assert!(problems.is_empty(), "see corrected-results.toml:\n{}", problems.join("\n"));
}

#[test]
fn correction_covers_only_the_change_that_it_names() {
    let list = "[[correction]]
        releases = ['a']
        reason = 'wrong'
        changes = [{ case = 'Reader/*/release', old = 'Ok', new = 'NotHeld' }]";
    let count = |release, case: &str, old: &str, new: &str| {
        let [old, new] = [old, new].map(|result| Results::from([(case.into(), result.into())]));
        problems(&compare(release, &old, &new), &corrections(list)).len()
    };
    assert_eq!(count("a", "Reader/1/release", "Ok", "NotHeld"), 0);
    assert_eq!(count("a", "Reader/1/release", "Ok", "Ok"), 1);
    // Here the change is not listed, and the entry is unused too.
    assert_eq!(count("b", "Reader/1/release", "Ok", "NotHeld"), 2);
    assert_eq!(count("a", "Permit/1/release", "Ok", "NotHeld"), 2);
    assert_eq!(count("a", "Reader/1/release", "Closed", "NotHeld"), 2);
    assert_eq!(count("a", "Reader/1/release", "Ok", "Closed"), 2);
}

/// Runs the probe of `build`, and saves its output as `results.txt` beside it.
fn observe(build: &Build) -> Results {
    // A quorum of two nodes includes both, so no grant arrives after the probe has changed a key.
    let servers = Servers::start(2).unwrap();
    let mut command = Command::new(build.path("probe"));
    command.env_clear().arg("--results").args(servers.iter().map(|it| it.socket_path()));
    let output = Process::spawn(command, format!("probe ({build})")).read_to_end();
    fs::write(build.path("results.txt"), &output).unwrap();
    let lines = output.lines().map(|line| line.split_once(" = ").expect(line));
    lines.map(|(case, result)| (case.into(), result.into())).collect()
}

fn compare(release: &str, old: &Results, new: &Results) -> Vec<Change> {
    assert!(!old.is_empty() && old.keys().eq(new.keys()), "{release} reports other cases");
    let change = |case: &String| Change {
        release: release.into(),
        case: case.clone(),
        old: old[case].clone(),
        new: new[case].clone(),
    };
    old.keys().filter(|case| old[*case] != new[*case]).map(change).collect()
}

/// Describes each change that is not listed, and each correction that matches no change.
fn problems(changes: &[Change], corrections: &[Change]) -> Vec<String> {
    let (mut problems, mut used) = (Vec::new(), BTreeSet::new());
    for change in changes {
        match corrections.iter().position(|correction| correction.covers(change)) {
            Some(index) => drop(used.insert(index)),
            None => problems.push(format!("not listed: {change}")),
        }
    }
    let unused = (0..corrections.len()).filter(|index| !used.contains(index));
    problems.extend(unused.map(|index| format!("matches nothing: {}", corrections[index])));
    problems
}

/// Parses the list into one entry per release and change.
fn corrections(list: &str) -> Vec<Change> {
    let list: toml::Table = list.parse().unwrap();
    let Some(entries) = list.get("correction") else { return Vec::new() };
    let text = |value: &toml::Value| value.as_str().unwrap().to_owned();
    let mut corrections = Vec::new();
    for entry in entries.as_array().unwrap() {
        let [releases, changes] = ["releases", "changes"].map(|key| entry[key].as_array().unwrap());
        assert!(!text(&entry["reason"]).is_empty(), "no reason is given in {entry}");
        assert!(!releases.is_empty() && !changes.is_empty(), "nothing is listed in {entry}");
        for release in releases {
            for change in changes {
                let [case, old, new] = ["case", "old", "new"].map(|key| text(&change[key]));
                corrections.push(Change { release: text(release), case, old, new });
            }
        }
    }
    corrections
}

impl Change {
    fn covers(&self, other: &Self) -> bool {
        let [pattern, case] = [self, other].map(|it| it.case.split('/').collect::<Vec<_>>());
        (&self.release, &self.old, &self.new) == (&other.release, &other.old, &other.new)
            && pattern.len() == case.len()
            && pattern.iter().zip(case).all(|(pattern, part)| ["*", part].contains(pattern))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { release, case, old, new } = self;
        write!(f, "{release} {{ case = {case:?}, old = {old:?}, new = {new:?} }}")
    }
}
