//! `quorlock watch`: prints every change, and polls only without notifications.

use serde_json::Value;
use test_support::features::{TRACKING, lacks};

use crate::{
    json_examples::{example, is_like},
    *,
};

/// A running `quorlock watch r` with its stdout in a file.
struct Watch {
    running: Running,
    scratch: Scratch,
}

impl Watch {
    /// Starts the watch with a recheck interval of an hour.
    fn start(test: &str, servers: &Servers, args: &[&str]) -> Self {
        let scratch = Scratch::new(test);
        let said = fs::File::create(scratch.path("said")).expect("a file");
        let mut command = quorlock(&[&["watch", "--connect-timeout", "10s", "r"], args].concat());
        command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).env("QUORLOCK_RECHECK", "1h");
        let child = command.stdout(said).spawn().expect("quorlock starts");
        Self { running: Running { child: Some(child) }, scratch }
    }

    fn lines(&self) -> Vec<String> {
        let said = fs::read_to_string(self.scratch.path("said")).expect("text");
        said.lines().map(String::from).collect()
    }

    #[track_caller]
    fn wait_for(&self, words: &str) {
        eventually(words, || self.lines().iter().any(|line| line.contains(words)));
    }
}

#[test]
fn each_change_takes_one_read_and_prints_one_line() {
    let servers = servers(1);
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let watch = Watch::start("changes", &servers, &["--json"]);
    let example = example("watch");
    let line = |number: usize| -> (Option<String>, Option<f64>) {
        eventually("another line", || watch.lines().len() > number);
        let line: Value = serde_json::from_str(&watch.lines()[number]).expect("JSON");
        assert!(is_like(&line, &example), "{line:#}\nis not like\n{example:#}");
        assert_eq!(line["nodes"][0]["tells"], true);
        let holder = &line["holder"];
        (holder["label"].as_str().map(String::from), holder["remaining_secs"].as_f64())
    };
    assert_eq!(line(0), (None, None));
    let looks = || calls(&servers[0], &["get"]);
    let before = looks();
    let change = |command: &[&str]| servers[0].command(command).expect("an answer");

    change(&["SET", "r", &format!("{} ann", "0a".repeat(20)), "PX", "600000"]);
    let (label, remaining) = line(1);
    assert!(label.as_deref() == Some("ann") && remaining > Some(300.0), "{label:?} {remaining:?}");
    // A shortened TTL also counts as a change.
    change(&["PEXPIRE", "r", "300000"]);
    assert!(line(2).1 <= Some(300.0));
    change(&["DEL", "r"]);
    assert_eq!(line(3), (None, None));
    assert_eq!((looks() - before, watch.lines().len()), (3, 4));
}

/// A waiter that renews its entry does not count as a change.
#[test]
fn watch_shows_readers_joining_and_leaving() {
    let servers = servers(1);
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let watch = Watch::start("readers", &servers, &[]);
    let [ann, bob] = ["0a", "0b"].map(|digits| digits.repeat(20));
    let (ann, bob) = (format!("r 600000 1 {ann} ann\n"), format!("r 900000 2 {bob} bob\n"));
    watch.wait_for("free on 1 of 1 nodes");
    for (list, left, told) in [
        (ann.clone(), "600001", "shared by 1: 0a0a0a0a… (ann) on 1 of 1 nodes, expires in "),
        (ann + &bob, "900001", "shared by 2: 0a0a0a0a… (ann) on 1 of 1 nodes, expires in "),
        (bob, "900001", "shared by 1: 0b0b0b0b… (bob) on 1 of 1 nodes, expires in "),
    ] {
        let list = format!("shared:1\n{list}");
        let looks = calls(&servers[0], &["get"]);
        servers[0].command(&["SET", "r", &list, "PX", left]).expect("an answer");
        eventually("a look", || calls(&servers[0], &["get"]) > looks);
        watch.wait_for(told);
    }
    assert_eq!(watch.lines().len(), 4, "{:#?}", watch.lines());
}

#[test]
fn watch_shows_holder_changes_and_node_outages() {
    let mut servers = servers(3);
    let scratch = Scratch::new("hands");
    let line = scratch.until_end();
    let first = start(&mut run(&servers, &["--label", "ann", "r", "-c", &line]));
    wait_until_held(&servers);
    let watch = Watch::start("watched", &servers, &[]);
    watch.wait_for("… (ann) on 3 of 3 nodes, expires in ");
    // The node that gets the first release last may refuse the second holder, whose next extension
    // repairs it.
    let bob = ["--label", "bob", "--repair", "-t", "10", "r", "sleep", "600"];
    let second = start_waiting(&servers, &bob);
    scratch.end();
    assert_code(&first.output(), 0);
    watch.wait_for("… (bob) on 3 of 3 nodes, expires in ");
    servers[2].kill().expect("it ends");
    let address = servers[2].tcp_url().replace("redis://", "");
    watch.wait_for(&format!("; {address}: no answer"));
    // A running holder would write its key back at once.
    second.signal(Signal::STOP);
    servers[2].restart(Data::Wipe).expect("it starts");
    watch.wait_for(&format!("; {address}: free"));
    second.signal(Signal::CONT);
    watch.running.signal(Signal::INT);
    assert_ended_by(&watch.running.output(), Signal::INT);
}

#[test]
fn watch_polls_without_tracking() {
    let servers = servers(1);
    let scratch = Scratch::new("untold");
    let mut command = quorlock(&["watch", "r"]);
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).env("QUORLOCK_TRACKING", "false");
    let _running = start_telling(&mut command, &scratch);
    scratch.wait_until_told("does not send change notifications; polling it once a second");
    let looks = || calls(&servers[0], &["get"]);
    let before = looks();
    eventually("more looks", || looks() > before + 1);
}

/// The watch must exit without further changes, because the shell waits for both commands.
#[test]
fn watch_exits_when_its_reader_closes() {
    let servers = servers(1);
    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$Q\" watch r | head -n 1"]).env("Q", env!("CARGO_BIN_EXE_quorlock"));
    let output = output(shell.env("QUORLOCK_NODES", servers.tcp_urls().join(",")));
    assert!(stdout(&output).ends_with("Z  free on 1 of 1 nodes\n"), "{output:?}");
}

/// The hold is shorter than the TTL, so the release does not look like an extension.
#[test]
fn watch_shows_that_a_reader_has_finished() {
    let (servers, scratch) = (servers(1), Scratch::new("finishing"));
    let args = ["-s", "-t", "1h", "--at-least", "10m", "r", "-c", &scratch.until_end()];
    let job = start(&mut run(&servers, &args));
    let watch = Watch::start("finished", &servers, &[]);
    watch.wait_for("shared by 1");
    scratch.end();
    assert_code(&job.output(), 0);
    watch.wait_for("finished (minimum hold)");
}
