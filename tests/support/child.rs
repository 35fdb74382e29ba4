//! Reruns a test in a child process, to isolate resource limits, signals and namespaces from the
//! other tests.

use std::{
    collections::BTreeSet,
    fs,
    process::{Command, Stdio},
    sync::Mutex,
};

/// The address that a namespace has besides loopback.
pub(crate) const NAMESPACE_ADDRESS: &str = "10.10.10.10";

const IN_CHILD: &str = "QUORLOCK_TEST_IN_CHILD";

/// Returns `true` if this process was started by a test that reruns itself.
pub fn is_child() -> bool {
    std::env::var_os(IN_CHILD).is_some()
}

/// Returns a command that reruns the calling test. It must be called on the test's own thread.
pub fn again() -> Command {
    prepared(Command::new(std::env::current_exe().unwrap()))
}

/// Like [`again`], but lets `wrapper`, such as `strace`, start the test.
pub fn again_under(mut wrapper: Command) -> Command {
    wrapper.arg(std::env::current_exe().unwrap());
    prepared(wrapper)
}

/// Reruns the calling test in a child process and calls `body` there. Panics if the child fails.
pub fn apart(body: impl FnOnce()) {
    if is_child() {
        return body();
    }
    succeeds(&mut again());
}

/// Reruns the calling test in new network and mount namespaces and calls `body` there as root.
/// Skips the test if namespaces are unavailable.
///
/// The namespace has a loopback interface and supports [`black_hole`].
pub fn in_namespace(body: impl FnOnce()) {
    if is_child() {
        set_up_namespace();
        ip("link add hole type veth peer name nothing");
        ip("link set hole up");
        ip("link set nothing up");
        return body();
    }
    if let Some(unshare) = unshare() {
        succeeds(&mut again_under(unshare));
    }
}

/// Brings up the loopback interface of a new namespace, and adds [`NAMESPACE_ADDRESS`].
pub(crate) fn set_up_namespace() {
    ip("link set lo up");
    ip(&format!("address add {NAMESPACE_ADDRESS}/32 dev lo"));
}

/// Returns a command that runs its arguments as root in new network and mount namespaces. Prints a
/// `skipped:` line instead if they are unavailable.
pub(crate) fn unshare() -> Option<Command> {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--net", "--mount"]);
    let run = |command: &mut Command| {
        command.stdout(Stdio::null()).stderr(Stdio::null()).status().map(|status| status.success())
    };
    for program in ["unshare", "ip"] {
        if run(Command::new(program).arg("-V")).is_err() {
            println!("skipped: there is no `{program}`");
            return None;
        }
    }
    // The probe runs in its own namespace, so it leaves no interface behind.
    let mut probe = Command::new("unshare");
    probe.args(["--map-root-user", "--net", "--mount", "ip", "link"]);
    probe.args(["add", "hole", "type", "veth", "peer", "name", "nothing"]);
    if !run(&mut probe).unwrap() {
        println!("skipped: the system lets us make no network namespace");
        return None;
    }
    Some(unshare)
}

/// Silently drops all packets to `address`, including those of existing connections.
pub fn black_hole(address: &str) {
    ip(&format!("route replace {address}/32 dev hole src {NAMESPACE_ADDRESS}"));
    // Route the packets to a neighbour that does not exist.
    ip(&format!("neighbour replace {address} lladdr 02:00:00:00:00:01 dev hole nud permanent"));
}

pub fn undo_black_hole(address: &str) {
    ip(&format!("route delete {address}/32 dev hole"));
}

/// Runs `ip` with these arguments, which must succeed.
pub fn ip(arguments: &str) {
    let output = Command::new("ip").args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "ip {arguments}: {output:?}");
}

/// Replaces the contents of `path` with `text` for this process and its children. Requires a mount
/// namespace.
pub fn overlay(path: &str, text: &str) {
    static LAID: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LAID.lock().unwrap().insert(path.into()) {
        let name = format!("quorlock{}-{}", path.replace('/', "-"), std::process::id());
        let own = std::env::temp_dir().join(name);
        fs::write(&own, "").unwrap();
        let mount = Command::new("mount").arg("--bind").arg(&own).arg(path).status();
        // The mount outlives the file name and ends with this process.
        fs::remove_file(&own).unwrap();
        assert!(mount.unwrap().success(), "{path}");
    }
    fs::write(path, text).unwrap();
}

fn prepared(mut command: Command) -> Command {
    // The test harness names each test's thread after the test.
    let thread = std::thread::current();
    let test = thread.name().expect("the test's own thread");
    command.args(["--exact", test, "--include-ignored", "--nocapture", "--test-threads", "1"]);
    command.env(IN_CHILD, test);
    command
}

/// Runs a test with `command`, which comes from [`again`]. Panics if that test fails.
pub fn succeeds(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let shown = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, stderr) = (shown(&output.stdout), shown(&output.stderr));
    assert!(output.status.success(), "{}\n{stdout}\n{stderr}", output.status);
    assert!(stdout.contains("1 passed"), "no such test: {stdout}");
    for (_, reason) in stdout.lines().filter_map(|line| line.split_once("skipped: ")) {
        println!("skipped: {reason}");
    }
}
