//! A stunnel process, which terminates TLS for plaintext servers.

use std::{
    fs,
    net::TcpListener,
    process::{Child, Command, Stdio},
};

use quorlock::testing::Server;
use test_support::authority::{Authority, Issued};

pub(super) struct Tunnel {
    process: Child,
    /// The URL that leads to each server.
    pub(super) urls: Vec<String>,
}

impl Tunnel {
    /// Starts a tunnel, or reports that the test is skipped.
    pub(super) fn start(authority: &Authority, servers: &[Server]) -> Option<Self> {
        let Issued { cert, key } = authority.issue(&["127.0.0.1"]);
        let mut config = format!(
            "foreground = yes\npid =\ncert = {}\nkey = {}\n",
            cert.display(),
            key.display()
        );
        // Bind all ports at once, so that they are distinct.
        let free: Vec<_> =
            servers.iter().map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let ports: Vec<_> = free.iter().map(|free| free.local_addr().unwrap().port()).collect();
        drop(free);
        for (server, port) in servers.iter().zip(&ports) {
            let to = server.port();
            config += &format!("[{port}]\naccept = 127.0.0.1:{port}\nconnect = 127.0.0.1:{to}\n");
        }
        let file = authority.ca().with_file_name("stunnel.conf");
        fs::write(&file, config).unwrap();
        let process =
            Command::new("stunnel").arg(&file).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let Ok(process) = process else {
            println!("skipped: there is no `stunnel`");
            return None;
        };
        let urls =
            ports.iter().map(|port| authority.trusted(&format!("rediss://127.0.0.1:{port}")));
        Some(Self { process, urls: urls.collect() })
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
