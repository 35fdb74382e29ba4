//! Error messages for invalid arguments, variables and configuration files. A message gives the
//! input, the affected node if any, and the fix.
//!
//! Each error exits with code 64 before anything starts, so the tests need no server.

use crate::*;

/// Each case is an environment variable, the arguments and the expected message. `LONG` stands for
/// 300 letters and `CUT` for their truncated form.
const MISTAKES: [(&str, &str, &str); 57] = [
    // Nodes.
    (
        "",
        "run r true",
        "no node is given: use --node URL, or set QUORLOCK_NODES, or write a file (quorlock config --help)",
    ),
    (
        "",
        "run -N http://a r true",
        "bad node URL \"http://a\": unknown scheme; it must begin with redis://, rediss://, valkey://, redis+sentinel://, redis+cluster:// or unix:",
    ),
    (
        "",
        "run -N redis://:1 r true",
        "bad node URL \"redis://:***\": the host is missing, as in redis://HOST:PORT",
    ),
    (
        "",
        "run -N redis://a:99999 r true",
        "bad node URL \"redis://a:99999\": the port is not a number from 1 to 65535",
    ),
    ("", "run -N redis://a/x r true", "bad node URL \"redis://a/x\": the database is not a number"),
    (
        "",
        "run -N redis://me@a r true",
        "bad node URL \"redis://***@a\": the password is missing or empty; one without a user is written as :pass@host or ?pass=pass",
    ),
    (
        "",
        "run -N redis://a?connect_timeout=2 r true",
        "bad node URL \"redis://a?***\": the unit of a duration is missing: write 10s, or 10ms",
    ),
    (
        "",
        "run -N redis://LONG r true",
        "bad node URL \"redis://CUT\": the host is neither a name of ASCII letters, digits, - and _ nor an address",
    ),
    (
        "",
        "run -N redis://a -N redis://a:6379 r true",
        "a:6379 is configured twice: a node has one vote",
    ),
    (
        "",
        "run -N redis://a?node_timeout=2h r true",
        "a:6379: node_timeout: 7200s is out of range (1 ms to 60 s)",
    ),
    (
        "",
        "run -N rediss://a?cert=c r true",
        "a:6379: tls: a certificate (cert) and its key (key) are given together",
    ),
    (
        "QUORLOCK_NODES=10.0.0.1",
        "run r true",
        "QUORLOCK_NODES: what stands in place 1 is no URL, as redis://10.0.0.1 is; write a comma in a password as %2C",
    ),
    (
        "QUORLOCK_NODES_FILE=/no/such",
        "run r true",
        "QUORLOCK_NODES_FILE, /no/such: No such file or directory (os error 2)",
    ),
    // Durations.
    (
        "",
        "run -N redis://a -t soon r true",
        "invalid value 'soon' for '--ttl <DURATION>': not a duration such as 10 (seconds), 0.5, 500ms, 30s, 5m, 1h or 1d[help]",
    ),
    (
        "",
        "run -N redis://a -t LONG r true",
        "invalid value 'CUT' for '--ttl <DURATION>': not a duration such as 10 (seconds), 0.5, 500ms, 30s, 5m, 1h or 1d[help]",
    ),
    (
        "",
        "run -N redis://a --ttl=LONG r true",
        "invalid value 'CUT' for '--ttl <DURATION>': not a duration such as 10 (seconds), 0.5, 500ms, 30s, 5m, 1h or 1d[help]",
    ),
    (
        "",
        "run -N redis://a -w -5 r true",
        "invalid value '-5' for '--wait <DURATION>': not a duration such as 10 (seconds), 0.5, 500ms, 30s, 5m, 1h or 1d[help]",
    ),
    (
        "",
        "run -N redis://a -w 2min r true",
        "invalid value '2min' for '--wait <DURATION>': there is no unit \"min\", but ms, s, m, h and d[help]",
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
        "run -N redis://a --at-least 25h r true",
        "a lock cannot stay for 90000s: none may live for longer than 24 h, or than ttl_max",
    ),
    (
        "",
        "run -N redis://a --at-least 2m --ttl-max 1m r true",
        "a lock cannot stay for 120s: none may live for longer than 24 h, or than ttl_max",
    ),
    (
        "",
        "check -N redis://a --watch 0",
        "invalid value '0' for '--watch <DURATION>': that is no time at all[help]",
    ),
    (
        "",
        "release -N redis://a nightly-report",
        "\"nightly-…\" is no handle: quorlock acquire writes one, and --force takes a name",
    ),
    (
        "",
        "run -N redis://a --max-hold 0 r true",
        "invalid value '0' for '--max-hold <DURATION>': that is no time at all[help]",
    ),
    (
        "QUORLOCK_TTL=-10",
        "run -N redis://a r true",
        "QUORLOCK_TTL=-10: a duration is written as in 500ms, 0.5s, 30s, 5m, 1h or 1d",
    ),
    (
        "QUORLOCK_TTL=LONG",
        "run -N redis://a r true",
        "QUORLOCK_TTL=CUT: a duration is written as in 500ms, 0.5s, 30s, 5m, 1h or 1d",
    ),
    // Choices and numbers.
    (
        "",
        "run -N redis://a -E 256 r true",
        "invalid value '256' for '--conflict-exit-code <N>': not a number from 0 to 255[help]",
    ),
    (
        "",
        "run -N redis://a --on-lost panic r true",
        "invalid value 'panic' for '--on-lost <ON_LOST>'\n  [possible values: kill, ignore][help]",
    ),
    (
        "QUORLOCK_RESTART_GUARD=on",
        "run -N redis://a r true",
        "QUORLOCK_RESTART_GUARD=on: write one of off, after-change, always, trust-persisted",
    ),
    (
        "QUORLOCK_REPAIR=maybe",
        "run -N redis://a r true",
        "QUORLOCK_REPAIR=maybe: write true or false",
    ),
    (
        "QUORLOCK_HAND_OVERS=few",
        "run -N redis://a r true",
        "QUORLOCK_HAND_OVERS=few: write a number",
    ),
    (
        "",
        "demo --nodes many",
        "invalid value 'many' for '--nodes <N>': not a number from 3 to 15[help]",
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
        "invalid value 'r:fencing-counter' for '[RESOURCE]': a resource cannot end in \":fencing-counter\" or \":somebody-waits\", as keys beside locks do[help]",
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
    ("", "run -N redis://a --shared -r a -r b true", "--shared takes one resource, and here are 2"),
    (
        "",
        "run -N redis://a --permits 0 r true",
        "invalid value '0' for '--permits <N>': not a number from 1 to 100[help]",
    ),
    (
        "",
        "run -N redis://a --permits 2 --shared r true",
        "the argument '--permits <N>' cannot be used with '--shared'[usage]",
    ),
    (
        "QUORLOCK_FENCING=1",
        "run -N redis://a --permits 2 r true",
        "--permits comes without a fencing token (--fencing, QUORLOCK_FENCING): several have a permit at a time, and none is the latest",
    ),
    ("", "run -N redis://a --label LONG r true", "label: 300 bytes are too many (at most 64)"),
    (
        "QUORLOCK_LABEL=\u{e9}",
        "run -N redis://a r true",
        "label: \"\u{e9}\" is not printable ASCII without spaces",
    ),
    (
        "",
        "run -N redis://a --report /dev/null r true",
        "--report /dev/null: it is no file that could be replaced",
    ),
    (
        "",
        "run -N redis://a --report /no/such/LONG r true",
        "--report /no/such/CUT: there is no such folder",
    ),
    ("", "config -g a", "group a: there is no file that could have it; name one by --config"),
    ("", "config --config /no/such", "/no/such: No such file or directory (os error 2)"),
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
        "run -N redis://a -n -w 1 r true",
        "the argument '--no-wait' cannot be used with '--wait <DURATION>'[usage]",
    ),
    (
        "",
        "run -N redis://a -x true",
        "unexpected argument '-x' found\n\n  tip: to pass '-x' as a value, use '-- -x'[usage]",
    ),
    (
        "",
        "run -N redis://a --nod r true",
        "unexpected argument '--nod' found\n\n  tip: a similar argument exists: '--node'\n  tip: to pass '--nod' as a value, use '-- --nod'[usage]",
    ),
    (
        "",
        "status -N redis://a",
        "the following required arguments were not provided:\n  <RESOURCE>\n\nUsage: quorlock status --node <URL> <RESOURCE>[help]",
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
    for (environment, typed, said) in MISTAKES {
        let args = typed.replace("LONG", &long);
        let args: Vec<_> =
            args.split_whitespace().map(|arg| if arg == "''" { "" } else { arg }).collect();
        let mut command = quorlock(&args);
        command.envs(environment.replace("LONG", &long).split_once('='));
        let output = output(&mut command);
        assert_code(&output, 64);
        // The message shows 100 characters, including any prefix.
        let before = ["redis://", "/no/such/"]
            .into_iter()
            .find(|before| said.contains(&format!("{before}CUT")));
        let cut = format!("{}…", "x".repeat(100 - before.map_or(0, str::len)));
        let said = said.replace("CUT", &cut).replace("[usage]", USAGE).replace("[help]", HELP);
        assert_eq!(stderr(&output), format!("quorlock: {said}\n"), "{environment} {typed}");
        assert!(output.stdout.is_empty(), "{output:?}");
    }
}

/// An error gives the path and, if it applies, the line.
#[test]
fn config_file_errors_give_the_location() {
    for (text, args, said) in [
        (
            "[group.a]\nnodes = []\ntttl = '1s'\n",
            "",
            ":3: unknown key tttl; the nearest that there is is ttl",
        ),
        ("defaults = 'a'\n", "", ":1: unknown key defaults; the nearest that there is is default"),
        (
            "[group.a]\nttl = 10\n",
            "",
            ":2: integer `10` stands where there must be a text in quotes, as \"10s\"",
        ),
        (
            "[group.a]\nttl = '10'\n",
            "",
            ":2: the unit of a duration is missing: write 10s, or 10ms",
        ),
        (
            "[group.a]\nnodes = [\n'redis://:hunter2@a:x']",
            "",
            ":3: bad node URL \"redis://***@a:***\": the port is not a number from 1 to 65535",
        ),
        (
            "[group.a]\nnodes = 'redis://:hunter2@a'\n",
            "",
            ":2: a text stands where there must be a list in brackets",
        ),
        ("[group.a]\n[group.b]\n", "", ": which group is meant? --group takes one of a, b"),
        ("[group.a]\n[group.b]\n", "c", ": there is no group c, but a, b"),
    ] {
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
