//! The command's recipes when their job fails, their host dies or their lock is lost.

use std::os::unix::fs::PermissionsExt;

use test_support::{markdown::Page, on_all, secs};

use super::{EXAMPLE_CRONTAB, blocks, parse_crontab};
use crate::*;

/// A server, and a directory whose programs stand for the jobs of the recipes.
struct Host {
    servers: Servers,
    scratch: Scratch,
}

impl Host {
    fn new() -> Self {
        Self { servers: servers(1), scratch: Scratch::new("failures") }
    }

    /// Makes each of `names` a program that logs its name and then runs `script`.
    fn install(&self, names: &[&str], script: &str) {
        for name in names {
            let source = format!("#!/bin/sh\necho {name} >>log\n{script}\n");
            fs::write(self.scratch.path("source"), source).expect("a file");
            // A file that this process has written could still be open in another test's child.
            assert_code(&self.run(&format!("rm -f {name}; cp source {name}")), 0);
            let executable = fs::Permissions::from_mode(0o755);
            fs::set_permissions(self.scratch.path(name), executable).expect("permissions");
        }
    }

    /// Starts `script`. A short TTL spares the test the wait for a dead holder.
    fn start(&self, script: &str) -> Running {
        start(shell(&self.servers, &self.scratch, script).env("QUORLOCK_TTL", "4s"))
    }

    fn run(&self, script: &str) -> Output {
        self.start(script).output()
    }

    fn log(&self) -> Vec<String> {
        let log = fs::read_to_string(self.scratch.path("log")).unwrap_or_default();
        log.lines().map(Into::into).collect()
    }

    fn flush(&self) {
        on_all(&self.servers, &["FLUSHALL"]);
    }
}

/// Returns the indented lines of a subcommand's help that follow the line with `heading`.
fn help_block(args: &[&str], heading: &str) -> String {
    let help = output(&mut quorlock(args));
    let lines = stdout(&help).lines().skip_while(|line| !line.ends_with(heading)).skip(1);
    let block: Vec<_> = lines.map_while(|line| line.strip_prefix("  ")).collect();
    assert!(!block.is_empty(), "{heading} is missing: {help:?}");
    block.join("\n")
}

/// Returns the command lines for a scheduler that retries, whose job is the program `backup`.
fn retried_lines() -> [String; 2] {
    let examples = help_block(&["run", "-h"], "Examples:");
    let example = examples.lines().find(|line| line.contains("--release-on-failure"));
    let page = Page::read("docs/command-line.md");
    let job = page.code("yaml").next().expect("a Kubernetes Job");
    let list = job.lines().find_map(|line| line.trim().strip_prefix("command: "));
    let words: Vec<String> = serde_json::from_str(list.expect("a command")).expect("a list");
    [example.expect("an example").into(), words.join(" ")]
}

#[test]
fn every_example_of_the_short_help_works() {
    let host = Host::new();
    host.install(&["backup", "import-data"], "");
    let acquire = "lock=$(quorlock acquire -t 5m backup)";
    for (subcommand, setup, runs) in [
        (&[][..], "", 1),
        (&["run"], "", 2),
        (&["acquire"], "", 1),
        (&["extend"], acquire, 0),
        (&["release"], "lock=$(quorlock acquire -t 5m other); quorlock acquire -t 5m backup", 0),
        (&["hold"], "exec <<END\nEND", 0),
        (&["status"], acquire, 0),
        (&["config"], "export QUORLOCK_CONFIG=c; echo '[group.billing]' >c", 0),
        (&["man"], "HOME=$PWD", 0),
    ] {
        host.flush();
        let before = host.log().len();
        let mut examples = help_block(&[subcommand, &["-h"]].concat(), "Examples:");
        examples = examples.replace(",redis://10.0.0.2,redis://10.0.0.3", "");
        examples =
            examples.replace("redis://10.0.0.1", &format!("'{}'", host.servers.tcp_urls()[0]));
        examples = examples.replace("--force", "--force --yes");
        assert_code(&host.run(&format!("set -e\n{setup}\n{examples}")), 0);
        assert_eq!(host.log().len() - before, runs, "{examples}");
    }
}

#[test]
fn retry_runs_a_job_that_has_failed_or_was_killed() {
    for line in retried_lines() {
        let host = Host::new();
        host.install(&["backup"], "exit 3");
        assert_code(&host.run(&line), 3);
        host.install(&["backup"], "echo >begun; sleep 600");
        let pod = host.start(&format!("exec {line}"));
        host.scratch.line("begun");
        pod.signal(Signal::KILL);
        host.install(&["backup"], "");
        for _ in 0..2 {
            assert_code(&host.run(&line), 0);
        }
        assert_eq!(host.log().len(), 3, "{line}");
    }
}

#[test]
fn minimum_hold_of_every_recipe_outlasts_its_wait() {
    let mut lines = Vec::from(retried_lines());
    let crontabs = blocks("crontab").into_iter().chain([EXAMPLE_CRONTAB.into()]);
    lines.extend(crontabs.map(|crontab| parse_crontab(&crontab).1.into()));
    for line in lines {
        let time = |names: &[&str]| {
            let value = line.split(' ').skip_while(|word| !names.contains(word)).nth(1);
            quorlock::parse_duration(value.expect(&line)).unwrap()
        };
        assert!(time(&["--at-least"]) > time(&["--wait", "-w"]), "{line}");
    }
}

#[test]
fn cron_line_reports_a_failure_and_a_loss() {
    let (_, line) = parse_crontab(EXAMPLE_CRONTAB);
    let host = Host::new();
    host.install(&["backup"], "exit 3");
    assert_code(&host.run(line), 3);
    host.flush();
    host.install(&["backup"], "echo >begun; sleep 600");
    let running = host.start(line);
    host.scratch.line("begun");
    host.flush();
    assert_code(&running.output(), 75);
}

#[test]
fn unit_ends_after_its_daemon_has_crashed() {
    for unit in blocks("ini") {
        let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
        let host = Host::new();
        host.install(&["scheduler"], "sleep 600 & echo $! >worker; exit 3");
        assert_code(&host.run(&line.replace("/usr/local/bin/", "")), 3);
        assert!(!is_running(host.scratch.pid("worker")));
        assert_eq!(keys(&host.servers), 0);
    }
}

#[test]
fn script_that_locks_itself_runs_alone_and_reports_its_end() {
    let script = help_block(&["hold", "--help"], "run itself under `quorlock run`:");
    let page = Page::read("docs/command-line.md");
    assert!(page.code("sh").any(|code| code.trim_end() == script));
    let host = Host::new();
    let source = format!("#!/usr/bin/env bash\n{script}\n[[ $# -lt 2 ]] && ./step \"$@\"\n");
    fs::write(host.scratch.path("source"), source).unwrap();
    assert_code(&host.run("cp source nightly; chmod +x nightly"), 0);
    host.install(&["step"], "sleep 0.3; echo \"ended $1\" >>log; exit 3");
    let starts = ["./nightly 'a b'", "bash -c 'nightly \"a b\"'"];
    for running in starts.map(|line| host.start(line)) {
        assert_code(&running.output(), 3);
    }
    assert_eq!(host.log(), ["step", "ended a b", "step", "ended a b"]);
    host.install(&["step"], "echo >begun; sleep 600");
    let running = host.start("./nightly");
    host.scratch.line("begun");
    host.flush();
    assert_code(&running.output(), 75);
}

#[test]
fn script_with_steps_fails_if_its_lock_is_lost() {
    let page = Page::read("docs/command-line.md");
    let manual = page.code("sh").find(|script| script.contains("quorlock extend")).unwrap();
    let help = help_block(&["acquire", "--help"], "separate processes:");
    let scripts = [(manual, ["export-data", "report"]), (&help, ["first-step", "second-step"])];
    for (script, steps) in scripts {
        for (place, step) in steps.into_iter().enumerate() {
            let host = Host::new();
            host.install(&steps, "");
            host.install(&[step], &format!("echo >begun; {}", host.scratch.until_end()));
            let running = host.start(script);
            host.scratch.line("begun");
            host.flush();
            host.scratch.end();
            assert_code(&running.output(), 75);
            assert_eq!(host.log(), steps[..=place]);
        }
    }
}

#[test]
fn waiting_host_skips_the_job_despite_a_flush_just_after_its_end() {
    let (_, line) = parse_crontab(EXAMPLE_CRONTAB);
    let host = Host::new();
    host.install(&["backup"], &host.scratch.until_end());
    let first = host.start(line);
    eventually("the job", || host.log().len() == 1);
    // A waiter also polls once a second. This spreads those polls, so that they cannot all be in time.
    let several = line.replace(" backup ", " -r other -r backup ");
    let others = [line, &several].repeat(3).into_iter().map(|line| {
        std::thread::sleep(secs(1) / 6);
        host.start(line)
    });
    let others: Vec<_> = others.collect();
    std::thread::sleep(secs(1));
    host.scratch.end();
    assert_code(&first.output(), 0);
    std::thread::sleep(Duration::from_millis(400));
    host.flush();
    others.into_iter().for_each(|other| assert_code(&other.output(), 0));
    assert_eq!(host.log().len(), 1);
}
