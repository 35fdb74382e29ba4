//! Warnings about settings that the user has written down but that do not apply.

use crate::*;

/// Runs `quorlock config` with `file` in the default location, and returns its warnings.
#[track_caller]
fn warnings(file: &str, args: &[&str], variables: &[(&str, &str)]) -> String {
    let scratch = Scratch::new("unused");
    fs::write(scratch.path("quorlock.toml"), file).expect("a file");
    fs::write(scratch.path("empty"), "").expect("a file");
    fs::write(scratch.path("comments"), "# redis://a\n").expect("a file");
    let mut command = quorlock(&[&["config"], args].concat());
    command.env("XDG_CONFIG_HOME", scratch.path("")).current_dir(scratch.path(""));
    let output = output(command.envs(variables.iter().copied()));
    assert_code(&output, 0);
    stderr(&output).into()
}

const PLAIN: &str = "[group.a]\nnodes = ['redis://a']\n";
const NODES: (&str, &str) = ("QUORLOCK_NODES", "redis://a");

#[test]
fn default_file_that_affects_exclusion_is_not_ignored_silently() {
    let prefixed = format!("{PLAIN}key_prefix = 'locks/'\n");
    let guarded = format!("{PLAIN}restart_guard = 'always'\nttl_max = '1h'\n");
    let second = format!("default = 'b'\n{prefixed}[group.b]\nnodes = ['redis://b']");
    let twin = format!("default = 'a'\n{prefixed}[group.b]\nnodes = ['redis://a']");
    for (file, node, expected) in [
        (&*twin, "redis://a", "--key-prefix ''"),
        (&prefixed, "redis://a", "key_prefix"),
        (&prefixed, "redis://alias-of-a", "key_prefix"),
        (&second, "redis://a", "key_prefix"),
        (&guarded, "redis://a", "restart_guard, ttl_max"),
        ("key_prefix = 'locks/'", "redis://a", "put key_prefix in a [group.NAME] table"),
    ] {
        let by_variable = warnings(file, &[], &[("QUORLOCK_NODES", node)]);
        for told in [by_variable, warnings(file, &["-N", node], &[])] {
            assert!(told.contains("quorlock.toml") && told.contains(expected), "{file}: {told}");
            assert_eq!(told.lines().count(), 1, "{told}");
        }
    }
    assert_eq!(warnings(&prefixed, &[], &[]), "");
    assert_eq!(warnings(&prefixed, &[], &[NODES, ("QUORLOCK_GROUP", "a")]), "");
    assert_eq!(warnings(&prefixed, &[], &[NODES, ("QUORLOCK_KEY_PREFIX", "other/")]), "");
    assert_eq!(warnings(&prefixed, &["--key-prefix", ""], &[NODES]), "");
    assert_eq!(warnings(&guarded, &["-N", "redis://b"], &[]), "");
    assert_eq!(warnings(&second, &["-N", "redis://b"], &[]), "");
}

#[test]
fn unused_source_of_nodes_causes_a_warning() {
    for (variables, expected) in [
        (&[("QUORLOCK_NODES_FILE", "empty")][..], "empty lists no nodes"),
        (&[("QUORLOCK_NODES_FILE", "comments")], "comments lists no nodes"),
        (&[("QUORLOCK_NODES", ",,")], "QUORLOCK_NODES lists no nodes"),
        (&[NODES, ("QUORLOCK_NODES_FILE", "empty")], "QUORLOCK_NODES_FILE is ignored"),
    ] {
        let told = warnings(PLAIN, &[], variables);
        assert!(told.contains(expected), "{variables:?}: {told}");
    }
    assert_eq!(warnings(PLAIN, &[], &[("QUORLOCK_NODES", " "), ("QUORLOCK_NODES_FILE", "")]), "");
}

#[test]
fn misspelled_variable_causes_a_warning() {
    for (name, meant) in [
        ("QUORLOCK_PREFIX", "QUORLOCK_KEY_PREFIX"),
        ("QUORLOCK_KEYPREFIX", "QUORLOCK_KEY_PREFIX"),
        ("\u{feff}QUORLOCK_KEY_PREFIX", "QUORLOCK_KEY_PREFIX"),
        ("quorlock_key_prefix", "QUORLOCK_KEY_PREFIX"),
        ("QUORLOCK_NODE", "QUORLOCK_NODES"),
        ("QUORLOCK_NODE_FILE", "QUORLOCK_NODES_FILE"),
        ("QUORLOCK_WAIT", "QUORLOCK_TIMEOUT"),
        ("QUORLOCK_MAXHOLD", "QUORLOCK_MAX_HOLD"),
    ] {
        let told = warnings(PLAIN, &[], &[(name, "hunter2")]);
        assert!(told.contains(&format!("did you mean {meant}?")), "{name}: {told}");
        assert!(!told.contains("hunter2"), "{told}");
    }
    // A script may use a variable of its own to build an argument.
    assert_eq!(warnings(PLAIN, &["--key-prefix", "p"], &[("QUORLOCK_PREFIX", "p")]), "");
    let others = ["QUORLOCK_TOKEN", "QUORLOCK_FENCING_TOKEN", "QUORLOCK_RESOURCE", "QUORLOCK_GIT"];
    assert_eq!(warnings(PLAIN, &[], &others.map(|name| (name, "1"))), "");
}

#[test]
fn key_prefix_with_the_syntax_of_an_env_file_causes_a_warning() {
    for prefix in ["\"locks/\"", "'locks/'", "locks/ ", " locks/"] {
        let told = warnings(PLAIN, &[], &[("QUORLOCK_KEY_PREFIX", prefix)]);
        assert!(told.contains("quotes or spaces"), "{prefix}: {told}");
    }
}

#[test]
fn broken_link_to_the_default_file_causes_a_warning() {
    let scratch = Scratch::new("link");
    std::os::unix::fs::symlink("unmounted", scratch.path("quorlock.toml")).unwrap();
    let output = output(quorlock(&["config"]).env("XDG_CONFIG_HOME", scratch.path("")));
    assert!(stderr(&output).contains("quorlock.toml is ignored"), "{output:?}");
}
