//! Passwords stay out of the process list, and reach the job only on request.

use crate::*;

const PASSWORD: &str = "hunter2";

/// Starts a server that requires [`PASSWORD`], and returns it with its address.
fn protected() -> (Servers, String) {
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", PASSWORD]).expect("a reply");
    let address = servers[0].tcp_url().replace("redis://", "");
    (servers, address)
}

/// Returns each way to give the password for the server at `address`, as shell assignments.
fn logins(address: &str) -> [String; 4] {
    [
        format!("QUORLOCK_NODES=redis://{address} QUORLOCK_PASSWORD={PASSWORD}"),
        format!("QUORLOCK_NODES=redis://:{PASSWORD}@{address}"),
        format!("QUORLOCK_NODES='redis://{address}?pass={PASSWORD}'"),
        format!("QUORLOCK_NODES='[\"redis://{address}?password={PASSWORD}\"]'"),
    ]
    .map(|login| format!("QUORLOCK_RESTART_GUARD=after-change {login}"))
}

#[test]
fn job_inherits_the_nodes_without_their_passwords() {
    let (servers, address) = protected();
    let back_ends = [
        ("", Some(Scratch::new("passwords"))),
        #[cfg(target_os = "linux")]
        ("hidden", without_proc::prepare_with_ps()),
    ];
    for (wrapper, scratch) in &back_ends {
        let Some(scratch) = scratch else { continue };
        for login in logins(&address) {
            let line = format!("{login} {wrapper} quorlock run r env");
            let ended = output(&mut shell(&servers, scratch, &line));
            assert_code(&ended, 0);
            assert!(!stdout(&ended).contains(PASSWORD), "{line}");
            let nodes = format!("QUORLOCK_NODES=redis://{address}");
            assert!(stdout(&ended).lines().any(|variable| variable == nodes), "{line}");
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn password_in_an_argument_leaves_the_process_list() {
    let (servers, address) = protected();
    let scratch = Scratch::new("arguments");
    for node in [
        format!("--node redis://:{PASSWORD}@{address}"),
        format!("--node=redis://{address}?pass={PASSWORD}"),
        format!("-xNredis://default:{PASSWORD}@{address}"),
    ] {
        let start = "QUORLOCK_RESTART_GUARD=after-change exec quorlock";
        let job = "'cat /proc/$PPID/comm /proc/$PPID/cmdline; env'";
        let ended =
            output(&mut shell(&servers, &scratch, &format!("{start} run {node} r -c {job}")));
        assert_code(&ended, 0);
        assert!(stdout(&ended).starts_with("quorlock\n"), "{ended:?}");
        assert!(!stdout(&ended).contains(PASSWORD), "{ended:?}");

        let mut hold = shell(&servers, &scratch, &format!("{start} hold {node} r >handle"));
        let holder = crate::start(hold.stdin(Stdio::piped()));
        scratch.line("handle");
        let pid = holder.child.as_ref().unwrap().id();
        assert!(!fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains(PASSWORD));
        assert_code(&holder.output(), 0);
        fs::remove_file(scratch.path("handle")).unwrap();
    }
}

#[test]
fn job_gets_its_own_arguments_with_their_passwords() {
    let (servers, address) = protected();
    let url = format!("redis://:{PASSWORD}@{address}");
    let mut command = run(&servers, &["-N", &url, "r", "echo", &url]);
    let ended = output(command.env("QUORLOCK_RESTART_GUARD", "after-change"));
    assert_eq!(stdout(&ended).trim_end(), url, "{ended:?}");
}

#[test]
fn list_that_an_argument_overrides_reveals_no_password() {
    let servers = servers(1);
    let unchanged = "redis://ann@a?password_file=/b valkey://c";
    for (list, inherited) in [
        ("redis://a/2 redis://ann:hunter2@b", "redis://a:6379?db=2,redis://b:6379"),
        ("redis+sentinel://a,b/c?sentinel_pass=hunter2", "redis+sentinel://a:26379,b:26379/c"),
        ("unix:/a?pass=hunter2", "unix:/a"),
        ("a:6379,password=hunter2", ""),
        (unchanged, unchanged),
    ] {
        let args = ["-N", &servers.tcp_urls()[0], "r", "printenv", "QUORLOCK_NODES"];
        let ended = output(run(&servers, &args).env("QUORLOCK_NODES", list));
        assert_eq!(stdout(&ended).trim_end(), inherited);
    }
}

#[test]
fn nested_command_names_the_flag_that_makes_it_work() {
    let (servers, address) = protected();
    let scratch = Scratch::new("nested-passwords");
    let commands = [
        "run inner true",
        "acquire -t 0.5 step",
        "status r",
        "check",
        "release --force --yes other",
    ];
    for login in logins(&address) {
        for command in commands {
            let nest = |flag| {
                let line = format!("{login} quorlock run {flag} r quorlock {command}");
                output(&mut shell(&servers, &scratch, &line))
            };
            let refused = nest("");
            assert_code(&refused, 69);
            assert_eq!(stderr(&refused).matches("--inherit-passwords").count(), 1, "{refused:?}");
            let admitted = nest("--inherit-passwords");
            assert!(matches!(admitted.status.code(), Some(0 | 1)), "{admitted:?}");
            assert!(!stderr(&admitted).contains("--inherit-passwords"), "{admitted:?}");
        }
    }
}

/// Without its password, the nested command has an incomplete login, or acts as the default user.
#[test]
fn nested_command_of_an_acl_user_names_the_flag() {
    let servers = servers(1);
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    servers[0].command(&["ACL", "SETUSER", "ann", "on", ">hunter2", "~*", "&*", "+@all"]).unwrap();
    servers[0].command(&["ACL", "SETUSER", "default", "resetkeys"]).unwrap();
    let scratch = Scratch::new("nested-user");
    let in_url =
        format!("QUORLOCK_NODES={}", servers.tcp_urls()[0].replace("//", "//ann:hunter2@"));
    for (login, code) in [("QUORLOCK_USER=ann QUORLOCK_PASSWORD=hunter2", 64), (&in_url, 69)] {
        let line = format!("{login} quorlock run r quorlock run inner true");
        let refused = output(&mut shell(&servers, &scratch, &line));
        assert_code(&refused, code);
        assert!(stderr(&refused).contains("--inherit-passwords"), "{refused:?}");
    }
}
