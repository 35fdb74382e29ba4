//! `--report`: the machine-readable outcome of a run.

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
    for place in ["/dev/stdout", "/dev/stderr", &scratch.text("log"), "/proc/report"] {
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
