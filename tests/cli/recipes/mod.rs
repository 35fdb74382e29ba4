//! Runs the documentation's recipes, crontabs, units and scripts under each configuration that it
//! recommends.

mod configurations;
#[rustfmt::skip]
mod copies;
mod drill;
mod election;
mod failures;
mod permits;

use std::sync::Arc;

use quorlock::{Builder, RestartGuard, Settings};
use test_support::{markdown::Page, on_all, preload::Preload, secs, unhurried};
use toml::Table;

pub(crate) use self::configurations::acl_user;
use crate::*;

const EXAMPLE_CRONTAB: &str = include_str!("../../../examples/crontab");

#[test]
fn every_recipe_works_under_every_recommended_configuration() {
    std::thread::scope(|scope| {
        for settings in configurations::recommended() {
            // A panic message includes the thread's name.
            let thread = std::thread::Builder::new().name(settings.to_string().replace('\n', "; "));
            let run = || {
                let Some(site) = Site::new(settings) else { return };
                site.run_recipes();
                site.run_crontabs();
                site.run_units();
                site.run_scripts();
            };
            thread.spawn_scoped(scope, run).expect("a thread");
        }
        for recipe in copies::ALL {
            scope.spawn(move || run_during_quarantine(recipe));
        }
    });
    // The shutdown recipe would otherwise leave this process ignoring the signal.
    signal_hook::flag::register_conditional_default(Signal::TERM.as_raw(), Arc::new(true.into()))
        .expect("a handler");
}

#[test]
fn every_rust_recipe_has_a_copy() {
    let normalize = |code: &str| -> String {
        let shown = code.lines().filter(|line| !line.starts_with("# "));
        shown.map(|line| format!("\n{}", line.trim())).collect()
    };
    let copies = normalize(include_str!("copies.rs"));
    for page in ["src/manual/howto.md", "src/manual/leader-election.md"].map(Page::read) {
        // The other blocks only configure a builder.
        for code in page.code("rust").filter(|code| code.contains(".lock(")) {
            assert!(copies.contains(&normalize(code)), "copy from {}:\n{code}", page.path);
        }
    }
}

#[test]
fn example_crontab_waits_a_minute_longer_than_its_longest_ttl() {
    assert!(EXAMPLE_CRONTAB.contains("if no TTL exceeds a minute"));
    let timeout = secs(60) + configurations::TIMEOUT_MARGIN;
    let wait = format!("--wait {}m", timeout.as_secs().div_ceil(60));
    assert!(EXAMPLE_CRONTAB.contains(&wait), "examples/crontab lacks {wait}");
}

#[test]
fn every_crontab_has_the_same_line() {
    let (_, line) = parse_crontab(EXAMPLE_CRONTAB);
    assert!(line.contains(" --max-hold "), "{line}");
    blocks("crontab").iter().for_each(|crontab| assert_eq!(parse_crontab(crontab).1, line));
}

/// Runs `recipe` on a server that has just started.
fn run_during_quarantine(recipe: fn(copies::Connect<'_>)) {
    let servers = servers(1);
    let builder = unhurried().nodes(servers.tcp_urls());
    let builder = builder.restart_guard(RestartGuard::Always).ttl(secs(4)).ttl_max(secs(4));
    recipe(&|| builder.clone().connect().expect("a locker"));
}

/// Three servers whose quarantine is over, and a client configuration for them.
struct Site {
    servers: Servers,
    settings: Settings,
    scratch: Scratch,
    _clock: Preload,
}

impl Site {
    /// Returns `None` if this machine or server version cannot provide the configuration.
    fn new(mut group: Table) -> Option<Self> {
        let (clock, scratch) = (Preload::new()?, Scratch::new("recipes"));
        let servers = Servers::start_each(3, clock.server()).expect("servers start");
        clock.set_clock(2 * 86_400);
        let is_old = |server| test_support::info(server, "server").contains("uptime_in_days:2");
        eventually("the new uptime", || servers.iter().all(is_old));
        if group.contains_key("user") {
            if features::lacks(&servers[0], features::ACL) {
                return None;
            }
            let user = ["ACL", "SETUSER"].into_iter().chain(acl_user());
            on_all(&servers, &user.collect::<Vec<_>>());
            let write = "umask 77; echo PASSWORD >password";
            assert_code(&output(&mut shell(&servers, &scratch, write)), 0);
            group["password_file"] = scratch.text("password").into();
        }
        // `operating.rs` covers the runbook's certificates.
        group.remove("ca");
        group.insert("nodes".into(), servers.patient_urls().into());
        let file = format!("[group.locks]\n{group}");
        fs::write(scratch.path("quorlock.toml"), file).expect("a file");
        Some(Self {
            servers,
            settings: group.try_into().expect("settings"),
            scratch,
            _clock: clock,
        })
    }

    fn run_recipes(&self) {
        let connect = || Builder::from(self.settings.clone()).connect().expect("a locker");
        for recipe in copies::ALL {
            recipe(&connect);
        }
    }

    /// Runs each crontab twice, as two hosts with different clocks would.
    fn run_crontabs(&self) {
        for crontab in blocks("crontab").into_iter().chain([EXAMPLE_CRONTAB.into()]) {
            let (exports, line) = parse_crontab(&crontab);
            let job = last_program(line);
            assert_ran(&self.run(&format!("{exports}{line}\n{line}"), &[job]), &[job]);
        }
    }

    fn run_units(&self) {
        for unit in blocks("ini") {
            let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart="));
            let line = line.expect("a command line").replace("/usr/local/bin/", "");
            let job = last_program(&line);
            assert_ran(&self.run(&line, &[job]), &[job]);
        }
    }

    fn run_scripts(&self) {
        let page = Page::read("docs/command-line.md");
        for script in page.code("sh").filter(|script| script.contains("./")) {
            let words = script.split([' ', '\n', '\'']);
            let jobs: Vec<_> = words.filter_map(|word| word.strip_prefix("./")).collect();
            assert_ran(&self.run(script, &jobs), &jobs);
        }
    }

    /// Runs `script` on empty servers. Each of the `jobs` prints its name if a lock is held.
    fn run(&self, script: &str, jobs: &[&str]) -> Output {
        on_all(&self.servers, &["FLUSHALL"]);
        let job = r"#!/bin/sh\nquorlock status --all | grep -q nodes && echo ran ${0##*/}\n";
        let jobs = jobs.join(" ");
        let mut script =
            format!("set -e; for j in {jobs}; do printf '{job}' >$j; chmod +x $j; done\n{script}");
        for (number, url) in (1..).zip(self.servers.tcp_urls()) {
            script = script.replace(&format!("redis://10.0.0.{number}"), &url);
        }
        let mut shell = shell(&self.servers, &self.scratch, &script);
        shell.env_remove("QUORLOCK_NODES").env("XDG_CONFIG_HOME", self.scratch.path(""));
        // The runbook requires the group if a variable lists the nodes.
        output(
            shell.envs(script.contains("QUORLOCK_NODES=").then_some(("QUORLOCK_GROUP", "locks"))),
        )
    }
}

/// Returns every page's code blocks in `language` that use `quorlock run`.
fn blocks(language: &str) -> Vec<String> {
    let pages = Page::all();
    let blocks = pages.iter().flat_map(|page| page.code(language));
    let blocks: Vec<_> = blocks.filter(|it| it.contains("quorlock run")).map(Into::into).collect();
    assert!(!blocks.is_empty(), "no page has a block in {language}");
    blocks
}

/// Returns a script that exports the crontab's settings, and the command line of its job.
fn parse_crontab(crontab: &str) -> (String, &str) {
    let variables = crontab.lines().filter(|line| line.starts_with("QUORLOCK_"));
    let exports = variables.map(|line| format!("export {line}\n")).collect();
    // A line starts with five schedule fields.
    let line = crontab.lines().last().expect("a job");
    let command = line.splitn(6, ' ').last().expect("a command line");
    (exports, command)
}

fn last_program(line: &str) -> &str {
    line.rsplit([' ', '/']).next().expect("a program")
}

/// Asserts that exactly these `jobs` ran, without an error or warning.
#[track_caller]
fn assert_ran(output: &Output, jobs: &[&str]) {
    assert_code(output, 0);
    let ran: Vec<_> = stdout(output).lines().filter_map(|it| it.strip_prefix("ran ")).collect();
    assert_eq!((&*ran, stderr(output)), (jobs, ""));
}
