//! Names and labels are escaped exactly once in each output, for that output's format.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt};

use serde_json::{Value, json};

use crate::{json_examples::lines, *};

#[test]
fn labels_are_unchanged_in_text_and_json() {
    let servers = servers(1);
    let label = r#"o'brien"CORP\ann\x41"#;
    for (resource, kind) in [("a", "-x"), ("b", "--shared"), ("c", "--permits=1")] {
        let args = ["acquire", "-t", "10m", "--label", label, kind, resource];
        assert_code(&output(&mut quorlock_on(&servers, &args)), 0);
        let status = lines(&output(&mut quorlock_on(&servers, &["status", "--json", resource])));
        assert_eq!(status[0]["holders"][0]["label"], label);
        if kind == "-x" {
            assert_eq!(status[0]["holder"]["label"], label);
            assert_eq!(status[0]["nodes"][0]["holder"]["label"], label);
        }
        for args in [
            &["status", resource][..],
            &["status", "--all", resource],
            &["acquire", "-t30", "-n", resource],
            &["release", "--force", resource],
        ] {
            let output = output(&mut quorlock_on(&servers, args));
            let text = [stdout(&output), stderr(&output)].concat();
            assert!(text.contains(&format!("… ({label})")), "{args:?}: {text}");
        }
    }
}

#[test]
fn values_of_other_clients_are_exact_in_json_and_harmless_in_text() {
    let servers = servers(1);
    let ours = "0a".repeat(20);
    // The values are Lua strings, in which `\254` is the byte 0xfe.
    for (value, text, holder) in [
        (r#"{"é":"\\x"}"#, r#"{"é":"\x…"#, json!({"token": r#"{"é":"\x"#, "label": null})),
        (
            r"a\254\n",
            r"a\xfe\n,",
            json!({"token": "a\u{fffd}\n", "token_hex": "61fe0a", "label": null}),
        ),
        (
            &format!(r"{ours} \27\255"),
            r"0a0a0a0a… (\x1b\xff)",
            json!({"token": "0a0a0a0a", "label": r"\x1b\xff"}),
        ),
    ] {
        let script = format!("redis.call('SET', 'r', '{value}') return 1");
        servers[0].command(&["EVAL", &script, "0"]).unwrap();
        let shown = output(&mut quorlock_on(&servers, &["status", "r"]));
        assert!(stdout(&shown).contains(&format!("held by {text}")), "{shown:?}");
        let mut status = lines(&output(&mut quorlock_on(&servers, &["status", "--json", "r"])));
        for time in ["remaining_secs", "age_secs", "minimum_hold"] {
            status[0]["holder"].as_object_mut().unwrap().remove(time);
        }
        assert_eq!(status[0]["holder"], holder);
    }
}

#[test]
fn resource_names_survive_every_output() {
    let (servers, scratch) = (servers(1), Scratch::new("names"));
    let report = scratch.text("report");
    for (name, quoted, hex) in [
        (&b"it's \"a\\b\"\n%41"[..], r#""it's \"a\\b\"\n%41""#, None),
        ("a\u{fffd}".as_bytes(), "\"a\u{fffd}\"", None),
        (b"a\xfe", r#""a\xfe""#, Some("61fe")),
        (b"a\xff", r#""a\xff""#, Some("61ff")),
    ] {
        let with_name = |before: &[&str], after: &[&str]| {
            output(quorlock_on(&servers, before).arg(OsStr::from_bytes(name)).args(after))
        };
        let expected = (&json!(String::from_utf8_lossy(name)), &json!(hex));

        let run = with_name(&["run", "--report", &report], &["printenv", "QUORLOCK_RESOURCE"]);
        assert_eq!(run.stdout, [name, b"\n"].concat());
        let report: Value = serde_json::from_str(&scratch.line("report")).unwrap();
        assert_eq!((&report["resource"], &report["resource_hex"]), expected);
        assert_eq!((&report["resources"][0], &report["resources_hex"][0]), expected);

        let handle = lines(&with_name(&["acquire", "-t30", "--json"], &[])).remove(0);
        let all = lines(&output(&mut quorlock_on(&servers, &["status", "--json", "--all"])));
        assert_eq!((&all[0]["resource"], &all[0]["resource_hex"]), expected);
        assert!(stdout(&with_name(&["status"], &[])).contains(&format!("\n{quoted}: held by ")));
        assert!(
            stderr(&with_name(&["acquire", "-t30", "-n"], &[]))
                .contains(&format!("lock {quoted}: "))
        );
        let release = ["release", handle["handle"].as_str().unwrap()];
        assert_code(&output(&mut quorlock_on(&servers, &release)), 0);
        assert_eq!(keys(&servers), 0);
    }
}

#[test]
fn errors_quote_arguments_once_and_without_control_characters() {
    let servers = servers(1);
    for (args, argument, expected) in [
        (&["release"][..], &b"it's-nightly"[..], r#": "it's-nightly" is not a lock handle"#),
        (&["extend"], b"a\xfe\n", r#": "a\xfe\n" is not a lock handle"#),
        (&["run", "r"], b"./it's\xfe", r#"cannot execute "./it's\xfe": "#),
        (
            &["run", "r", "-c", "true", "--report"],
            b"/no/\x1b\n\xfe/x",
            r"--report /no/\x1b\n\xfe/x: ",
        ),
        (&["run", "r", "-c", "true", "--ttl"], b"a\nb\r", r"invalid value 'a\nb\r' for"),
        (&["man"], b"/dev/null/\x1b\n", r"to /dev/null/\x1b\n: "),
    ] {
        let failed = output(quorlock_on(&servers, args).arg(OsStr::from_bytes(argument)));
        assert!(stderr(&failed).contains(expected), "{expected}: {failed:?}");
    }
}

#[test]
fn no_path_or_name_forges_a_line() {
    const NAME: &str = "a\nquorlock: forged";
    let scratch = Scratch::new("forged");
    let path = |suffix: &str, text: Option<&str>| {
        let path = scratch.text(&format!("{NAME}{suffix}"));
        text.inspect(|text| fs::write(&path, text).unwrap());
        path
    };
    let absent = path("", None);
    let in_url = absent.replace('\n', "%0A").replace(' ', "%20");
    let socket = format!("unix:{}", scratch.text("none"));
    let group = format!("[group.{NAME:?}]\nnodes = [{socket:?}]\nttl = 99999\nspin = \"1h\"");
    let cases: &[&[(&str, &str)]] = &[
        &[("CONFIG", &absent)],
        &[("CONFIG", &absent), ("NODES", &socket)],
        &[("CONFIG", &path("1", Some("")))],
        &[("CONFIG", &path("2", Some("=")))],
        &[("CONFIG", &path("3", Some("[group.a]\n[group.b]")))],
        &[("CONFIG", &path("4", Some(&group)))],
        &[("CONFIG", &path("5", Some(&format!("[group.a]\n{NAME:?} = 1"))))],
        &[("GROUP", NAME)],
        &[("NODES_FILE", &absent)],
        &[("NODES_FILE", &path("6", Some("")))],
        &[("NODES_FILE", &path("7", Some("x")))],
        &[("NODES", &socket), ("PASSWORD_FILE", &absent)],
        &[("NODES", &socket), ("PASSWORD_FILE", &path("8", Some("x")))],
        &[("NODES", &format!("{socket}?password_file={in_url}"))],
        &[("NODES", &format!("unix:{in_url}"))],
        &[("NODES", "rediss://127.0.0.1:1"), ("CA", &absent)],
        &[("NODES", "rediss://127.0.0.1:1"), ("CA", &path("9", Some("x")))],
        &[("NODES", &format!("rediss://127.0.0.1:1?cert={in_url}&key={in_url}"))],
        &[("NODES", &socket), ("LABEL", NAME)],
        &[("NODES", &socket), ("KEY_PREFIX", NAME)],
    ];
    for variables in cases {
        for args in [&["config"][..], &["run", "-n", "r", "true"], &["check"]] {
            let variables =
                variables.iter().map(|(name, value)| (format!("QUORLOCK_{name}"), value));
            let ended = output(quorlock(args).envs(variables));
            // `config` prints its values as TOML, in which a string can have several lines.
            let printed = if args == ["config"] { "" } else { stdout(&ended) };
            let mut lines = stderr(&ended).lines().chain(printed.lines());
            assert!(!lines.any(|line| line.starts_with("quorlock: forged")), "{ended:?}");
        }
    }
}

/// `QUORLOCK_RESOURCE` separates the names with line feeds.
#[test]
fn nested_lock_is_detected_if_its_name_contains_a_line_feed() {
    let servers = servers(1);
    let inner = [env!("CARGO_BIN_EXE_quorlock"), "run", "a\nb", "true"];
    let nested = output(quorlock_on(&servers, &["run", "-r", "a\nb", "-r", "c"]).args(inner));
    assert_code(&nested, 1);
    assert!(stderr(&nested).contains("could deadlock"), "{nested:?}");
}
