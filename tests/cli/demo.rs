//! `quorlock demo`, which verifies its own steps and fails if one goes wrong.

use std::collections::HashMap;

use crate::*;

#[test]
fn demo_succeeds() {
    for nodes in ["3", "5"] {
        let output = output(&mut quorlock(&["demo", "--nodes", nodes]));
        assert_code(&output, 0);
        assert!(output.stderr.is_empty(), "{output:?}");
        assert!(stdout(&output).contains("no key is left on any server"), "{output:?}");
    }
}

#[test]
fn an_interrupted_demo_leaves_no_server_behind() {
    if Command::new("ps").output().is_err() {
        return println!("skipped: there is no `ps`");
    }
    let running = start(&mut quorlock(&["demo"]));
    let demo = Pid::from_child(running.child.as_ref().unwrap());
    eventually("servers to be started", || servers_of(demo) > 0);
    running.signal(Signal::INT);
    assert_ended_by(&running.output(), Signal::INT);
    assert_eq!(servers_of(demo), 0);
}

/// Returns the number of descendants of `ancestor`.
fn servers_of(ancestor: Pid) -> usize {
    let table = Command::new("ps").args(["-A", "-o", "pid=", "-o", "ppid="]).output().expect("ps");
    assert_code(&table, 0);
    let row = |line: &str| {
        let (pid, parent) = line.trim().split_once(' ')?;
        Some((pid.parse().ok()?, parent.trim().parse().ok()?))
    };
    let parents: HashMap<i32, i32> = stdout(&table).lines().filter_map(row).collect();
    // On macOS and the BSDs, process 0 is its own parent.
    let parent = |pid: i32| parents.get(&pid).copied().filter(|&parent| parent != pid);
    parents
        .keys()
        .filter(|&&pid| {
            let mut line = std::iter::successors(parent(pid), |&pid| parent(pid));
            line.any(|pid| pid == Pid::as_raw(Some(ancestor)))
        })
        .count()
}
