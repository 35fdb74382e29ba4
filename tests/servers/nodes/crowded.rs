//! Inspection of a node that has many keys besides its locks.

use quorlock::{FindingKind, testing::Server};
use test_support::{calls, guarded, info, secs, unhurried};

fn add_counters(server: &Server, count: u32) {
    let script = "for i = ARGV[1], ARGV[1] + 999 do
        local key = 'orders/' .. i .. ':fencing-counter'
        redis.call('HSET', key, 'count', 1, 'run', string.rep('a', 40))
        redis.call('EXPIRE', key, 600)
    end";
    for first in (0..count).step_by(1000) {
        server.command(&["EVAL", script, "0", &first.to_string()]).unwrap();
    }
}

#[test]
fn full_node_blames_counters_only_if_they_fill_it() {
    let server = Server::start().unwrap();
    add_counters(&server, 20_000);
    let finding_when_full = || {
        let memory = info(&server, "memory");
        let used = memory.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap();
        server.command(&["CONFIG", "SET", "maxmemory", used]).unwrap();
        let findings = guarded().node(server.tcp_url()).inspect().unwrap().findings;
        server.command(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
        findings.into_iter().find(|it| it.kind == FindingKind::Memory).unwrap()
    };
    let finding = finding_when_full();
    assert!(finding.what.contains("about 20000 fencing counters"), "{finding:?}");
    assert!(finding.remedy.contains("counter_ttl"), "{finding:?}");

    server.command(&["SETRANGE", "other", "50000000", "x"]).unwrap();
    assert_eq!(&*finding_when_full().what, "memory is nearly full (maxmemory)");
}

#[test]
fn listing_scans_large_pages_and_reads_no_counter() {
    let server = Server::start().unwrap();
    add_counters(&server, 40_000);
    let builder = unhurried().node(server.tcp_url()).ttl(secs(600));
    let locker = builder.clone().connect().unwrap();
    let lock = |number| locker.lock(format!("held/{number}")).try_acquire().unwrap();
    let guards: Vec<_> = (0..20).map(lock).collect();
    let locks = builder.status_all("").unwrap();
    assert!(locks.is_complete && locks.found.len() == guards.len());
    assert!(calls(&server, "scan") <= 25);
    assert!(!info(&server, "errorstats").contains("WRONGTYPE"));
}
