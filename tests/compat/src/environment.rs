//! Environment variables that the command reads and exports. `config.rs` covers those of settings.

use std::{fs, path::Path};

use quorlock::testing::Server;

use crate::support::{Build, Cli, Deployment, Facts, assert_preserved, execute};

#[test]
fn exported_variables_are_preserved() {
    assert_preserved("exported variables", exported);
}

/// Describes the variables that `run` passes to its command.
fn exported(build: Build) -> Facts {
    let server = Server::start().unwrap();
    let itself = build.path("quorlock");
    let nested = ["outer", "--", itself.to_str().unwrap(), "run", "inner"];
    let cases: [(&str, &[&str]); 6] = [
        ("plain", &["job"]),
        ("fenced", &["--fencing", "job"]),
        ("limited", &["--max-hold", "1h", "job"]),
        ("multi", &["-r", "a", "-r", "b"]),
        ("nested", &nested),
        ("password", &["job"]),
    ];
    let mut facts = Facts::new();
    for (case, args) in cases {
        let mut cli = Cli::with_nodes(build, &[server.tcp_url()]);
        if case == "password" {
            // The default user accepts any password.
            cli = cli.env("QUORLOCK_USER", "default").env("QUORLOCK_PASSWORD", "any");
        }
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
type Case = (&'static str, &'static str, fn(&Cli) -> bool);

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
    ("QUORLOCK_FORWARD_SIGNALS", "invalid", |cli| cli.run(SUCCESS).code == 64),
    ("QUORLOCK_RELEASE_ON_FAILURE", "1", |cli| {
        let name = format!("failed-{}", cli.home.path().display());
        cli.run(&["run", "--at-least", "10m", &name, "--", "false"]).expect_code(1);
        cli.run(&["run", "-n", &name, "--", "true"]).code == 0
    }),
];

const SUCCESS: &[&str] = &["run", "free", "--", "true"];
const CONFLICT: &[&str] = &["run", "-n", "held", "--", "true"];

fn child_environment(cli: &Cli) -> String {
    cli.stdout(&["run", "free", "--", "env"])
}

#[test]
fn variables_of_options_take_effect() {
    for build in Build::BOTH {
        let server = Server::start().unwrap();
        let cli = || Cli::with_nodes(build, &[server.tcp_url()]);
        cli().stdout(&["acquire", "-t", "10m", "held"]);
        for (name, value, takes_effect) in OPTIONS {
            assert!(!takes_effect(&cli()), "{build} behaves as if {name} were set");
            assert!(takes_effect(&cli().env(name, value)), "{build} ignores {name}={value}");
        }
    }
}

#[test]
fn credentials_are_read() {
    let deployment = Deployment::independent(1);
    execute(&deployment.servers[0], &["ACL", "SETUSER", "default", "resetkeys"]);
    for build in Build::BOTH {
        Cli::with_nodes(build, &[deployment.servers[0].tcp_url()])
            .env("QUORLOCK_USER", "quorlock")
            .env("QUORLOCK_PASSWORD", "PASSWORD")
            .stdout(&["run", "-n", "--key-prefix", "locks/", "job", "--", "true"]);
    }
}

/// Fails if the release has a variable that no test covers.
#[test]
fn every_released_variable_is_covered() {
    let mut covered = names(include_str!("environment.rs"));
    covered.extend(names(include_str!("config.rs")));
    let settings = crate::fixtures::config::settings();
    covered.extend(settings.keys().map(|key| crate::config::variable(key)));
    covered.extend(exported(Build::Release).iter().flat_map(|fact| names(fact)));
    let used = names_below(&Build::Release.path("source/src/cli"));
    assert!(used.contains("QUORLOCK_NODES"), "cannot find the variables of the release");
    let missing: Vec<_> = used.difference(&covered).collect();
    assert!(missing.is_empty(), "no test covers {missing:?} of the release");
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
