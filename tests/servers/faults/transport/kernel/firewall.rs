//! Drops packets with nftables, in a network namespace that belongs to one test.

use std::{
    fs,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use test_support::{
    child::{in_namespace, is_child},
    connections_to, eventually, ms,
};

/// The packet filter of the test's namespace. Only [`with_firewall`] creates one.
pub(super) struct Firewall {
    tables: AtomicUsize,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// Drops all packets.
    Blackhole,
    /// Drops the packets to the servers.
    RequestsCut,
    /// Drops the packets from the servers.
    RepliesCut,
    /// Drops a tenth of the packets at random.
    Loss,
    /// Drops the next SYN to each server, and its retransmissions. A test can thus use a connect
    /// timeout that suits a busy machine.
    LostSyn,
    /// Drops the next packet with data from this client port to each server.
    LostRequest(u16),
    /// Drops the next packet with data from each server to this client port.
    LostReply(u16),
}

/// A fault that lasts until [`end`](Self::end).
pub(super) struct ActiveFault {
    table: String,
}

/// Reruns the calling test in a new network namespace, or reports why it is skipped.
pub(super) fn with_firewall(body: impl FnOnce(&Firewall)) {
    if !is_child() && Command::new("nft").arg("--version").output().is_err() {
        return println!("skipped: there is no `nft`");
    }
    in_namespace(|| {
        let probe = "add table ip probe; add chain ip probe probe; \
            add rule ip probe probe numgen inc mod 2 == 0 drop";
        if !Command::new("nft").args(["--check", probe]).status().unwrap().success() {
            return println!("skipped: the kernel does not support these nftables rules");
        }
        body(&Firewall { tables: AtomicUsize::new(0) });
    });
}

impl Firewall {
    /// Applies `fault` to the servers at `ports`.
    ///
    /// Packets are dropped on arrival, because TCP would notice a drop in the output path.
    pub(super) fn inject(&self, fault: Fault, ports: &[u16]) -> ActiveFault {
        let next_data = "tcp flags & psh == psh numgen inc mod 1000000 == 0";
        let (directions, condition): (&[&str], String) = match fault {
            Fault::LostRequest(port) => (&["dport"], format!("tcp sport {port} {next_data}")),
            Fault::LostReply(port) => (&["sport"], format!("tcp dport {port} {next_data}")),
            Fault::Blackhole => (&["dport", "sport"], String::new()),
            Fault::RequestsCut => (&["dport"], String::new()),
            Fault::RepliesCut => (&["sport"], String::new()),
            Fault::Loss => (&["dport", "sport"], "numgen random mod 10 == 0".into()),
            Fault::LostSyn => (&["dport"], "tcp sport @lost".into()),
        };
        let table = format!("ip fault{}", self.tables.fetch_add(1, Ordering::Relaxed));
        let mut script = format!("add table {table}\n");
        script += &format!("add chain {table} input {{ type filter hook input priority 0; }}\n");
        script += &format!("add set {table} lost {{ type inet_service; flags dynamic; }}\n");
        for port in ports {
            if let Fault::LostSyn = fault {
                let first = format!("tcp dport {port} tcp flags == syn numgen inc mod 1000 == 0");
                script += &format!("add rule {table} input {first} add @lost {{ tcp sport }}\n");
            }
            for direction in directions {
                script += &format!(
                    "add rule {table} input tcp {direction} {port} {condition} counter drop\n"
                );
            }
        }
        nft(&script);
        ActiveFault { table }
    }
}

impl ActiveFault {
    /// Returns the number of packets that the fault has dropped.
    pub(super) fn dropped(&self) -> u64 {
        let rules = nft(&format!("list table {}", self.table));
        let counts = rules.split("packets ").skip(1);
        counts.map(|rest| rest.split(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    pub(super) fn end(self) {
        nft(&format!("delete table {}", self.table));
    }
}

/// Waits until no closed socket has anything left to send to `ports`.
pub(super) fn await_retransmissions(ports: &[u16]) {
    eventually("the retransmissions end", || {
        // A read of the table can miss a row, and is too costly to repeat without a pause.
        (0..2).all(|_| {
            thread::sleep(ms(200));
            ports.iter().all(|port| connections_to(*port, FIN_WAIT_1).is_empty())
        })
    });
}

/// Returns the number of TCP connects that have been started in the namespace.
pub(super) fn connects_started() -> u64 {
    counter("snmp", "Tcp:", "ActiveOpens")
}

/// Returns the number of segments in the namespace that were resent because a later one arrived.
pub(super) fn fast_retransmissions() -> u64 {
    counter("netstat", "TcpExt:", "TCPFastRetrans")
}

/// Returns the number of retransmission timeouts in the namespace.
pub(super) fn retransmission_timeouts() -> u64 {
    counter("netstat", "TcpExt:", "TCPTimeouts")
}

fn counter(file: &str, group: &str, name: &str) -> u64 {
    let counters = fs::read_to_string(format!("/proc/self/net/{file}")).unwrap();
    let mut lines = counters.lines().filter(|line| line.starts_with(group));
    let column = lines.next().unwrap().split(' ').position(|it| it == name).unwrap();
    lines.next().unwrap().split(' ').nth(column).unwrap().parse().unwrap()
}

fn nft(script: &str) -> String {
    let output = Command::new("nft").arg(script).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The state of a closed socket whose peer has not acknowledged everything.
const FIN_WAIT_1: &str = "04";
