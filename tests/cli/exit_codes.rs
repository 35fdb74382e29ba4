//! Exit codes and diagnostics of `quorlock run`, and its use of stdout and stderr.

use quorlock::testing::Proxy;
use test_support::proxy::{Accept, Plan};

use crate::*;

#[test]
fn exit_code_of_the_command_is_passed_on() {
    let servers = servers(1);
    for (line, expected) in [("exit 0", 0), ("exit 3", 3), ("exit 255", 255)] {
        assert_code(&output(&mut run(&servers, &["r", "-c", line])), expected);
        assert_eq!(keys(&servers), 0);
    }
}

/// Shells and supervisors distinguish a signal from an exit code.
#[test]
fn fatal_signal_of_the_command_is_reraised() {
    let servers = servers(1);
    for signal in [Signal::KILL, Signal::TERM, Signal::INT, Signal::PIPE, Signal::SEGV] {
        let line = format!("kill -{} $$", signal.as_raw());
        let output = output(&mut run(&servers, &["r", "-c", &line]));
        assert_ended_by(&output, signal);
        assert!(!std::os::unix::process::ExitStatusExt::core_dumped(&output.status));
        assert_eq!(keys(&servers), 0);
    }
}

#[test]
fn unexecutable_command_exits_with_126_or_127() {
    let servers = servers(1);
    let missing = output(&mut run(&servers, &["r", "--", "no-such-command"]));
    assert_code(&missing, 127);
    assert_eq!(
        stderr(&missing),
        "quorlock: cannot execute \"no-such-command\": No such file or directory (os error 2)\n"
    );
    assert_code(&output(&mut run(&servers, &["r", "--", "/etc/passwd"])), 126);
    assert_code(&output(&mut run(&servers, &["r", "--", ""])), 127);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn stdout_belongs_to_the_command() {
    let servers = servers(3);
    let output = output(&mut run(&servers, &["-v", "r", "-c", "echo out; echo err >&2"]));
    assert_code(&output, 0);
    assert_eq!(stdout(&output), "out\n");
    let ours = stderr(&output).lines().filter(|line| *line != "err");
    let ours: Vec<_> = ours.collect();
    assert!(ours[0].starts_with("quorlock: locked in "), "{ours:?}");
    assert!(ours.iter().all(|line| line.starts_with("quorlock: ")), "{ours:?}");
    // Without -v, a successful run prints nothing.
    let quiet = crate::output(&mut run(&servers, &["r", "--", "true"]));
    assert!(quiet.stderr.is_empty(), "{quiet:?}");
}

#[test]
fn quiet_prints_only_usage_and_exec_errors() {
    let servers = servers(2); // An even number causes a warning.
    let _holder = start(&mut run(&servers, &["r", "--", "sleep", "600"]));
    wait_until_held(&servers);
    for (args, code, said) in [
        (&["-q", "-v", "other", "true"][..], 0, false),
        (&["-q", "-n", "r", "true"], 1, false),
        (&["-q", "-t", "5ms", "r", "true"], 64, true),
        (&["-q", "other", "no-such-command"], 127, true),
    ] {
        let output = output(&mut run(&servers, args));
        assert_code(&output, code);
        assert_eq!(!output.stderr.is_empty(), said, "{output:?}");
    }
}

#[test]
fn every_form_of_a_command_runs() {
    let servers = servers(1);
    let plain = output(&mut run(&servers, &["r", "--", "echo", "a  b", "-n", "--", "$HOME"]));
    assert_eq!(stdout(&plain), "a  b -n -- $HOME\n");
    let bare = output(&mut run(&servers, &["r", "echo", "a  b", "-n", "--", "$HOME"]));
    assert_eq!(stdout(&bare), "a  b -n -- $HOME\n");
    let dashed = output(&mut run(&servers, &["--", "-x", "--", "printenv", "QUORLOCK_RESOURCE"]));
    assert_eq!(stdout(&dashed), "-x\n");
    let shell = output(&mut run(&servers, &["r", "-c", "echo a  b | tr a c"]));
    assert_eq!(stdout(&shell), "c b\n");
}

#[test]
fn held_lock_exits_with_the_conflict_code() {
    let servers = servers(3);
    let holder = start(&mut run(&servers, &["r", "--", "sleep", "600"]));
    wait_until_held(&servers);
    // A try awaits the arbiter, so the order of replies would decide whether three refusals count.
    servers[2].pause().unwrap();
    for (args, expected) in [
        (&["-n", "r", "--", "true"][..], 1),
        (&["-w", "0", "r", "--", "true"], 1),
        (&["-E", "2", "-n", "r", "--", "true"], 2),
        (&["-E", "200", "-w", "2", "r", "--", "true"], 200),
    ] {
        // The paused node must stay pending. Its timeout would count as a vote, and would let the
        // "waiting for" message appear just as the wait ends.
        let variables = [("QUORLOCK_VERBOSE", "1"), ("QUORLOCK_CONNECT_TIMEOUT", "10s")];
        let refused = output(run(&servers, args).envs(variables));
        assert_code(&refused, expected);
        let message = stderr(&refused);
        assert!(message.starts_with("quorlock: cannot lock \"r\""), "{message}");
        assert!(message.contains("0 of 3 nodes granted, 2 refused (need 2)"), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
    servers[2].resume().unwrap();
    let allowed = output(&mut run(&servers, &["-E", "0", "-n", "r", "--", "true"]));
    assert_code(&allowed, 0);
    assert_eq!(stderr(&allowed), "", "cron would mail it");
    // A different resource or prefix is a different lock.
    assert_code(&output(&mut run(&servers, &["-n", "other", "--", "true"])), 0);
    assert_code(&output(&mut run(&servers, &["-n", "--key-prefix", "p/", "r", "--", "true"])), 0);
    holder.signal(Signal::TERM);
    assert_ended_by(&holder.output(), Signal::TERM);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn wait_lasts_for_the_given_duration() {
    let servers = servers(3);
    let holder = start(&mut run(&servers, &["r", "--", "sleep", "600"]));
    wait_until_held(&servers);
    let started = Instant::now();
    assert_code(&output(&mut run(&servers, &["-w", "2", "r", "--", "true"])), 1);
    // The last attempt ends at the deadline or slightly before it.
    assert!(started.elapsed() > Duration::from_millis(1900), "{:?}", started.elapsed());
    assert_eq!(keys(&servers), 3, "it is held as before");
    drop(holder);
}

#[test]
fn a_wait_ends_when_the_lock_is_free() {
    let servers = servers(3);
    let scratch = Scratch::new("free");
    let holder = start(&mut run(&servers, &["r", "-c", &scratch.until_end()]));
    wait_until_held(&servers);
    let waiter = start_waiting(&servers, &["r", "--", "true"]);
    scratch.end();
    assert_code(&holder.output(), 0);
    assert_code(&waiter.output(), 0);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn connect_timeout_allows_for_a_slow_node() {
    let servers = servers(1);
    servers[0].pause().unwrap();
    let given = start(&mut run(&servers, &["--connect-timeout", "60s", "-n", "r", "--", "true"]));
    assert_code(&output(&mut run(&servers, &["-n", "r", "--", "true"])), 69);
    servers[0].resume().unwrap();
    assert_code(&given.output(), 0);
}

#[test]
fn missing_quorum_exits_with_69() {
    let mut servers = servers(3);
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    for args in [&["-n", "r", "--", "true"][..], &["-w", "0.3", "r", "--", "true"]] {
        let output = output(&mut run(&servers, args));
        assert_code(&output, 69);
        // Each node that failed is named, with a reason.
        for server in &servers[..2] {
            let reason = format!("127.0.0.1:{}: ", server.port());
            assert!(stderr(&output).lines().all(|line| line.contains(&reason)), "{output:?}");
        }
    }
}

/// A silent node is detected after the connect timeout, and is not tried again after the wait.
#[test]
fn a_wait_for_silent_nodes_is_bounded() {
    let servers = servers(3);
    servers[0].pause().unwrap();
    servers[1].pause().unwrap();
    let output = output(&mut run(&servers, &["-w", "0.4", "r", "--", "true"]));
    assert_code(&output, 69);
    assert!(stderr(&output).contains("timed out"), "{output:?}");
}

/// The connect timeout in the node's URL makes the second attempt outlast the wait.
#[test]
fn wait_limit_cuts_short_a_repeated_attempt_to_connect() {
    let servers = servers(1);
    servers[0].pause().unwrap();
    let url = format!("{}?connect_timeout=4s", servers[0].tcp_url());
    let output = output(&mut quorlock(&["run", "--node", &url, "-w", "6", "r", "--", "true"]));
    assert_code(&output, 69);
    let last = stderr(&output).lines().last().unwrap();
    assert!(last.contains("timed out") && !last.contains(" in 4."), "{output:?}");
}

/// The time that is left would allow 8 s between two connections.
#[test]
fn long_wait_ends_soon_after_a_silent_port_is_served() {
    let servers = servers(1);
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.script(|number| if number < 6 { Plan::silent() } else { Plan::default() });
    let started = Instant::now();
    let mut command = quorlock(&["run", "--node", &proxy.url(), "-w", "600", "r", "--", "true"]);
    assert_code(&output(command.env("QUORLOCK_CONNECT_TIMEOUT", "1s")), 0);
    assert!(started.elapsed().as_secs() < 20, "{:?}", started.elapsed());
}

/// Doubling the time for each handshake would start the fifth after about 13 s.
#[test]
fn silent_port_gets_another_connection_before_the_wait_ends() {
    let servers = servers(1);
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.script(|number| if number < 4 { Plan::silent() } else { Plan::default() });
    let mut command = quorlock(&["run", "--node", &proxy.url(), "-w", "11", "r", "--", "true"]);
    assert_code(&output(command.env("QUORLOCK_CONNECT_TIMEOUT", "1s")), 0);
}

#[test]
fn wait_outlasts_an_outage() {
    let mut servers = servers(3);
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.set(Plan { accept: Accept::Reset, ..Plan::default() });
    servers[1].kill().unwrap();
    let nodes = [proxy.url(), servers[1].tcp_url(), servers[2].tcp_url()].join(",");
    let scratch = Scratch::new("outage");
    let mut command = quorlock(&["run", "-w", "600", "r", "--", "echo", "done"]);
    let waiter = start_telling(command.env("QUORLOCK_NODES", nodes), &scratch);
    scratch.wait_until_told("trying again");
    // Each try connects about five times.
    let before = proxy.connections();
    eventually("more tries", || proxy.connections() > before + 12);
    proxy.heal().unwrap();
    let output = waiter.output();
    assert_code(&output, 0);
    assert_eq!(stdout(&output), "done\n");
    // The message appears once, regardless of the number of retries.
    assert_eq!(scratch.told().matches("trying again").count(), 1, "{}", scratch.told());
}

/// The number of retries does not affect the number of messages.
#[test]
fn wait_prints_each_failure_reason_once() {
    let mut servers = servers(3);
    for server in servers.iter() {
        server.command(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    }
    let scratch = Scratch::new("refusing");
    // A connect timeout would use up the one message about unreachable nodes.
    let args = ["--connect-timeout", "60", "--restart-guard", "off", "r", "--", "echo", "done"];
    let waiter = start_telling(&mut run(&servers, &args), &scratch);
    scratch.wait_until_told("trying again");
    assert!(scratch.told().starts_with("quorlock: no quorum: "), "{}", scratch.told());
    assert!(scratch.told().contains("OOM command not allowed"), "{}", scratch.told());
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    eventually("the other reason", || scratch.told().lines().count() == 2);
    let name = servers[0].tcp_url().replace("redis://", "");
    assert!(scratch.told().lines().last().unwrap().contains(&name), "{}", scratch.told());
    servers[2].command(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
    servers[0].restart(Data::Wipe).unwrap();
    let output = waiter.output();
    assert_code(&output, 0);
    assert_eq!(stdout(&output), "done\n");
    assert_eq!(scratch.told().matches("trying again").count(), 2, "{}", scratch.told());
}

#[test]
fn wait_reports_quarantined_nodes_once() {
    let servers = servers(3);
    let scratch = Scratch::new("young");
    let args = ["--restart-guard", "always", "-t", "1h", "r", "--", "true"];
    let waiter = start_telling(&mut run(&servers, &args), &scratch);
    scratch.wait_until_told("quarantined for another");
    waiter.signal(Signal::TERM);
    assert_ended_by(&waiter.output(), Signal::TERM);
    assert_eq!(scratch.told().matches("trying again").count(), 1, "{}", scratch.told());
}

/// A wrong password is a permanent error, so waiting is pointless.
#[test]
fn refused_credentials_end_the_wait() {
    let servers = servers(3);
    for server in &servers[..2] {
        server.command(&["CONFIG", "SET", "requirepass", "correct-horse"]).unwrap();
    }
    let output = output(&mut run(&servers, &["r", "--", "true"]));
    assert_code(&output, 69);
    assert_eq!(stderr(&output).matches("NOAUTH").count(), 2, "{output:?}");
}

#[test]
fn restart_guard_always_quarantines_new_nodes() {
    let servers = servers(3);
    let args = ["--restart-guard", "always", "-t", "4m", "--no-wait", "r", "--", "true"];
    let first = output(&mut run(&servers, &args));
    assert_code(&first, 69);
    assert!(stderr(&first).contains("quarantined for another"), "{first:?}");
    // The quarantine ends after the longest TTL.
    let args = ["--restart-guard", "always", "-t", "3s", "--wait", "600", "r", "--", "true"];
    assert_code(&output(&mut run(&servers, &args)), 0);
    let args = ["--ttl-max", "1s", "-t", "3s", "r", "--", "true"];
    let refused = output(&mut run(&servers, &args));
    assert_code(&refused, 64);
    assert!(stderr(&refused).contains("ttl_max: 1s is less than the ttl, 3s"), "{refused:?}");
}

#[test]
fn node_that_denies_info_causes_one_warning() {
    let mut servers = servers(3);
    if features::lacks(&servers[1], features::ACL) {
        return;
    }
    servers[1].command(&["ACL", "SETUSER", "default", "-info"]).unwrap();
    servers[0].kill().unwrap(); // The quorum now needs both other nodes.
    let said = output(&mut run(&servers, &["r", "--", "true"]));
    assert_code(&said, 0);
    let name = servers[1].tcp_url().replace("redis://", "");
    assert_eq!(
        stderr(&said),
        format!(
            "quorlock: warning: {name} rejects INFO, so quorlock cannot detect its restarts; grant +info to the ACL user\n"
        )
    );
}

#[test]
fn node_that_evicts_keys_causes_one_warning() {
    let mut servers = servers(3);
    for (name, value) in [("maxmemory-policy", "allkeys-lru"), ("maxmemory", "100mb")] {
        servers[2].command(&["CONFIG", "SET", name, value]).unwrap();
    }
    servers[0].kill().unwrap(); // The quorum now needs both other nodes.
    let said = output(&mut run(&servers, &["--restart-guard", "off", "r", "--", "true"]));
    assert_code(&said, 0);
    let name = servers[2].tcp_url().replace("redis://", "");
    assert_eq!(
        stderr(&said),
        format!(
            "quorlock: warning: {name} evicts keys when its memory is full, which can delete a held \
             lock; see `quorlock check`\n"
        )
    );
}

#[test]
fn run_succeeds_with_a_failed_minority() {
    let mut servers = servers(3);
    servers[0].kill().unwrap();
    assert_code(&output(&mut run(&servers, &["-n", "r", "--", "true"])), 0);
    servers[0].restart(Data::Wipe).unwrap();
    servers[1].pause().unwrap();
    let output = output(&mut run(&servers, &["-n", "-v", "r", "--", "true"]));
    assert_code(&output, 0);
    servers[1].resume().unwrap();
}
