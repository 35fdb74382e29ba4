//! Connects lockers to real servers, and queries those servers.

use std::{
    collections::HashSet,
    fs,
    io::Write,
    os::unix::{fs::symlink, net::UnixStream},
    path::PathBuf,
    sync::atomic::{AtomicUsize, Ordering},
};

use quorlock::{
    AcquireError, Attempt, Builder, LocalLocker, Locker, RestartGuard, Stats,
    internal::{flush_marker, resp::encode::command},
    testing::{Answer, Network, Server, ServerBuilder, Servers},
};

use crate::{eventually, files, ms, secs};

/// Returns a builder for a server that keeps every acknowledged write when it is killed.
///
/// With `appendfsync everysec`, a server delays writing its file while a sync is in progress.
pub fn durable() -> ServerBuilder {
    Server::builder().persistent(true).config("appendfsync", "no")
}

/// Returns the value of `key` on each server.
pub fn values(servers: &[Server], key: &str) -> Vec<Option<String>> {
    servers.iter().map(|server| server.get(key).unwrap()).collect()
}

/// Waits until every server has the key.
pub fn all_have(servers: &[Server], key: &str) {
    eventually("all have it", || values(servers, key).iter().all(Option::is_some));
}

/// Runs a command on every server and asserts that it succeeds.
pub fn on_all(servers: &[Server], words: &[&str]) {
    for server in servers {
        let answer = server.command(words).unwrap();
        assert!(!matches!(answer, Answer::Error(_)), "{words:?}: {answer:?}");
    }
}

/// Sends a command without waiting for the reply. Dropping the returned stream discards the reply.
pub fn send(server: &Server, words: &[&str]) -> UnixStream {
    let mut stream = UnixStream::connect(server.socket_path()).unwrap();
    let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
    let mut bytes = Vec::new();
    command(&mut bytes, &words);
    stream.write_all(&bytes).unwrap();
    stream
}

/// Returns one section of the server's `INFO` output.
pub fn info(server: &Server, section: &str) -> String {
    match server.command(&["INFO", section]).unwrap() {
        Answer::Text(info) => info,
        answer => panic!("{answer:?}"),
    }
}

/// Returns the remaining TTL of `key` in milliseconds.
pub fn pttl(server: &Server, key: &str) -> i64 {
    integer(server, &["PTTL", key])
}

/// Returns the keys on the server, apart from the flush marker that every locker leaves.
pub fn keys(server: &Server) -> Vec<String> {
    let Answer::Array(keys) = server.command(&["KEYS", "*"]).unwrap() else { panic!("no list") };
    let text = |key| match key {
        Answer::Text(key) => key,
        key => panic!("{key:?}"),
    };
    keys.into_iter().map(text).filter(|key| !key.as_bytes().ends_with(flush_marker::NAME)).collect()
}

/// Returns the number of names that the server tracks for its clients, apart from the flush marker.
pub fn tracked_names(server: &Server) -> usize {
    let stats = info(server, "stats");
    let count = stats.lines().find_map(|line| line.strip_prefix("tracking_total_keys:"));
    let pattern = format!("*{}", flush_marker::NAME.escape_ascii());
    let Answer::Array(markers) = server.command(&["KEYS", &pattern]).unwrap() else {
        panic!("no list")
    };
    count.unwrap().parse::<usize>().unwrap().saturating_sub(markers.len())
}

/// Waits until the locker of `is_locked` has read the flush marker of each node, and created a
/// missing one.
pub fn await_marker<T>(is_locked: impl Fn(&str) -> T) {
    // Each inquiry is answered after the commands that the previous replies have caused.
    (0..3).for_each(|_| _ = is_locked("nothing"));
}

/// Returns the number of the server's [`keys`].
pub fn size(server: &Server) -> i64 {
    keys(server).len().try_into().unwrap()
}

fn integer(server: &Server, words: &[&str]) -> i64 {
    match server.command(words).unwrap() {
        Answer::Integer(number) => number,
        answer => panic!("{words:?}: {answer:?}"),
    }
}

/// Returns each node's vote as text.
pub fn said(attempt: &Attempt) -> Vec<String> {
    attempt.votes().map(|(_, vote)| vote.to_string()).collect()
}

/// Returns the attempt of a `NoQuorum` error. Panics on any other error.
#[track_caller]
pub fn no_quorum(error: AcquireError) -> Attempt {
    match error {
        AcquireError::NoQuorum(attempt) => *attempt,
        error => panic!("{error:?}"),
    }
}

/// An address that can be repointed to another server, like a DNS name or a virtual IP. It is a
/// symlink to the server's Unix socket.
pub struct Address {
    link: PathBuf,
}

impl Address {
    pub fn of(server: &Server) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("quorlock-link-{}-{count}", std::process::id());
        let address = Self { link: std::env::temp_dir().join(name) };
        address.lead_to(server);
        address
    }

    pub fn url(&self) -> String {
        format!("unix:{}", self.link.display())
    }

    /// Points the address at `server`. Existing connections are not affected.
    pub fn lead_to(&self, server: &Server) {
        let new = self.link.with_extension("new");
        symlink(server.socket_path(), &new).unwrap();
        fs::rename(new, &self.link).unwrap();
    }
}

impl Drop for Address {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.link);
    }
}

/// Returns a builder that does not wait for new servers.
pub fn eager() -> Builder {
    Builder::new().restart_guard(RestartGuard::AfterChange)
}

/// Returns `url` with the parameter that skips the wait for a new server.
pub fn eager_url(url: impl AsRef<str>) -> String {
    let url = url.as_ref();
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}startup_quarantine=false")
}

/// Returns the URLs of `servers` without any parameter.
pub fn bare_urls(servers: &[Server]) -> Vec<String> {
    servers.iter().map(Server::tcp_url).collect()
}

/// Returns the `host:port` of a `redis://` URL, or the path of a `unix:` URL.
pub fn address_in(url: &str) -> &str {
    let url = url.split_once('?').map_or(url, |(bare, _)| bare);
    url.trim_start_matches("redis://").trim_start_matches("unix:")
}

/// Returns an [`eager`] builder that states the default TTL, as a `LocalLocker` needs.
pub fn with_ttl() -> Builder {
    eager().ttl(secs(15))
}

/// Returns a builder with long timeouts, for tests that must pass on a busy machine and do not test
/// timeouts.
pub fn unhurried() -> Builder {
    with_ttl().node_timeout(secs(10)).connect_timeout(secs(10))
}

/// Returns an [`unhurried`] builder with the default restart guard.
pub fn guarded() -> Builder {
    unhurried().restart_guard(RestartGuard::default())
}

/// Returns a locker with long timeouts once every node is connected. `connect_local` alone waits
/// only for a quorum.
pub fn connected(servers: &Servers) -> LocalLocker {
    connected_by(unhurried(), servers)
}

pub fn connected_by(builder: Builder, servers: &Servers) -> LocalLocker {
    all_vote(builder.nodes(servers.tcp_urls()).connect_local().unwrap(), servers)
}

/// Starts `count` servers with a proxy in front of each, and connects a locker through the proxies.
pub fn behind_proxies(count: usize, builder: Builder) -> (Servers, Network, LocalLocker) {
    let servers = Servers::start(count).unwrap();
    let proxies = proxies(&servers);
    let locker = builder.nodes(proxies.urls()).connect_local().unwrap();
    let locker = all_vote(locker, &servers);
    (servers, proxies, locker)
}

/// Starts a proxy in front of each server.
pub fn proxies(servers: &[Server]) -> Network {
    Network::before(servers.iter().map(Server::tcp_url)).unwrap()
}

/// Waits until every node has granted a warm-up lock, then flushes the release.
pub fn all_vote(locker: LocalLocker, servers: &Servers) -> LocalLocker {
    eventually("every node votes", || {
        let Ok(guard) = locker.lock("warm-up").try_acquire() else {
            return false;
        };
        let voted = guard.extend(secs(5)).is_ok();
        locker.flush(ms(1));
        let all = values(servers, "warm-up").iter().all(Option::is_some);
        voted && guard.release().is_ok() && all
    });
    locker.flush(secs(1));
    locker
}

/// Returns a fully connected `LocalLocker` with a node timeout that suits a busy machine.
pub fn patient(servers: &Servers) -> LocalLocker {
    connected_by(with_ttl().node_timeout(secs(5)), servers)
}

/// Returns a fully connected `Locker` with a node timeout that suits a busy machine.
pub fn patient_shared(urls: impl IntoIterator<Item: AsRef<str>>) -> Locker {
    let locker = eager().nodes(urls).node_timeout(secs(5)).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

/// Returns `true` if every node is connected.
pub fn is_ready(locker: &Locker) -> bool {
    locker.stats().unwrap().nodes.iter().all(|node| node.ready)
}

/// Waits until acquires succeed while the first node is excluded for `reason`. Returns the locker's
/// statistics.
pub fn first_is_out(locker: &Locker, reason: &str) -> Stats {
    eventually("it is out", || {
        let guard = locker.lock("r").try_acquire().unwrap();
        let said = said(guard.attempt());
        guard.release().unwrap();
        said[0] == format!("not sent: {reason}")
    });
    let stats = locker.stats().unwrap();
    assert_eq!(stats.nodes[0].last_error.as_ref().unwrap().to_string(), reason);
    stats
}

/// Returns the local addresses of the TCP connections to `port` that are in `state`. The state is a
/// `/proc/net/tcp` code: `01` is established and `02` is connecting.
pub fn connections_to(port: u16, state: &str) -> HashSet<String> {
    let table = fs::read_to_string("/proc/self/net/tcp").unwrap();
    let port = format!(":{port:04X}");
    let rows = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let rows = rows.filter(|row| row[2].ends_with(&port) && row[3] == state);
    rows.map(|row| row[1].to_owned()).collect()
}

/// Returns how often the server ran `command` since its start or the last `CONFIG RESETSTAT`.
///
/// From Redis 6.2 on, the count excludes failed calls, such as handshake probes for unsupported
/// syntax.
pub fn calls(server: &Server, command: &str) -> u64 {
    let info = info(server, "commandstats");
    figure(&info, command, "calls=") - figure(&info, command, "failed_calls=")
}

/// Returns one field of a command's line in `INFO commandstats`, or 0 if it is absent.
fn figure(info: &str, command: &str, name: &str) -> u64 {
    let start = format!("cmdstat_{command}:");
    let stats = info.lines().find_map(|line| line.strip_prefix(&start));
    let number = stats.and_then(|stats| stats.split(',').find_map(|stat| stat.strip_prefix(name)));
    number.map_or(0, |number| number.trim_end().parse().unwrap())
}

/// Returns how often each handshake sends its probes to the server: twice if it rejects `HELLO`.
pub fn handshake_passes(server: &Server) -> u64 {
    1 + u64::from(matches!(server.command(&["HELLO", "2"]).unwrap(), Answer::Error(_)))
}

/// Returns the number of releases and extensions that the server ran for lockers that use the wait
/// queue, plus one probe per handshake pass.
pub fn releases(server: &Server) -> u64 {
    calls(server, "evalsha")
}

/// Returns how often a release script deleted a key, plus one probe per handshake pass.
pub fn deletes(server: &Server) -> u64 {
    calls(server, "del")
}

pub fn reset_calls(servers: &[Server]) {
    for server in servers {
        server.command(&["CONFIG", "RESETSTAT"]).unwrap();
    }
}

/// Returns the paths of the additional server binaries in `.tools/`, and prints a `skipped:`
/// line for each missing one.
pub fn programs() -> Vec<PathBuf> {
    let tools = PathBuf::from(files::ROOT).join(".tools/bin");
    let programs = ["valkey-server", "redis-server-5"].map(|name| tools.join(name));
    for missing in programs.iter().filter(|program| !program.exists()) {
        println!("skipped: {} is missing (`make setup-all` fetches it)", missing.display());
    }
    programs.into_iter().filter(|program| program.exists()).collect()
}
