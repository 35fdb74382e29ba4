//! Runs the `worker` example and checks that the paused worker's write is rejected.

use std::process::Command;

use crate::folder;

#[test]
fn a_worker_that_was_paused_overwrites_nothing() {
    let database = folder("worker").join("orders.db");
    let output = Command::new(env!("CARGO_BIN_EXE_worker")).arg(database).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        String::from_utf8(output.stdout).unwrap(),
        "ann holds the lock and is paused\n\
         ann resumes and writes\n\
         the write is rejected: its fencing token is stale\n\
         order 42 is shipped by bob\n"
    );
}
