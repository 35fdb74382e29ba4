//! Environment variables that the command reads and exports. `config.rs` covers those of settings.

use std::{fs, path::Path};

use quorlock::testing::Server;

use crate::support::{Build, Cli, Deployment, Facts, assert_preserved};

#[test]
fn exported_variables_are_preserved() {
    assert_preserved(1, exported);
}

/// Describes the variables that `run` passes to its command.
fn exported(build: &Build) -> Facts {
    let server = Server::start().unwrap();
    let cli = Cli::with_nodes(build, &[server.tcp_url()]);
    let itself = build.path("quorlock");
    let nested = ["outer", "--", itself.to_str().unwrap(), "run", "inner"];
    let cases: [(u32, &str, &[&str]); 5] = [
        (1, "plain", &["job"]),
        (1, "fenced", &["--fencing", "job"]),
        (2, "limited", &["--max-hold", "1h", "job"]),
        (2, "multi", &["-r", "a", "-r", "b"]),
        (2, "nested", &nested),
    ];
    let mut facts = Facts::new();
    for (_, case, args) in cases.into_iter().filter(|case| case.0 <= build.format) {
        let output = cli.stdout(&[&["run"], args, &["--", "env", "-0"]].concat());
        for variable in output.split('\0').filter(|it| it.starts_with("QUORLOCK_")) {
            let (name, value) = variable.split_once('=').unwrap();
            let value = match value {
                _ if value == server.tcp_url() => "the node's URL".into(),
                _ if value.parse::<u64>().is_ok() => format!("{} digits", value.len()),
                _ if value.len() == 40 && value.bytes().all(|it| it.is_ascii_hexdigit()) => {
                    "a token".into()
                }
                _ => format!("{value:?}"),
            };
            facts.insert(format!("{case}: {name} is {value}"));
        }
    }
    facts
}

/// A variable, its value, and a check that it takes effect. The lock `held` is taken.
type Case = (&'static str, &'static str, fn(&Cli<'_>) -> bool);

const OPTIONS: &[Case] = &[
    ("QUORLOCK_AT_LEAST", "10m", |cli| {
        cli.stdout(&["run", "kept", "--", "true"]);
        cli.run(&["status", "kept"]).code == 0
    }),
    ("QUORLOCK_CLEAR_ENV", "1", |cli| !child_environment(cli).contains("QUORLOCK_NODES=")),
    ("QUORLOCK_CONFLICT_EXIT_CODE", "9", |cli| cli.run(CONFLICT).code == 9),
    ("QUORLOCK_FENCING", "1", |cli| child_environment(cli).contains("QUORLOCK_FENCING_TOKEN=")),
    ("QUORLOCK_KILL_AFTER", "invalid", |cli| cli.run(SUCCESS).code == 64),
    ("QUORLOCK_MAX_HOLD", "1h", |cli| child_environment(cli).contains("QUORLOCK_DEADLINE=")),
    ("QUORLOCK_ON_LOST", "ignore", |cli| {
        let steal =
            format!("'{}' release --force --yes lost", cli.build.path("quorlock").display());
        cli.run(&["run", "lost", "-c", &steal]).code == 0
    }),
    ("QUORLOCK_QUIET", "1", |cli| cli.run(CONFLICT).stderr.is_empty()),
    ("QUORLOCK_REPORT", "report.json", |cli| {
        cli.stdout(SUCCESS);
        cli.home.path().join("report.json").exists()
    }),
    ("QUORLOCK_VERBOSE", "1", |cli| !cli.run(SUCCESS).expect_code(0).stderr.is_empty()),
];

const OPTIONS_FORMAT_4: &[Case] =
    &[("QUORLOCK_FORWARD_SIGNALS", "invalid", |cli| cli.run(SUCCESS).code == 64)];

const OPTIONS_0_1_18: &[Case] = &[("QUORLOCK_RELEASE_ON_FAILURE", "1", |cli| {
    let name = format!("failed-{}", cli.home.path().display());
    cli.run(&["run", "--at-least", "10m", &name, "--", "false"]).expect_code(1);
    cli.run(&["run", "-n", &name, "--", "true"]).code == 0
})];

const SUCCESS: &[&str] = &["run", "free", "--", "true"];
const CONFLICT: &[&str] = &["run", "-n", "held", "--", "true"];

fn child_environment(cli: &Cli<'_>) -> String {
    cli.stdout(&["run", "free", "--", "env"])
}

#[test]
fn variables_of_options_take_effect() {
    for build in Build::releases(2).chain([Build::current()]) {
        let server = Server::start().unwrap();
        let cli = || Cli::with_nodes(build, &[server.tcp_url()]);
        cli().stdout(&["acquire", "-t", "10m", "held"]);
        let added = if build.format >= 4 { OPTIONS_FORMAT_4 } else { &[] };
        // 0.1.18 has the format of the release before it.
        let is_recent = build.format >= 7 && build.name != "6a8aa611";
        let recent = if is_recent { OPTIONS_0_1_18 } else { &[] };
        for (name, value, takes_effect) in OPTIONS.iter().chain(added).chain(recent) {
            assert!(!takes_effect(&cli()), "{build} behaves as if {name} were set");
            assert!(takes_effect(&cli().env(name, value)), "{build} ignores {name}={value}");
        }
    }
}

#[test]
fn credentials_are_read() {
    for release in Build::releases(2) {
        let deployment = Deployment::independent(release, 1);
        for build in [release, Build::current()] {
            Cli::with_nodes(build, &[deployment.servers[0].tcp_url()])
                .env("QUORLOCK_USER", "quorlock")
                .env("QUORLOCK_PASSWORD", "PASSWORD")
                .stdout(&["run", "-n", "--key-prefix", "locks/", "job", "--", "true"]);
        }
    }
}

/// Fails if a newly listed release has a variable that no test covers.
#[test]
fn every_released_variable_is_covered() {
    let mut covered = names(include_str!("environment.rs"));
    covered.extend(names(include_str!("config.rs")));
    let settings = crate::config::settings(Build::newest_release().format);
    covered.extend(settings.keys().map(|key| crate::config::variable(key)));
    for release in Build::releases(1) {
        covered.extend(exported(release).iter().flat_map(|fact| names(fact)));
        let used = names_below(&release.path("source/src/bin"));
        assert!(used.contains("QUORLOCK_NODES"), "cannot find the variables of {release}");
        let missing: Vec<_> = used.difference(&covered).collect();
        assert!(missing.is_empty(), "no test covers {missing:?} of {release}");
    }
}

fn names(text: &str) -> Facts {
    let words = text.split(|c: char| !(c.is_ascii_uppercase() || c == '_'));
    words.filter(|it| it.starts_with("QUORLOCK_") && !it.ends_with('_')).map(String::from).collect()
}

fn names_below(path: &Path) -> Facts {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| names_below(&entry.unwrap().path())).collect(),
        Err(_) => names(&fs::read_to_string(path).unwrap()),
    }
}
