//! Interactive use on a terminal: pipelines, loops and job control.
//!
//! `script` from util-linux provides the terminal, which runs `bash`. The tests are skipped if
//! `script` is missing.
#![cfg(target_os = "linux")]

use std::{io::Write, process::ChildStdin, thread};

use quorlock::{Locker, ReleaseError};
use test_support::ms;

use crate::*;

/// A shell with job control in a scratch directory. `$Q` runs quorlock on the test servers.
struct Terminal {
    keys: ChildStdin,
    _shell: Running,
    scratch: Scratch,
}

impl Terminal {
    fn start(test: &str, servers: &Servers) -> Option<Self> {
        let scratch = Scratch::new(test);
        let mut script = with_nodes(servers, Command::new("script"));
        script.args(["-qefc", "exec bash --norc --noprofile --noediting -i", "seen"]);
        script.env("PS1", "$ ");
        script.env("Q", env!("CARGO_BIN_EXE_quorlock")).current_dir(scratch.path(""));
        script.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let Ok(mut child) = script.spawn() else {
            println!("skipped: there is no `script` to make a terminal for {test}");
            return None;
        };
        let keys = child.stdin.take().expect("a pipe");
        Some(Self { keys, _shell: Running { child: Some(child) }, scratch })
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("it listens");
    }

    fn enter(&mut self, line: &str) {
        self.press(line);
        self.press("\n");
    }

    fn seen(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.scratch.path("seen")).unwrap_or_default()).into()
    }

    /// Waits until `text` appears. The terminal echoes input, so the typed line must not contain
    /// `text` literally.
    #[track_caller]
    fn see(&self, text: &str) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !self.seen().contains(text) {
            assert!(Instant::now() < deadline, "waited in vain for {text:?}:\n{}", self.seen());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Asserts the shell's exit status for the last line.
    #[track_caller]
    fn see_status(&mut self, expected: i32) {
        self.enter("echo stat''us $?.");
        self.see("status ");
        self.see(&format!("status {expected}."));
    }
}

#[test]
fn command_and_then_the_shell_can_read_the_terminal() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("reads", &servers) else { return };
    terminal.enter(
        "$Q run r -c 'echo on\"\"e?; read a; echo got $a'; echo tw''o?; read b; echo then $b",
    );
    terminal.see("one?");
    terminal.enter("1");
    terminal.see("got 1");
    terminal.see("two?");
    terminal.enter("2");
    terminal.see("then 2");
    terminal.see_status(0);
}

/// In `quorlock run r -- job | less`, another process reads the terminal while the command runs.
#[test]
fn other_pipeline_members_can_read_the_terminal() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("pipe", &servers) else { return };
    terminal.enter(
        "$Q run r -c 'echo fir\"\"st; while ! [ -e end ]; do sleep 0.05; done; echo l\"\"ast' | \
         (read l; echo $l; read a </dev/tty; echo got $a; touch end; cat)",
    );
    terminal.see("first");
    terminal.enter("1");
    terminal.see("got 1");
    terminal.see("last");
    terminal.see_status(0);
    assert_eq!(keys(&servers), 0);
}

/// The command's stdin is a pipe, and it reads something like a password from the terminal.
#[test]
fn a_command_in_a_pipe_can_read_the_terminal() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("tty", &servers) else { return };
    terminal.enter("echo x | $Q run r -c 'echo as\"\"k; read a </dev/tty; read b; echo got $a $b'");
    terminal.see("ask");
    terminal.enter("1");
    terminal.see("got 1 x");
    terminal.see_status(0);
}

#[test]
fn hold_ends_on_ctrl_d() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("hold", &servers) else { return };
    terminal.enter("$Q hold r");
    terminal.see("ms:r");
    terminal.enter("this is not the end");
    terminal.press("\u{4}");
    terminal.see_status(0);
    assert_eq!(keys(&servers), 0);
}

/// Reading the terminal would stop a background job, which would then lose its lock.
#[test]
fn background_hold_lasts_until_a_signal() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("background", &servers) else { return };
    terminal.enter("$Q hold -t 1 r &");
    terminal.see("ms:r");
    wait_until_extended(&servers, 5);
    terminal.enter("kill %1; wait %1");
    terminal.see_status(143);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn forced_release_prompts_for_confirmation() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("force", &servers) else { return };
    terminal.enter("$Q acquire -t 10m r");
    terminal.see("ms:r");
    // With stderr redirected, the prompt would be invisible.
    terminal.enter("$Q release --force r 2>told; echo co''de $?, unseen");
    terminal.see("code 64, unseen");
    for (answer, code, left) in [("", 1, 1), ("y", 0, 0)] {
        terminal.enter(&format!("$Q release --force r; echo co''de $?, {answer}."));
        eventually("the question", || terminal.seen().matches("[y/N]").count() == 2 - left);
        terminal.enter(answer);
        terminal.see(&format!("code {code}, {answer}."));
        assert_eq!(keys_after_force(&servers), left);
    }
}

#[test]
fn forced_release_follows_a_shared_entry_and_spares_a_later_reader() {
    let servers = servers(3);
    let Some(mut terminal) = Terminal::start("force-readers", &servers) else { return };
    let [service, other] = [(); 2].map(|()| Locker::connect(servers.patient_urls()).unwrap());
    let ttl = ms(600_000);
    let read = |locker: &Locker| locker.lock("r").shared().ttl(ttl).acquire().unwrap();
    let (earlier, stuck) = (read(&service), read(&service));
    earlier.release().unwrap();
    terminal.enter("$Q release --force r; echo co''de $?.");
    terminal.see("[y/N]");
    thread::sleep(ms(20));
    read(&service).release().unwrap();
    service.flush(ttl);
    let later = read(&other);
    terminal.enter("y");
    terminal.see("code ");
    assert!(matches!(stuck.release(), Err(ReleaseError::NotHeld(_))));
    terminal.see("code 0.");
    later.release().unwrap();
}

#[test]
fn ctrl_c_reaches_the_command_once() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("trap", &servers) else { return };
    terminal.enter("$Q run r -c 'trap \"echo in\"\"t; exit 9\" INT; echo re\"\"ady; while :; do sleep 0.05; done'");
    terminal.see("ready");
    terminal.press("\u{3}");
    terminal.see_status(9);
    assert_eq!(terminal.seen().matches("int").count(), 1, "{}", terminal.seen());
    assert_eq!(keys(&servers), 0);
}

/// The shell ends a loop only if its child dies from the signal. Covers both running and waiting.
#[test]
fn ctrl_c_ends_an_enclosing_shell_loop() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("loop", &servers) else { return };
    terminal.enter("while :; do $Q run r -c 'echo ro\"\"und; exec sleep 100'; done");
    terminal.see("round");
    terminal.press("\u{3}");
    terminal.see_status(130);
    assert_eq!(terminal.seen().matches("round").count(), 1, "{}", terminal.seen());
    assert_eq!(keys(&servers), 0);

    let holder = start(&mut run(&servers, &["r", "--", "sleep", "100"]));
    wait_until_held(&servers);
    terminal.enter("while :; do echo wa''it; sh -c 'echo $$ >us; exec $Q run r -- true'; done");
    eventually("it to listen", || listens(terminal.scratch.pid("us")));
    terminal.press("\u{3}");
    terminal.enter("echo en''d");
    terminal.see("end");
    assert_eq!(terminal.seen().matches("wait\r\n").count(), 1, "{}", terminal.seen());
    drop(holder);
}

/// `timeout` creates its own process group, which terminal signals do not reach.
#[test]
fn ctrl_c_reaches_a_command_in_another_process_group() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("timeout", &servers) else { return };
    terminal.enter("$Q run r -- timeout 100 sh -c 'echo re\"\"ady; exec sleep 100'");
    terminal.see("ready");
    terminal.press("\u{3}");
    terminal.see_status(130);
    assert_eq!(keys(&servers), 0);
}

/// A shell script's background processes ignore Ctrl-C, so they outlive it and keep the lock.
#[test]
fn wait_for_descendants_can_be_suspended_and_ended() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("descendants", &servers) else { return };
    terminal.enter("$Q run r -c '(echo >ready; exec sleep 100) & echo $! >worker; wait'");
    terminal.scratch.line("ready");
    let worker = terminal.scratch.pid("worker");
    terminal.press("\u{3}");
    terminal.see("keeping the lock");
    terminal.press("\u{1a}");
    terminal.see("Stopped");
    eventually("the worker to stop", || state(worker) == Some('T'));
    terminal.enter("fg");
    eventually("the worker to continue", || state(worker) == Some('S'));
    assert_eq!(keys(&servers), 1);
    terminal.press("\u{3}");
    terminal.see_status(130);
    assert!(!is_running(worker));
    assert_eq!(keys(&servers), 0);
}

#[test]
fn ctrl_c_fails_a_job_whose_background_process_it_ends() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("leftovers", &servers) else { return };
    terminal.enter("$Q run --at-least 1h --release-on-failure r sh -c 'sleep 600 &'");
    terminal.see("keeping the lock");
    terminal.press("\x03");
    terminal.see_status(130);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn job_control_suspends_and_resumes_the_command() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("suspended", &servers) else { return };
    // Nest two locks, and start a child in its own process group.
    terminal.enter(
        "$Q run a -- $Q run b -c 'timeout 100 sh -c \"echo \\$\\$ >other; exec sleep 100\" & \
         echo $PPID >us; echo $$ >command; echo re\"\"ady; read a; echo got $a; exit 5'",
    );
    terminal.see("ready");
    let all = ["us", "command", "other"].map(|name| terminal.scratch.pid(name));
    terminal.press("\u{1a}");
    terminal.see("Stopped");
    assert_eq!(all.map(state), [Some('T'); 3]);
    terminal.enter("fg");
    terminal.enter("1");
    terminal.see("got 1");
    kill_process(all[2], Signal::KILL).unwrap();
    terminal.see_status(5);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn a_waiter_is_suspended_and_continued() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("waiter", &servers) else { return };
    let holder = start(&mut run(&servers, &["r", "--", "sleep", "100"]));
    wait_until_held(&servers);
    terminal.enter("sh -c 'echo $$ >us; exec $Q run r -- echo g\"\"ot it'");
    eventually("it to listen", || listens(terminal.scratch.pid("us")));
    terminal.press("\u{1a}");
    terminal.see("Stopped");
    // The release would grant the lock to an offer that is less than half a second old.
    thread::sleep(ms(550));
    holder.signal(Signal::TERM);
    holder.output();
    eventually("its call to lapse", || servers[0].get("r").unwrap().is_none());
    terminal.enter("fg");
    terminal.see("got it");
    terminal.see_status(0);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn suspension_beyond_the_ttl_loses_the_lock() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("overslept", &servers) else { return };
    terminal
        .enter("$Q run -t 2 r -c 'echo $$ >command; echo re\"\"ady; while :; do sleep 0.05; done'");
    terminal.see("ready");
    let command = terminal.scratch.pid("command");
    terminal.press("\u{1a}");
    terminal.see("Stopped");
    eventually("the lock to run out", || keys(&servers) == 0);
    terminal.enter("fg");
    terminal.see_status(75);
    assert!(!is_running(command));
    terminal.see("the TTL ran out before the lock was extended or released; terminating");
}

#[test]
fn watch_redraws_its_countdown_in_place() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("live", &servers) else { return };
    terminal.enter("$Q run r -- $Q watch r");
    terminal.see("\u{1b}[A\u{1b}[2K");
    terminal.press("\u{3}");
    terminal.see_status(130);
    let shown = terminal.seen();
    // Every line after the first overwrites the previous one.
    assert_eq!(shown.matches("held by").count(), shown.matches("\u{1b}[A\u{1b}[2K").count() + 1);
}

/// A background read from the terminal stops the whole process group, including quorlock.
#[test]
fn background_command_stops_until_it_gets_the_terminal() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("background", &servers) else { return };
    // Make the shell report stopped jobs immediately.
    terminal.enter("set -b");
    terminal.enter("$Q run r -c 'echo $PPID >us; echo $$ >command; read a; echo got $a' &");
    let all = ["us", "command"].map(|name| terminal.scratch.pid(name));
    terminal.see("Stopped");
    assert_eq!(all.map(state), [Some('T'); 2]);
    terminal.enter("fg");
    terminal.enter("1");
    terminal.see("got 1");
    terminal.see_status(0);
}

/// With `tostop`, a message could stop quorlock while the command keeps running.
#[test]
fn messages_do_not_stop_a_background_run_with_tostop() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("tostop", &servers) else { return };
    terminal.enter("stty tostop");
    terminal.enter("$Q run -v r -c 'echo done >done' &");
    assert_eq!(terminal.scratch.line("done"), "done");
    terminal.enter("wait");
    terminal.see_status(0);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn waiter_on_a_terminal_names_the_holder() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("waiter", &servers) else { return };
    terminal.enter("$Q acquire -t 10m r; $Q run r true");
    terminal.see("waiting for \"r\": held by ");
    terminal.press("\u{3}");
    terminal.see("interrupted");
}

#[test]
fn job_control_suspends_and_resumes_the_session_of_su() {
    let servers = servers(1);
    let Some(mut terminal) = Terminal::start("su", &servers) else { return };
    if !switched_user::prepare(&terminal.scratch) {
        return;
    }
    let su = switched_user::SU;
    terminal.enter(&format!(r#"$Q run r -c '{su} "echo \$\$ >pid; exec sleep 100"; exit 5'"#));
    let worker = terminal.scratch.pid("pid");
    terminal.press("\u{1a}");
    terminal.see("Stopped");
    eventually("the worker to stop", || state(worker) == Some('T'));
    terminal.enter("fg");
    eventually("the worker to continue", || state(worker) == Some('S'));
    kill_process(worker, Signal::KILL).unwrap();
    terminal.see_status(5);
}
