//! `--report`: the machine-readable outcome of a run.

use std::os::{
    fd::OwnedFd,
    unix::{
        fs::{FileTypeExt, MetadataExt, symlink},
        net::UnixStream,
    },
};

use serde_json::Value;

use crate::{json_examples::is_like, *};

/// Reads the report, checks its shape and asserts that no draft file remains.
#[track_caller]
fn report(scratch: &Scratch) -> Value {
    let text = fs::read_to_string(scratch.path("report")).expect("a report");
    let report = serde_json::from_str(&text).expect("JSON");
    let example = json_examples::example("run");
    assert!(is_like(&report, &example), "{report:#}\nis not like\n{example:#}");
    let drafts = fs::read_dir(scratch.path("")).expect("a folder").flatten();
    assert_eq!(
        drafts.filter(|entry| entry.file_name().to_string_lossy().contains("draft")).count(),
        0
    );
    report
}

#[track_caller]
fn assert_told(
    report: &Value,
    outcome: &str,
    code: Option<u8>,
    signal: Option<i32>,
    lost: Option<&str>,
) {
    let told = ["outcome", "exit_code", "signal", "lost"].map(|key| report[key].clone());
    let expected: [Value; 4] = [outcome.into(), code.into(), signal.into(), lost.into()];
    assert_eq!(told, expected, "{report:#}");
}

fn votes(report: &Value) -> Vec<&str> {
    let votes = report["votes"].as_array().expect("votes").iter();
    votes.map(|vote| vote["vote"].as_str().expect("a vote")).collect()
}

#[test]
fn report_records_every_outcome() {
    let mut servers = servers(3);
    let scratch = Scratch::new("report");
    let file = scratch.text("report");
    let telling =
        |servers: &Servers, args: &[&str]| run(servers, &[&["--report", &file], args].concat());

    assert_code(&output(&mut telling(&servers, &["r", "-c", "exit 3"])), 3);
    let ended = report(&scratch);
    assert_told(&ended, "ended", Some(3), None, None);
    assert_eq!(ended["resource"], "r");
    assert!(votes(&ended).iter().filter(|vote| **vote == "granted").count() >= 2, "{ended:#}");
    assert!(ended["waited_secs"].as_f64() > Some(0.0) && ended["held_secs"].as_f64() > Some(0.0));

    let line = format!("echo >{}; exec sleep 600", scratch.text("on"));
    let killed = start(&mut telling(&servers, &["r", "-c", &line]));
    scratch.line("on");
    assert_told(&report(&scratch), "ended", Some(3), None, None); // Still the old report.
    assert_code(&output(&mut telling(&servers, &["-n", "-E", "69", "r", "true"])), 69);
    let taken = report(&scratch);
    assert_told(&taken, "taken", Some(69), None, None);
    assert!(taken["held_secs"].is_null() && votes(&taken).contains(&"refused"), "{taken:#}");
    let waiting = start_waiting(&servers, &["--report", &file, "r", "true"]);
    waiting.signal(Signal::INT);
    assert_ended_by(&waiting.output(), Signal::INT);
    assert_told(&report(&scratch), "interrupted", None, Some(2), None);
    killed.signal(Signal::TERM);
    assert_ended_by(&killed.output(), Signal::TERM);
    assert_told(&report(&scratch), "ended", None, Some(15), None);

    fs::remove_file(scratch.path("on")).expect("a file");
    let lost = start(&mut telling(&servers, &["-t", "3", "r", "-c", &line]));
    scratch.line("on");
    servers.iter().for_each(|server| drop(server.command(&["DEL", "r"]).expect("an answer")));
    assert_code(&lost.output(), 75);
    assert_told(&report(&scratch), "lost", Some(75), None, Some("refused"));

    assert_code(&output(&mut telling(&servers, &["--max-hold", "0.1", "r", "sleep", "600"])), 75);
    assert_told(&report(&scratch), "lost", Some(75), None, Some("max-hold"));

    servers[0].kill().expect("it ends");
    servers[1].kill().expect("it ends");
    assert_code(&output(&mut telling(&servers, &["-n", "r", "true"])), 69);
    let none = report(&scratch);
    assert_told(&none, "no-quorum", Some(69), None, None);
    assert_eq!(votes(&none), ["not-sent", "not-sent", "pending"]);
    assert!(none["votes"][0]["error"].as_str().expect("a reason").contains("refused"), "{none:#}");
}

/// The report replaces the file, so the command's own output to it would be lost.
#[test]
fn unusable_report_path_is_a_usage_error() {
    let servers = servers(1);
    let scratch = Scratch::new("place");
    let log = scratch.path("log");
    // The name leaves no room for the suffix of a draft, so even root cannot write the report.
    let unwritable = scratch.text(&"x".repeat(255));
    let [out, err] = [1, 2].map(|descriptor| link_to_descriptor(&scratch, descriptor));
    for place in [&out, &err, &scratch.text("log"), &unwritable] {
        let outputs = [(); 2].map(|()| fs::File::options().create(true).append(true).open(&log));
        let [stdout, stderr] = outputs.map(|output| output.expect("a file"));
        let mut command = run(&servers, &["--report", place, "r", "echo", "ran"]);
        let child = command.stdout(stdout).stderr(stderr).spawn().expect("quorlock starts");
        assert_code(&Running { child: Some(child) }.output(), 64);
    }
    let told = fs::read_to_string(&log).expect("text");
    assert_eq!(told.matches("must be a regular file").count(), 3, "{told}");
    assert!(!told.contains("ran"), "{told}");
}

/// Creates a link like `/dev/stdout`. A fault could destroy the system's own link.
fn link_to_descriptor(scratch: &Scratch, descriptor: u8) -> String {
    let folder = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    let link = scratch.text(&format!("fd{descriptor}"));
    symlink(format!("{folder}/{descriptor}"), &link).expect("a link");
    link
}

fn is_fifo(scratch: &Scratch, name: &str) -> bool {
    fs::symlink_metadata(scratch.path(name)).is_ok_and(|file| file.file_type().is_fifo())
}

#[test]
fn report_follows_the_output_in_a_pipe_or_socket() {
    let (servers, scratch) = (servers(1), Scratch::new("pipe"));
    let link = link_to_descriptor(&scratch, 1);
    let command = || run(&servers, &["--report", &link, "r", "echo", "ran"]);
    let piped = output(&mut command());
    // systemd connects a service's output to a socket.
    let (ours, theirs) = UnixStream::pair().unwrap();
    assert!(command().stdout(OwnedFd::from(theirs)).status().unwrap().success());
    for text in [stdout(&piped), &std::io::read_to_string(ours).unwrap()] {
        let report = serde_json::from_str(text.strip_prefix("ran\n").unwrap()).expect(text);
        assert_told(&report, "ended", Some(0), None, None);
    }
    assert!(Path::new(&link).is_symlink());
}

#[test]
fn named_pipe_needs_a_reader() {
    let (servers, scratch) = (servers(1), Scratch::new("fifo"));
    let line = "quorlock run --report pipe r echo ran";
    let unread = output(&mut shell(&servers, &scratch, &format!("mkfifo pipe; {line}")));
    assert_code(&unread, 64);
    assert!(stderr(&unread).contains("no reader") && unread.stdout.is_empty(), "{unread:?}");
    let script = format!("cat pipe >report & if {line}; then wait; else kill $!; fi");
    output(&mut shell(&servers, &scratch, &script));
    assert_told(&report(&scratch), "ended", Some(0), None, None);
    assert!(is_fifo(&scratch, "pipe"));
}

#[test]
fn signal_ends_the_wait_for_a_full_pipe() {
    let (servers, scratch) = (servers(1), Scratch::new("full"));
    let (_unread, mut full) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    std::io::copy(&mut std::io::repeat(0), &mut full).unwrap_err();
    full.set_nonblocking(false).unwrap();
    let (link, job) = (link_to_descriptor(&scratch, 1), format!("echo >{}", scratch.text("ran")));
    let mut command = run(&servers, &["--report", &link, "r", "-c", &job]);
    let mut running = Running { child: command.stdout(OwnedFd::from(full)).spawn().ok() };
    scratch.line("ran");
    eventually("the release", || keys(&servers) == 0);
    eventually("the exit", || {
        running.signal(Signal::TERM);
        running.child.as_mut().unwrap().try_wait().unwrap().is_some()
    });
    assert_ended_by(&running.output(), Signal::TERM);
}

#[test]
fn links_lead_to_the_report_and_stay() {
    let (servers, scratch) = (servers(1), Scratch::new("links"));
    fs::create_dir(scratch.path("sub")).unwrap();
    let links =
        [("last", "sub/next"), ("sub/next", "../report"), ("loop", "loop"), ("bad", "no/x")];
    links.iter().for_each(|(link, target)| symlink(target, scratch.path(link)).unwrap());
    // The first run creates the file, and the second replaces it.
    for (link, code) in [("last", 0), ("last", 3), ("loop", 64), ("bad", 64)] {
        let job = format!("exit {}", code % 64);
        let ended = output(&mut run(&servers, &["--report", &scratch.text(link), "r", "-c", &job]));
        assert_code(&ended, code);
        assert!(links.iter().all(|(link, _)| scratch.path(link).is_symlink()), "{link}");
        assert_eq!(report(&scratch)["exit_code"], code.min(3));
    }
}

#[test]
fn link_or_pipe_that_appears_during_the_run_stays() {
    let (servers, scratch) = (servers(1), Scratch::new("late"));
    let script = "quorlock run --report a r ln -s x a && quorlock run --report b r mkfifo b";
    let ended = output(&mut shell(&servers, &scratch, script));
    assert_code(&ended, 0);
    assert!(scratch.path("a").is_symlink() && is_fifo(&scratch, "b"));
    assert_eq!(stderr(&ended).matches("cannot write the report").count(), 2, "{ended:?}");
}

#[test]
fn draft_overwrites_nothing() {
    let (servers, scratch) = (servers(1), Scratch::new("draft"));
    let script = "echo kept >data; ln -s data out.$$.draft; exec quorlock run --report out r true";
    assert_code(&output(&mut shell(&servers, &scratch, script)), 0);
    assert_eq!(fs::read_to_string(scratch.path("data")).unwrap(), "kept\n");
}

#[test]
fn private_report_stays_private() {
    let (servers, scratch) = (servers(1), Scratch::new("private"));
    let script = "umask 022; : >report; chmod 600 report; quorlock run --report report r true";
    assert_code(&output(&mut shell(&servers, &scratch, script)), 0);
    assert_eq!(report(&scratch)["exit_code"], 0);
    assert_eq!(fs::metadata(scratch.path("report")).unwrap().mode() & 0o777, 0o600);
}

#[test]
fn missing_directory_does_not_become_a_file() {
    let (servers, scratch) = (servers(1), Scratch::new("slash"));
    assert_code(&output(&mut shell(&servers, &scratch, "quorlock run --report new/ r true")), 64);
    assert!(!scratch.path("new").exists());
}

/// A container gets single files as mounts, possibly in a directory that it cannot write.
#[test]
#[cfg(target_os = "linux")]
fn mounted_file_is_overwritten() {
    let servers = servers(1);
    for mode in ["rw", "ro"] {
        let scratch = Scratch::new("mounted");
        fs::write(scratch.path("report"), "old ".repeat(1000)).unwrap();
        let mounted = |command| {
            let script = format!(
                "unshare -rm sh -ec 'mkdir -p dev; mount -t tmpfs none dev; : >dev/log
                mount --bind report dev/log; mount -o remount,bind,{mode} dev; {command}'"
            );
            output(&mut shell(&servers, &scratch, &script))
        };
        if !mounted("true").status.success() {
            return println!("skipped: there is no `unshare`, or no right to mount a file");
        }
        let ended = mounted("quorlock run --report dev/log r true; ls dev");
        assert_eq!((stdout(&ended), stderr(&ended)), ("log\n", ""));
        assert_told(&report(&scratch), "ended", Some(0), None, None);
    }
}
