//! TLS connections that are configured entirely by URL parameters.

use crate::{authority::Authority, *};

#[test]
fn url_parameters_configure_mutual_tls() {
    let authority = Authority::new();
    let ours = authority.issue(&["client"]);
    let server = authority.server(&authority.issue(&["locks.example"]));
    let servers = Servers::start_each(3, server.config("tls-auth-clients", "yes"));
    let servers = servers.expect("servers start");
    let run = |more: &str| {
        let url = |url: String| {
            format!("{url}?cert={}&key={}{more}", ours.cert.display(), ours.key.display())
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
