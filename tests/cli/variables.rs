//! Variables that switch something on, and variables that a subcommand does not use.

use crate::*;

#[test]
fn fencing_variable_accepts_the_words_of_the_file() {
    let servers = servers(1);
    for (value, mode) in [
        ("one-round-trip", "one-round-trip"),
        ("confirmed\r", "confirmed"),
        ("\"off\"", "off"),
        ("YES", "confirmed"),
        ("0", "off"),
    ] {
        let [shown, ran] = [&["config"][..], &["run", "r", "env"]]
            .map(|args| output(quorlock_on(&servers, args).env("QUORLOCK_FENCING", value)));
        assert!(stdout(&shown).contains(&format!("fencing = \"{mode}\"")), "{value}: {shown:?}");
        assert_eq!(stdout(&ran).contains("QUORLOCK_FENCING_TOKEN="), mode != "off", "{value}");
        for ended in [shown, ran] {
            assert_eq!((ended.status.code(), stderr(&ended)), (Some(0), ""), "{value}");
        }
    }
}

#[test]
fn fencing_mode_from_the_variable_reaches_the_nodes() {
    // A single node needs no confirmation, and with two every round includes both.
    let servers = servers(2);
    let scripts = |mode, args: &[&str]| {
        let before = calls(&servers[0], &["eval", "evalsha"]);
        let mut command =
            quorlock_on(&servers, &[&["run", "-t", "1h"], args, &["r", "true"]].concat());
        assert_code(&output(command.env("QUORLOCK_FENCING", mode)), 0);
        calls(&servers[0], &["eval", "evalsha"]) - before
    };
    // The first run creates the counter.
    scripts("confirmed", &[]);
    let confirmed = scripts("confirmed", &[]);
    assert!(scripts("one-round-trip", &[]) < confirmed);
    assert_eq!(scripts("one-round-trip", &["--fencing"]), confirmed);
    // As in the file, a mode does not apply to permits.
    scripts("confirmed", &["--permits", "2"]);
}

#[test]
fn unknown_word_for_a_boolean_is_a_usage_error() {
    let servers = servers(1);
    let flags = ["CLEAR_ENV", "FENCING", "QUIET", "RELEASE_ON_FAILURE", "VERBOSE"];
    for name in flags.into_iter().chain(["REPAIR", "RETRY_GROWS", "TRACKING", "WAIT_QUEUE"]) {
        let variable = format!("QUORLOCK_{name}");
        let job = |value| output(run(&servers, &["r", "echo", "ran"]).env(&variable, value));
        for value in ["flase", "flase\r", "disabled", "2"] {
            let refused = job(value);
            assert_eq!((refused.status.code(), stdout(&refused)), (Some(64), ""), "{refused:?}");
            assert!(stderr(&refused).contains(&variable), "{refused:?}");
        }
        for value in ["", "False", "off\r", "1", "YES"] {
            assert_eq!(stdout(&job(value)), "ran\n", "{variable}={value}");
        }
        let shown = output(quorlock_on(&servers, &["config"]).env(&variable, "flase"));
        assert_eq!(stderr(&shown).matches(&variable).count(), 1, "{shown:?}");
    }
}

#[test]
fn unused_variable_stops_no_subcommand() {
    let (servers, scratch) = (servers(1), Scratch::new("unused"));
    let script = r"set -e
        export QUORLOCK_KEEP_ALIVE=30 QUORLOCK_LEASE_CACHE=$(printf '\377')
        quorlock config 2>warnings; quorlock check 2>>warnings || test $? = 1
        quorlock run r true; true | quorlock hold r; lock=$(quorlock acquire -t30 r)
        export QUORLOCK_TIMEOUT=never QUORLOCK_RETRY_MIN=1000d QUORLOCK_MAX_HOLD=long
        QUORLOCK_TTL=long QUORLOCK_LABEL='a b' quorlock status r
        quorlock extend $lock; quorlock release $lock";
    let ended = output(&mut shell(&servers, &scratch, script));
    assert_code(&ended, 0);
    assert_eq!(stderr(&ended), "");
    let warnings = scratch.line("warnings");
    for variable in ["QUORLOCK_KEEP_ALIVE", "QUORLOCK_LEASE_CACHE"] {
        assert_eq!(warnings.matches(variable).count(), 2, "{warnings}");
    }
    let script = "QUORLOCK_KEEP_ALIVE=30 QUORLOCK_TTL=long exec quorlock watch r >state";
    let _watch = start(&mut shell(&servers, &scratch, script));
    scratch.line("state");
}

#[test]
fn unused_variable_still_overrides_the_file() {
    let (servers, scratch) = (servers(1), Scratch::new("override"));
    let file = format!("[group.g]\nnodes = {:?}\nttl = '1h'\nttl_max = '1m'", servers.tcp_urls());
    fs::write(scratch.path("quorlock.toml"), file).unwrap();
    for args in [&["status", "r"][..], &["status", "-g", "g", "r"]] {
        let mut command = quorlock_on(&servers, args);
        command.env("XDG_CONFIG_HOME", scratch.path("")).env("QUORLOCK_TTL_MAX", "1h");
        let free = output(&mut command);
        assert_eq!((free.status.code(), stderr(&free)), (Some(1), ""));
    }
}

#[test]
fn release_on_failure_has_a_variable() {
    let servers = servers(1);
    for (value, is_kept) in [("true", false), ("1\r", false), ("no", true)] {
        let mut command = run(&servers, &["--at-least", "1h", "r", "false"]);
        let failed = output(command.env("QUORLOCK_RELEASE_ON_FAILURE", value));
        assert_eq!((failed.status.code(), stderr(&failed)), (Some(1), ""));
        assert_eq!(servers[0].get("r").unwrap().is_some(), is_kept, "{value}");
    }
}

#[test]
fn variable_for_an_option_that_has_none_causes_a_warning() {
    let servers = servers(1);
    let job = &["run", "r", "true"][..];
    for (name, value, args, warns) in [
        ("SHARED", "true", job, true),
        ("NO_WAIT", "1", job, true),
        ("NO_LABEL", "1", job, true),
        ("PERMITS", "3", job, true),
        ("JSON", "1", &["status", "--all"], true),
        // A script may use a variable of its own to build an argument.
        ("PERMITS", "3", &["run", "--permits", "3", "r", "true"], false),
        ("SHARED", "false", job, false),
        ("JSON", "1", job, false),
        ("VERSION", "1", job, false),
        ("RESOURCE", "outer", job, false),
        ("TTL", "30", job, false),
    ] {
        let variable = format!("QUORLOCK_{name}");
        let ended = output(quorlock_on(&servers, args).env(&variable, value));
        assert_code(&ended, 0);
        assert_eq!(stderr(&ended).contains(&variable), warns, "{variable}: {ended:?}");
    }
}

#[test]
fn bare_number_for_a_ttl_above_an_hour_causes_a_warning() {
    let (servers, scratch) = (servers(1), Scratch::new("bare"));
    for (name, ttl) in [("number", "30000"), ("text", "'30000'"), ("unit", "'30000s'")] {
        let file = format!("[group.g]\nnodes = {:?}\nttl = {ttl}", servers.tcp_urls());
        fs::write(scratch.path(name), file).unwrap();
    }
    for (script, source) in [
        ("quorlock run -q --ttl 30000 r true", Some("--ttl")),
        ("quorlock run --ttl-max 30000 r true", Some("--ttl-max")),
        ("quorlock extend -t30000 $(quorlock acquire -t 1m held)", Some("--ttl")),
        ("QUORLOCK_TTL=30000 quorlock run r true", Some("QUORLOCK_TTL")),
        ("quorlock run --config number r true", Some("ttl in number, group g")),
        ("quorlock run --config text r true", Some("ttl in text, group g")),
        ("quorlock run --config unit r true", None),
        ("quorlock run --config number -t 30000ms r true", None),
        ("QUORLOCK_TTL=30000 quorlock run -t 3600 r true", None),
        ("quorlock run --wait 30000 -t 8h r true", None),
    ] {
        let ended = output(&mut shell(&servers, &scratch, script));
        assert_code(&ended, 0);
        let warnings: Vec<_> =
            stderr(&ended).lines().filter_map(|it| it.split(';').next()).collect();
        let warning =
            |source| format!("quorlock: warning: {source} is 30000 seconds, or 8.3 hours");
        assert_eq!(warnings, Vec::from_iter(source.map(warning)), "{script}");
    }
}
