//! Configuration files and the variables of settings, as `quorlock config` resolves them.
//!
//! That subcommand does not connect, so the node addresses here are never used.

use crate::{
    api,
    support::{Build, Cli, Facts, assert_preserved, assert_subset},
};

const URLS: &str = r#"[
    "redis://a.example",
    "redis://user:secret@b.example:6380/2",
    "rediss://c.example?server_name=redis.example",
    "unix:/nonexistent/socket",
    "redis+sentinel://d.example,e.example:26380/service?sentinel_user=user&sentinel_pass=secret",
    "redis+cluster://f.example,g.example:7000",
    "redis://[2001:db8::1]:6381",
]"#;

/// Defaults of a release that were changed on purpose. `CHANGELOG.md` gives the upgrade step.
const CHANGED_DEFAULTS: &[(&str, &str)] = &[
    ("82c5225", "default: repair = false"),
    ("82c5225", r#"default: counter_ttl = "604800s""#),
    ("50c4c6b6", r#"default: counter_ttl = "604800s""#),
    ("72e01de1", r#"default: counter_ttl = "604800s""#),
];

/// Defaults that were changed on purpose after every release that reports them, with their new values.
const REPLACED_DEFAULTS: &[(&str, &str)] = &[
    ("default: keep_alive = false", "default: keep_alive = true"),
    (r#"default: restart_guard = "after-change""#, r#"default: restart_guard = "after-start""#),
];

/// URL parameters, and the spellings of other clients, that format 3 documents.
const URLS_FORMAT_3: &[&str] = &[
    "'redis://a.example'",
    "valkey://a.example",
    "redis+unix:///nonexistent/socket",
    "redis://a.example?username=user&password=secret&protocol=3",
    "redis://a.example?ssl=true&ssl_ca_certs=/nonexistent/ca.pem&ssl_cert_reqs=required",
    "rediss://a.example?pin=5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c5f1c",
    "redis://a.example;redis://b.example",
];

/// Returns a value for every setting of the given format.
pub fn settings(format: u32) -> toml::Table {
    let tables: toml::Table = include_str!("../settings.toml").parse().unwrap();
    let tables = tables.into_iter().filter(|(added, _)| added.parse::<u32>().unwrap() <= format);
    tables.flat_map(|(_, table)| table.as_table().unwrap().clone()).collect()
}

/// Asserts that the current build treats the settings of each release as that release does.
fn assert_settings_preserved(observe: impl Fn(&Build, toml::Table) -> Facts) {
    for release in Build::releases(2) {
        let [old, current] =
            [release, Build::current()].map(|build| observe(build, settings(release.format)));
        assert_subset(release, &old, &current);
    }
}

pub fn variable(setting: &str) -> String {
    format!("QUORLOCK_{}", setting.to_uppercase())
}

/// Returns the effective settings, each prefixed with the name of the case.
fn resolve(case: &str, cli: &Cli<'_>, args: &[&str]) -> Facts {
    let table: toml::Table = cli.stdout(&[&["config"], args].concat()).parse().unwrap();
    table.iter().map(|(key, value)| format!("{case}: {key} = {value}")).collect()
}

#[test]
fn the_sample_has_every_released_setting() {
    let release = Build::newest_release();
    let api = api::list(&release.path("api-all.json"));
    let fields = api.iter().filter_map(|line| line.strip_prefix("pub quorlock::Settings::"));
    let fields: Facts = fields.map(|field| field.split(':').next().unwrap().into()).collect();
    let sample = settings(release.format).into_iter().map(|(key, _)| key);
    assert_eq!(sample.chain(["nodes".into(), "groups".into()]).collect::<Facts>(), fields);
}

#[test]
fn files_are_read_alike() {
    assert_settings_preserved(|build, settings| {
        let cli = Cli::new(build);
        let full = format!("[group.main]\nnodes = {URLS}\n{settings}");
        let sharded = "[group.main.groups]\na = ['redis://a.example']\nb = ['redis://b.example']";
        let mut facts = Facts::new();
        for (name, text) in [("full.toml", &*full), ("sharded.toml", sharded)] {
            cli.home.write(name, text);
            let resolved = resolve(name, &cli, &["--config", name]);
            facts.extend(
                resolved.into_iter().filter(|it| name == "full.toml" || it.contains("groups")),
            );
        }
        facts
    });
}

#[test]
fn spellings_of_urls_are_read_alike() {
    assert_preserved(3, |build| {
        let cli = |url| Cli::new(build).env("QUORLOCK_NODES", url);
        let facts = URLS_FORMAT_3.iter().flat_map(|url| resolve(url, &cli(url), &[]));
        facts.filter(|fact| fact.contains(": nodes =")).collect()
    });
}

#[test]
fn defaults_are_preserved() {
    for release in Build::releases(2) {
        let [mut old, current] = [release, Build::current()]
            .map(|build| resolve("default", &Cli::new(build), &["-N", "redis://a.example"]));
        old.retain(|fact| !CHANGED_DEFAULTS.contains(&(release.name, fact)));
        for (former, new) in REPLACED_DEFAULTS {
            if old.remove(*former) {
                old.insert((*new).into());
            }
        }
        assert_subset(release, &old, &current);
    }
}

#[test]
fn saved_output_of_a_release_is_a_valid_file() {
    for release in Build::releases(2) {
        let old = Cli::new(release);
        old.home.write(
            "old.toml",
            &format!("[group.main]\nnodes = ['redis://a.example']\n{}", settings(release.format)),
        );
        let saved = old.stdout(&["config", "--config", "old.toml"]);
        let current = Cli::new(Build::current());
        current.home.write("saved.toml", &format!("[group.main]\n{saved}"));
        let expected = resolve("saved", &old, &["--config", "old.toml"]);
        assert_subset(release, &expected, &resolve("saved", &current, &["--config", "saved.toml"]));
    }
}

#[test]
fn every_setting_has_its_variable() {
    assert_settings_preserved(|build, settings| {
        let mut cli = Cli::new(build).env("QUORLOCK_NODES", "redis://a.example, redis://b.example");
        for (key, value) in settings {
            let text = value.as_str().map_or_else(|| value.to_string(), String::from);
            cli = cli.env(&variable(&key), &text);
        }
        resolve("variables", &cli, &[])
    });
}

#[test]
fn lookup_and_precedence_are_preserved() {
    // The name of a case, its variables, and its arguments. `~` is the home directory.
    type Case = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);
    const CASES: &[Case] = &[
        ("home", &[], &[]),
        ("XDG directory", &[("XDG_CONFIG_HOME", "~/xdg")], &[]),
        ("file variable", &[("QUORLOCK_CONFIG", "named.toml")], &[]),
        ("file option", &[("QUORLOCK_CONFIG", "absent.toml")], &["--config", "named.toml"]),
        ("group variable", &[("QUORLOCK_GROUP", "second")], &[]),
        ("group option", &[("QUORLOCK_GROUP", "first")], &["-g", "second"]),
        ("variable over file", &[("QUORLOCK_KEY_PREFIX", "variable/")], &[]),
        (
            "option over variable",
            &[("QUORLOCK_KEY_PREFIX", "variable/")],
            &["--key-prefix", "option/"],
        ),
        ("nodes variable", &[("QUORLOCK_NODES", "redis://variable.example")], &[]),
        ("nodes file", &[("QUORLOCK_NODES_FILE", "nodes.txt")], &[]),
        ("nodes with group", &[], &["-N", "redis://option.example", "-g", "second"]),
    ];
    assert_preserved(2, |build| {
        let mut facts = Facts::new();
        for (case, variables, args) in CASES {
            let mut cli = Cli::new(build);
            cli.home.write("nodes.txt", "redis://a.example\nredis://b.example\n");
            for file in [".config/quorlock.toml", "xdg/quorlock.toml", "named.toml"] {
                let group = |name| {
                    format!(
                        "[group.{name}]\nnodes = ['redis://{name}.example']\nkey_prefix = '{file}'\n"
                    )
                };
                cli.home.write(
                    file,
                    &format!("default = 'first'\n{}{}", group("first"), group("second")),
                );
            }
            for (name, value) in *variables {
                let value = value.replace('~', cli.home.path().to_str().unwrap());
                cli = cli.env(name, &value);
            }
            let mut resolved = resolve(case, &cli, args);
            resolved.retain(|fact| fact.contains(": nodes =") || fact.contains(": key_prefix ="));
            // Gaining a prefix changes the keys just as losing one does.
            facts.insert(resolved.into_iter().collect::<Vec<_>>().join(", "));
        }
        facts
    });
}
