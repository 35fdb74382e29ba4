//! Configuration files and the variables of settings, as `quorlock config` resolves them.
//!
//! That subcommand does not connect, so the node addresses here are never used.

use crate::{
    api,
    fixtures::config::settings,
    support::{Build, Cli, Facts, assert_preserved},
};

pub fn variable(setting: &str) -> String {
    format!("QUORLOCK_{}", setting.to_uppercase())
}

/// Returns the effective settings, each prefixed with the name of the case.
fn resolve(case: &str, cli: &Cli, args: &[&str]) -> Facts {
    let table: toml::Table = cli.stdout(&[&["config"], args].concat()).parse().unwrap();
    table.iter().map(|(key, value)| format!("{case}: {key} = {value}")).collect()
}

#[test]
fn fixtures_have_every_released_setting() {
    let api = api::list(&Build::Release.path("api-all.json"));
    let fields = api.iter().filter_map(|line| line.strip_prefix("pub quorlock::Settings::"));
    let fields: Facts = fields.map(|field| field.split(':').next().unwrap().into()).collect();
    let sample = settings().into_iter().map(|(key, _)| key);
    assert_eq!(sample.chain(["nodes".into(), "groups".into()]).collect::<Facts>(), fields);
}

#[test]
fn defaults_are_preserved() {
    assert_preserved("default settings", |build| {
        resolve("default", &Cli::new(build), &["-N", "redis://a.example"])
    });
}

#[test]
fn saved_output_of_the_release_is_a_valid_file() {
    let old = Cli::new(Build::Release);
    old.home
        .write("old.toml", format!("[group.main]\nnodes = ['redis://a.example']\n{}", settings()));
    let saved = old.stdout(&["config", "--config", "old.toml"]);
    assert_preserved("saved settings", |build| {
        let cli = Cli::new(build);
        cli.home.write("saved.toml", format!("[group.main]\n{saved}"));
        resolve("saved", &cli, &["--config", "saved.toml"])
    });
}

#[test]
fn every_setting_has_its_variable() {
    assert_preserved("variables of settings", |build| {
        let nodes = "redis://a.example, redis://b.example;redis://c.example";
        let mut cli = Cli::new(build).env("QUORLOCK_NODES", nodes);
        for (key, value) in settings() {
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
    assert_preserved("lookup of settings", |build| {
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
                    format!("default = 'first'\n{}{}", group("first"), group("second")),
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
