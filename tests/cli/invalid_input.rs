//! Error messages for invalid arguments, variables and configuration files. A message gives the
//! input, the affected node if any, and the fix.
//!
//! Each error exits with code 64 before anything starts, so the tests need no server.

use crate::*;

/// Each case is an environment variable, the arguments and the expected message. `LONG` stands for
/// 300 letters and `CUT` for their truncated form.
const MISTAKES: &[(&str, &str, &str)] = &[
    // Nodes.
    (
        "",
        "run r true",
        "no nodes are configured; pass --node URL, set QUORLOCK_NODES, or create a configuration file (see quorlock config --help)",
    ),
    (
        "",
        "run -N http://a r true",
        "invalid node URL \"http://a\": the URL must start with redis://, rediss:// (TLS), redis+sentinel://, redis+cluster:// or unix:",
    ),
    (
        "",
        "run -N redis://:1 r true",
        "invalid node URL \"redis://:***\": the host is missing; use redis://HOST:PORT",
    ),
    (
        "",
        "run -N redis://a:99999 r true",
        "invalid node URL \"redis://a:99999\": the port must be a number from 1 to 65535",
    ),
    (
        "",
        "run -N redis://a/x r true",
        "invalid node URL \"redis://a/x\": the database must be a number, as in redis://HOST/2",
    ),
    (
        "",
        "run -N redis://me@a r true",
        "invalid node URL \"redis://***@a\": the password is missing or empty; use USER:PASSWORD@HOST, or :PASSWORD@HOST for the default user",
    ),
    (
        "",
        "run -N redis://a?connect_timeout=2 r true",
        "invalid node URL \"redis://a?connect_timeout=***\": a duration in a URL needs a unit, as in 500ms or 5s",
    ),
    (
        "",
        "run -N redis://LONG r true",
        "invalid node URL \"redis://CUT\": the host must be an IP address, or a name of ASCII letters, digits, hyphens and underscores",
    ),
    (
        "",
        "run -N redis://a -N redis://a:6379 r true",
        "node a:6379 is configured twice; remove the duplicate",
    ),
    (
        "",
        "run -N redis://a?node_timeout=2h r true",
        "a:6379: node_timeout: 7200s is out of range (1 ms to 60 s)",
    ),
    ("", "run -N rediss://a?cert=c r true", "a:6379: tls: `cert` and `key` must be given together"),
    (
        "QUORLOCK_NODES=10.0.0.1",
        "run r true",
        "QUORLOCK_NODES: invalid node URL \"***\": entry 1 of the list: the scheme is missing; use redis://10.0.0.1, or rediss://10.0.0.1 for TLS",
    ),
    (
        "QUORLOCK_NODES_FILE=/no/such",
        "run r true",
        "cannot read /no/such (QUORLOCK_NODES_FILE): No such file or directory (os error 2)",
    ),
    // Durations.
    (
        "",
        "run -N redis://a -t soon r true",
        "invalid value 'soon' for '--ttl <DURATION>': expected a duration such as 500ms, 30s, 1m30s or 1.5h[help]",
    ),
    (
        "",
        "run -N redis://a -t LONG r true",
        "invalid value 'CUT' for '--ttl <DURATION>': expected a duration such as 500ms, 30s, 1m30s or 1.5h[help]",
    ),
    (
        "",
        "run -N redis://a --ttl=LONG r true",
        "invalid value 'CUT' for '--ttl <DURATION>': expected a duration such as 500ms, 30s, 1m30s or 1.5h[help]",
    ),
    (
        "",
        "run -N redis://a -w -5 r true",
        "invalid value '-5' for '--wait <DURATION>': expected a duration such as 500ms, 30s, 1m30s or 1.5h[help]",
    ),
    (
        "",
        "run -N redis://a -w 2y r true",
        "invalid value '2y' for '--wait <DURATION>': unknown time unit; use ns, us, ms, s, m, h, d or w[help]",
    ),
    ("", "run -N redis://a -t 5ms r true", "ttl: 5ms is out of range (10 ms to 24 h)"),
    ("", "run -N redis://a --ttl-max 1s -t 3s r true", "ttl_max: 1s is less than the ttl, 3s"),
    (
        "",
        "run -N redis://a --connect-timeout 0 r true",
        "connect_timeout: 0ns is out of range (1 ms to 60 s)",
    ),
    (
        "",
        "run -N redis://a --at-least 32d r true",
        "--at-least 2764800s exceeds the limit of 31 days",
    ),
    (
        "",
        "check -N redis://a --watch 0",
        "invalid value '0' for '--watch <DURATION>': the duration must be greater than zero[help]",
    ),
    (
        "",
        "release -N redis://a nightly-report",
        "\"nightly-report\" is not a lock handle; pass the output of `quorlock acquire`, or use --force to release a lock by name",
    ),
    (
        "",
        "run -N redis://a --max-hold 0 r true",
        "invalid value '0' for '--max-hold <DURATION>': the duration must be greater than zero[help]",
    ),
    (
        "QUORLOCK_TTL=-10",
        "run -N redis://a r true",
        "invalid value \"-10\" for QUORLOCK_TTL: expected a duration such as 500ms, 30s, 1m30s or 1.5h",
    ),
    (
        "QUORLOCK_TTL=LONG",
        "run -N redis://a r true",
        "invalid value \"CUT\" for QUORLOCK_TTL: expected a duration such as 500ms, 30s, 1m30s or 1.5h",
    ),
    (
        "QUORLOCK_TTL=1e3",
        "run -N redis://a r true",
        "invalid value \"1e3\" for QUORLOCK_TTL: unknown time unit; use ns, us, ms, s, m, h, d or w",
    ),
    // Choices and numbers.
    (
        "",
        "run -N redis://a -E 256 r true",
        "invalid value '256' for '--conflict-exit-code <N>': expected a number from 0 to 255[help]",
    ),
    (
        "",
        "run -N redis://a --on-lost panic r true",
        "invalid value 'panic' for '--on-lost <ON_LOST>'\n  [possible values: kill, ignore][help]",
    ),
    (
        "QUORLOCK_RESTART_GUARD=on",
        "run -N redis://a r true",
        "invalid value \"on\" for QUORLOCK_RESTART_GUARD: expected one of off, after-change, always, trust-persisted, after-start",
    ),
    (
        "QUORLOCK_REPAIR=maybe",
        "run -N redis://a r true",
        "invalid value \"maybe\" for QUORLOCK_REPAIR: expected true or false",
    ),
    (
        "QUORLOCK_HAND_OVERS=few",
        "run -N redis://a r true",
        "invalid value \"few\" for QUORLOCK_HAND_OVERS: expected a whole number from 0 to 4294967295",
    ),
    (
        "",
        "demo --nodes many",
        "invalid value 'many' for '--nodes <N>': expected a number from 3 to 15[help]",
    ),
    // Names and files.
    (
        "",
        "run -N redis://a '' true",
        "invalid value '' for '[RESOURCE]': a resource cannot be empty[help]",
    ),
    (
        "",
        "run -N redis://a r:fencing-counter true",
        "invalid value 'r:fencing-counter' for '[RESOURCE]': the resource name ends in a suffix of quorlock's own keys, such as \":wait-queue\" or \":fencing-counter\"; choose another name[help]",
    ),
    (
        "",
        "run -N redis://a -r a -r '' true",
        "invalid value '' for '--resource <RESOURCE>': a resource cannot be empty[help]",
    ),
    (
        "",
        "run -N redis://a a -r b true",
        "the argument '[RESOURCE]' cannot be used with '--resource <RESOURCE>'[usage]",
    ),
    (
        "",
        "run -N redis://a -r a",
        "the following required arguments were not provided:\n  <COMMAND>...[usage]",
    ),
    (
        "",
        "run -N redis://a --shared -r a -r b true",
        "--shared takes one resource, but 2 were given",
    ),
    (
        "",
        "run -N redis://a --permits 0 r true",
        "invalid value '0' for '--permits <N>': expected a number from 1 to 100[help]",
    ),
    (
        "",
        "run -N redis://a --permits 2 --shared r true",
        "the argument '--permits <N>' cannot be used with '--shared'[usage]",
    ),
    (
        "QUORLOCK_FENCING=1",
        "run -N redis://a --permits 2 r true",
        "--permits cannot be used with --fencing (or QUORLOCK_FENCING), because semaphore permits have no fencing tokens",
    ),
    (
        "",
        "run -N redis://a --label LONG r true",
        "label: the value is 300 bytes long (at most 259)",
    ),
    (
        "QUORLOCK_LABEL=\u{e9}",
        "run -N redis://a r true",
        "label: \"\u{e9}\" must be printable ASCII without spaces",
    ),
    (
        "",
        "run -N redis://a --report . r true",
        "--report .: the report must be a regular file other than stdout or stderr, or a pipe",
    ),
    (
        "",
        "run -N redis://a --report /no/such/LONG r true",
        "--report /no/such/CUT: the directory does not exist",
    ),
    (
        "",
        "config -g a",
        "cannot use group \"a\": no configuration file was found; pass one with --config",
    ),
    (
        "",
        "config --config /no/such",
        "cannot read the configuration file /no/such: No such file or directory (os error 2)",
    ),
    // The command line itself.
    (
        "",
        "run -N redis://a r",
        "the following required arguments were not provided:\n  <COMMAND>...[usage]",
    ),
    (
        "",
        "run -N redis://a r -c x true",
        "the argument '-c <STRING>' cannot be used with '[COMMAND]...'[usage]",
    ),
    (
        "",
        "run -N redis://a -x --permits 2 r true",
        "the argument '--exclusive' cannot be used with '--permits <N>'[usage]",
    ),
    (
        "",
        "run -N redis://a -z true",
        "unexpected argument '-z' found\n\n  tip: to pass '-z' as a value, use '-- -z'[usage]",
    ),
    (
        "",
        "run -N redis://a --nod r true",
        "unexpected argument '--nod' found\n\n  tip: a similar argument exists: '--node'\n  tip: to pass '--nod' as a value, use '-- --nod'[usage]",
    ),
    (
        "",
        "status -N redis://a",
        "status needs a resource or --all; use one of:\n  quorlock status --all  # list all locks\n  quorlock status NAME   # show one lock",
    ),
    ("", "frob", "unrecognized subcommand 'frob'\n\nUsage: quorlock <COMMAND>[help]"),
    ("", "LONG", "unrecognized subcommand 'CUT'\n\nUsage: quorlock <COMMAND>[help]"),
];

const USAGE: &str = "

Usage: quorlock run [OPTIONS] [--] <RESOURCE> [--] <COMMAND> [ARG]...
       quorlock run [OPTIONS] <RESOURCE> -c <STRING>
       quorlock run [OPTIONS] -r <RESOURCE>... [--] <COMMAND> [ARG]...[help]";

const HELP: &str = "\n\nFor more information, try '--help'.";

#[test]
fn argument_and_variable_errors_explain_the_fix() {
    let long = "x".repeat(300);
    let mut wrong = Vec::new();
    for (environment, typed, said) in MISTAKES {
        let args = typed.replace("LONG", &long);
        let args: Vec<_> =
            args.split_whitespace().map(|arg| if arg == "''" { "" } else { arg }).collect();
        let mut command = quorlock(&args);
        command.envs(environment.replace("LONG", &long).split_once('='));
        let output = output(&mut command);
        // The message shows 100 characters, including any prefix.
        let before = ["redis://", "/no/such/"]
            .into_iter()
            .find(|before| said.contains(&format!("{before}CUT")));
        let cut = format!("{}…", "x".repeat(100 - before.map_or(0, str::len)));
        let said = said.replace("CUT", &cut).replace("[usage]", USAGE).replace("[help]", HELP);
        let found = (output.status.code(), stdout(&output), stderr(&output));
        if found != (Some(64), "", &format!("quorlock: {said}\n")) {
            wrong.push(format!("{environment} {typed}: {found:?}, expected {said:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Each case is a configuration file, the selected group and the expected message after the path.
const FILE_MISTAKES: &[(&str, &str, &str)] = &[
    ("[group.a]\nnodes = []\ntttl = '1s'\n", "", r#":3: unknown key "tttl"; did you mean ttl?"#),
    (
        "[group.a]\nKey-Prefix = 'a'\n",
        "",
        r#":2: unknown key "Key-Prefix"; did you mean key_prefix?"#,
    ),
    ("[group.a]\nwait = '5s'\n", "", r#":2: unknown key "wait"; did you mean timeout?"#),
    (
        "[group.a]\nfencing = true\n",
        "",
        r#":2: invalid value "true" for fencing: expected "off", "confirmed" or "one-round-trip""#,
    ),
    (
        "[group.a]\nquiet = true\n",
        "",
        r#":2: unknown key "quiet"; it cannot be set in the file; use --quiet or QUORLOCK_QUIET"#,
    ),
    (
        "[group.a]\npassword = 'hunter2'\n",
        "",
        r#":2: unknown key "password"; use password_file, or set QUORLOCK_PASSWORD"#,
    ),
    ("defaults = 'a'\n", "", r#":1: unknown key "defaults"; did you mean default?"#),
    (
        "nodes = ['redis://a']\n",
        "",
        r#":1: unknown key "nodes"; put nodes in a [group.NAME] table"#,
    ),
    ("[redis]\n", "", r#":1: unknown key "redis"; expected default or a [group.NAME] table"#),
    (
        "[group.a]\nttl = true\n",
        "",
        r#":2: invalid value "true" for ttl: expected a duration such as "30s", or a number of seconds"#,
    ),
    (
        "[group.a]\nttl = '1m30'\n",
        "",
        r#":2: invalid value "1m30" for ttl: the last number has no unit; add one, as in 1m30s"#,
    ),
    (
        "[group.a]\nrepair = 'redis://:hunter2@a'\n",
        "",
        r#":2: invalid value "***" for repair: expected true or false"#,
    ),
    (
        "[group.a]\nnodes = [\n'redis://:hunter2@a:x']",
        "",
        r#":3: invalid node URL "redis://***@a:***": the port must be a number from 1 to 65535"#,
    ),
    (
        "[group.a]\nnodes = 'redis://:hunter2@a'\n",
        "",
        r#":2: invalid value for "nodes": expected a list of URLs in brackets, as in ["redis://HOST"]"#,
    ),
    (
        "",
        "",
        r#": the file defines no group; add a [group.NAME] table with nodes = ["redis://HOST"]"#,
    ),
    (
        "[group.a]\n[group.b]\n",
        "",
        r#": the file defines several groups ("a", "b"); select one with --group, or set default in the file"#,
    ),
    ("[group.a]\n[group.b]\n", "c", r#": group "c" not found; the file defines "a", "b""#),
    ("[group.a]\nttl = 30s\n", "", r#":2: invalid value "30s" for ttl: put the value in quotes"#),
    (
        "[group.a]\nrestart_guard = true\n",
        "",
        r#":2: invalid value "true" for restart_guard: expected a string in quotes"#,
    ),
];

/// An error gives the path and, if it applies, the line.
#[test]
fn config_file_errors_give_the_location() {
    for &(text, args, said) in FILE_MISTAKES {
        let scratch = Scratch::new("mistakes");
        fs::write(scratch.path("quorlock.toml"), text).expect("a file");
        let path = scratch.text("quorlock.toml");
        let mut command = quorlock(&["config", "--config", &path]);
        command
            .args([args].iter().filter(|group| !group.is_empty()).flat_map(|group| ["-g", group]));
        let output = output(&mut command);
        assert_code(&output, 64);
        assert_eq!(stderr(&output), format!("quorlock: {path}{said}\n"), "{text}");
    }
}

#[test]
fn an_unknown_key_without_a_close_match_gets_no_suggestion() {
    let scratch = Scratch::new("mistakes");
    fs::write(scratch.path("quorlock.toml"), "[group.a]\ncolor = true\n").expect("a file");
    let output = output(&mut quorlock(&["config", "--config", &scratch.text("quorlock.toml")]));
    assert_code(&output, 64);
    assert!(stderr(&output).contains(r#""color"; the keys are nodes, groups, ca, "#), "{output:?}");
}
