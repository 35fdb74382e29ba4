//! TLS connections that are configured entirely by URL parameters.

use quorlock::testing::Proxy;
use test_support::{
    authority::Authority,
    proxy::{Flow, Plan},
};

use crate::*;

#[test]
fn url_parameters_configure_mutual_tls() {
    let authority = Authority::new();
    let ours = authority.issue(&["client"]);
    let server = authority.server(&authority.issue(&["locks.example"]));
    let servers = Servers::start_each(3, server.config("tls-auth-clients", "yes"));
    let servers = servers.expect("servers start");
    let run = |more: &str| {
        let url = |url: String| {
            format!("{url}&cert={}&key={}{more}", ours.cert.display(), ours.key.display())
        };
        let urls: Vec<_> = servers.tcp_urls().into_iter().map(url).collect();
        let mut command = quorlock(&["run", "--node-timeout", "10s", "r", "-c", "exit 3"]);
        output(command.env("QUORLOCK_NODES", urls.join(",")))
    };
    let ca = format!("&ca={}", authority.ca().display());
    assert_code(&run(&format!("{ca}&server_name=locks.example")), 3);
    // This error is permanent, so the command does not wait.
    let strange = run(&ca);
    assert_code(&strange, 69);
    assert!(stderr(&strange).contains("but not for 127.0.0.1; set `server_name`"), "{strange:?}");
}

/// Runs a job with the given `options`, through a proxy that treats each connection as `plan` says.
fn run_through(options: &[&str], plan: impl FnMut(usize) -> Plan + Send + 'static) -> Proxy {
    let authority = Authority::new();
    let servers = authority.servers(1);
    let proxy = Proxy::start(servers[0].tcp_url()).expect("a proxy");
    proxy.script(plan);
    let mut command = quorlock(&["run", "--node-timeout", "10s"]);
    command.args(options).args(["r", "-c", "exit 3"]);
    assert_code(&output(command.env("QUORLOCK_NODES", authority.trusted(&proxy.url()))), 3);
    proxy
}

#[test]
fn waiting_job_keeps_a_handshake_that_outlasts_the_connect_timeout() {
    let slow = |_| Plan::down(Flow { delay: Duration::from_millis(300), ..Flow::default() });
    let sent = run_through(&["--connect-timeout", "100ms", "--wait", "30"], slow).sent();
    assert!(sent.len() > 1, "the first attempt has timed out");
    assert!(sent[1..].iter().all(|later| later.len() < sent[0].len()), "only the first is used");
}

/// Without a limit to the wait, the fourth handshake would start after 13 s.
#[test]
fn silent_port_gets_another_handshake_before_the_wait_ends() {
    let plan = |number| if number < 3 { Plan::silent() } else { Plan::default() };
    assert_eq!(run_through(&["--connect-timeout", "1s", "--wait", "12"], plan).connections(), 4);
}

/// Runs the commands in `docs/tls.md`, then passes the same pin in the other ways.
#[test]
fn pin_works_in_the_url_the_environment_and_the_file() {
    let authority = Authority::new();
    let issued = authority.issue(&["other.example"]);
    let server = authority.server(&issued).start().expect("the server starts");
    let page = include_str!("../../docs/tls.md");
    let commands: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let [print, run] = commands[..] else { panic!("{commands:?}") };

    let print = print.replace("/etc/redis/tls/node.pem", &issued.cert.to_string_lossy());
    let printed = output(Command::new("sh").args(["-c", &print]));
    if printed.status.code() == Some(127) {
        return println!("skipped: there is no `openssl`");
    }
    let (_, pin) = stdout(&printed).trim().split_once('=').expect("a fingerprint");
    let run = run.replace("rediss://10.0.0.1", &server.tcp_url()).replace("5F:1C:…:4E:8F", pin);
    let run = run.replace('\'', "");
    let patient = |args: &[&str]| {
        let mut command = quorlock(args);
        command.env("QUORLOCK_NODE_TIMEOUT", "10s").env("QUORLOCK_CONNECT_TIMEOUT", "20s");
        command.env("QUORLOCK_RESTART_GUARD", "after-change");
        command
    };
    assert_code(&output(&mut patient(&run.split(' ').skip(1).collect::<Vec<_>>())), 0);

    let job = |query: &str| {
        let mut command = patient(&["run", "r", "--", "true"]);
        command.env("QUORLOCK_NODES", server.tcp_url() + query);
        command
    };
    let (other, file) = ("0".repeat(64), issued.cert.with_file_name("config.toml"));
    for (pin, code) in [(pin, 0), (&*"1".repeat(64), 69)] {
        let config = format!(
            "[group.default]\nnodes = [{:?}]\npin = [{other:?}, {pin:?}]",
            server.tcp_url()
        );
        fs::write(&file, config).expect("a file");
        for command in [
            &mut job(&format!("?pin={other}&pin={pin}")),
            job("").env("QUORLOCK_PIN", format!("{other},{pin}")),
            job("").env_remove("QUORLOCK_NODES").env("QUORLOCK_CONFIG", &file),
        ] {
            let output = output(command);
            assert_code(&output, code);
            assert_eq!(stderr(&output).contains("matches no `pin`"), code == 69, "{output:?}");
        }
    }
}
