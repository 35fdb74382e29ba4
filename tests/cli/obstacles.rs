//! Obstacles that waiting does not remove: other data in a key, and a long minimum hold.

use test_support::on_all;

use crate::*;

const KINDS: [&[&str]; 5] =
    [&["r"], &["-s", "r"], &["--permits=2", "r"], &["--fencing", "r"], &["-rOWN", "-rr"]];

#[track_caller]
fn assert_names_the_key(refused: &Output) {
    assert_eq!((refused.status.code(), stdout(refused)), (Some(64), ""), "{refused:?}");
    assert!(stderr(refused).contains("the key \"p/r\" is not a lock on 2 of 3"), "{refused:?}");
}

/// Covers fault S13.
#[test]
fn other_data_is_an_error_for_every_kind_and_wait() {
    let servers = servers(3);
    let writes: [&[&[&str]]; 2] =
        [&[&["HSET", "p/r", "a", "b"]], &[&["RPUSH", "p/r", "a"], &["EXPIRE", "p/r", "3600"]]];
    for commands in writes {
        commands.iter().for_each(|command| on_all(&servers[..2], command));
        for kind in KINDS {
            let jobs = ["-n", "-w0.05", "-w1h", "-t1m"].map(|wait| {
                let mut job = run(&servers, &["--key-prefix=p/", "-q", "-E0", wait]);
                // If the jobs shared their free resource, it could be the cause of a conflict.
                let kind = kind.iter().map(|arg| arg.replace("OWN", &format!("free{wait}")));
                start(job.args(kind).args(["echo", "ran"]))
            });
            jobs.map(Running::output).iter().for_each(assert_names_the_key);
        }
        let args = ["acquire", "--key-prefix=p/", "-t1m", "-n", "-E0", "r"];
        assert_names_the_key(&output(&mut quorlock_on(&servers, &args)));
        on_all(&servers, &["FLUSHALL"]);
    }
}

#[test]
fn other_data_that_replaces_a_holder_ends_the_wait() {
    let servers = servers(3);
    on_all(&servers[..2], &["SET", "p/r", "holder", "EX", "600"]);
    let waiter = start_waiting(&servers, &["--key-prefix=p/", "-w1h", "r", "echo", "ran"]);
    on_all(&servers[..2], &["EVAL", "redis.call('DEL', 'p/r') redis.call('SADD', 'p/r', 1)", "0"]);
    assert_names_the_key(&waiter.output());
}

/// The default locks of redis-py and python-redis-lock are such keys.
#[test]
fn key_without_an_expiry_is_awaited_but_is_no_conflict() {
    const CAUSE: &str = "the key \"r\" never expires on 2 of 3 nodes";
    let servers = servers(3);
    for (value, kind) in
        ["3f1c9a7e5b2d", ""].into_iter().flat_map(|it| KINDS.map(|kind| (it, kind)))
    {
        on_all(&servers[..2], &["SET", "r", value]);
        let job = |wait| {
            let mut job = run(&servers, &["-E0", wait]);
            job.args(kind.iter().map(|arg| arg.replace("OWN", &format!("free{wait}"))));
            job.args(["echo", "ran"]);
            job
        };
        let scratch = Scratch::new("no-expiry");
        let waiter = start_telling(&mut job("-w1h"), &scratch);
        for refused in ["-n", "-w0.3"].map(|wait| start(&mut job(wait))).map(Running::output) {
            assert_eq!((refused.status.code(), stdout(&refused)), (Some(64), ""), "{refused:?}");
            assert!(stderr(&refused).contains(CAUSE), "{refused:?}");
        }
        scratch.wait_until_told(CAUSE);
        on_all(&servers[..2], &["DEL", "r"]);
        assert_eq!(stdout(&waiter.output()), "ran\n");
        assert_eq!(scratch.told().matches("another library's lock or other data").count(), 1);
    }
}

#[test]
fn other_data_on_a_minority_is_no_obstacle() {
    let servers = servers(3);
    servers[0].command(&["HSET", "r", "a", "b"]).unwrap();
    assert_code(&output(&mut run(&servers, &["--at-least=1h", "r", "true"])), 0);
    assert_code(&output(&mut run(&servers, &["-n", "r", "true"])), 1);
}

/// A host that kept waiting would outlast the test.
#[test]
fn other_data_on_a_minority_is_an_error_while_another_node_is_down() {
    let mut servers = servers(3);
    servers[0].command(&["HSET", "r", "a", "b"]).unwrap();
    servers[1].kill().unwrap();
    for wait in ["-n", "-w1h"] {
        let refused = output(&mut run(&servers, &["-E0", wait, "r", "true"]));
        assert_code(&refused, 64);
        assert!(stderr(&refused).contains("is not a lock on 1 of 3"), "{refused:?}");
    }
    // The holder may have the node that does not answer.
    servers[2].command(&["SET", "r", "holder", "EX", "600"]).unwrap();
    assert_code(&output(&mut run(&servers, &["-n", "r", "true"])), 1);
}

#[test]
fn waiting_and_late_hosts_give_up_behind_a_minimum_hold() {
    let settings = [("WAIT_QUEUE", "true"), ("WAIT_QUEUE", "false"), ("TRACKING", "false")];
    for (name, value) in settings {
        let (servers, scratch) = (servers(3), Scratch::new("finished"));
        let job = format!("echo ran; echo > {}; {}", scratch.text("up"), scratch.until_end());
        let host = || {
            let mut host = run(&servers, &["-w30m", "-t10m", "-E0", "--at-least=1h", "r", "-c"]);
            start(host.arg(&job).env(format!("QUORLOCK_{name}"), value))
        };
        let first = host();
        scratch.line("up");
        let others = [(); 4].map(|()| host());
        eventually("all have seen the job", || calls(&servers[0], &["getrange"]) >= 4);
        scratch.end();
        assert_eq!(stdout(&first.output()), "ran\n");
        for ended in others.into_iter().chain([host()]).map(Running::output) {
            assert_eq!((ended.status.code(), stdout(&ended), stderr(&ended)), (Some(0), "", ""));
        }
    }
}

#[test]
fn minimum_hold_ends_the_wait_of_every_kind_that_it_blocks() {
    let servers = servers(3);
    let cases: [(&[&str], &[&str]); 5] = [
        (&["a"], &["-s", "a"]),
        (&["-s", "b"], &["b"]),
        (&["--permits=1", "c"], &["--permits=1", "c"]),
        (&["d"], &["-rfree", "-rd"]),
        (&["-re", "-rf"], &["f"]),
    ];
    for (held, wanted) in cases {
        assert_code(&output(run(&servers, &["--at-least=1h"]).args(held).arg("true")), 0);
        let refused = output(run(&servers, &["-w30m"]).args(wanted).arg("true"));
        assert_code(&refused, 1);
        assert!(stderr(&refused).contains("finished (minimum hold)"), "{refused:?}");
    }
}

#[test]
fn wait_goes_on_while_the_lock_can_become_free() {
    let servers = servers(1);
    assert_code(&output(&mut run(&servers, &["--at-least=2s", "short", "true"])), 0);
    assert_code(&output(&mut run(&servers, &["-w30m", "short", "true"])), 0);
    // The script's permit outlasts the wait too, but the script can release it.
    assert_code(&output(&mut run(&servers, &["--permits=2", "--at-least=1h", "r", "true"])), 0);
    let script = output(&mut quorlock_on(&servers, &["acquire", "--permits=2", "-t2h", "r"]));
    let waiter = start(&mut run(&servers, &["--permits=2", "-w30m", "r", "true"]));
    eventually("it waits", || is_queued(&servers[0]));
    std::thread::sleep(Duration::from_millis(1500));
    assert_code(&output(&mut quorlock_on(&servers, &["release", stdout(&script)])), 0);
    assert_code(&waiter.output(), 0);
}
