//! One test server, with its options, process, temporary directory and port.

use std::{
    ffi::OsString,
    fs,
    io::{self, Write},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::unix::fs::{FileTypeExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

use super::{
    answer::Answer,
    process::{Process, supervised},
};

/// A `redis-server` or `valkey-server` process for tests.
///
/// Dropping it kills the server and removes its directory.
///
/// # Blocking
///
/// Methods that start, stop or query the server block until they finish or time out. Each of these
/// steps has a timeout of 5 to 10 s.
#[derive(Debug)]
pub struct Server {
    binary: PathBuf,
    args: Vec<OsString>,
    /// Whether the TCP port uses TLS.
    tls: bool,
    dir: TempDir,
    port: u16,
    /// Keeps other test servers from answering on the port while this one is stopped.
    reservation: Option<UdpSocket>,
    /// The server's process, or `None` after it was stopped.
    process: Option<Process>,
    /// The shell that runs the server, and that kills it and removes its directory if the test
    /// process dies. `None` until the server is first started.
    shell: Option<Child>,
}

/// Whether a restarted server keeps its data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(clippy::exhaustive_enums)] // data is either kept or not
pub enum Data {
    /// The server reloads its data from disk. If it was started with [`ServerBuilder::persistent`],
    /// this preserves its keys, except for writes that had not reached the append-only file yet.
    Keep,
    /// The server starts empty.
    Wipe,
}

/// A builder for a [`Server`] with custom options. Created by [`Server::builder`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until the server is started"]
pub struct ServerBuilder {
    binary: Option<PathBuf>,
    args: Vec<OsString>,
    persistent: bool,
    tls: bool,
}

impl ServerBuilder {
    /// Sets the server executable.
    ///
    /// By default, the executable is located as described in [`Server::builder`].
    pub fn binary(mut self, binary: impl Into<PathBuf>) -> Self {
        self.binary = Some(binary.into());
        self
    }

    /// Sets a server configuration directive, as in `config("maxclients", "1")`.
    pub fn config(mut self, directive: &str, value: &str) -> Self {
        self.args.extend([format!("--{directive}").into(), value.into()]);
        self
    }

    /// Makes the server's TCP port accept only TLS connections. By default, it uses plain text.
    ///
    /// The arguments are PEM files with the server's certificate, its private key, and the
    /// authorities that issue client certificates. Clients need no certificate unless you also call
    /// `config("tls-auth-clients", "yes")` afterwards. The server must have been built with TLS
    /// support.
    pub fn tls(mut self, cert: &Path, key: &Path, ca: &Path) -> Self {
        self.tls = true;
        for (what, file) in [("cert-file", cert), ("key-file", key), ("ca-cert-file", ca)] {
            self.args.extend([format!("--tls-{what}").into(), file.into()]);
        }
        self.config("tls-auth-clients", "no")
    }

    /// Sets whether the server keeps an append-only file, so that a [`restart`](Server::restart)
    /// can preserve its data.
    ///
    /// The file is synced once per second. The default is `false`.
    pub fn persistent(mut self, persistent: bool) -> Self {
        self.persistent = persistent;
        self
    }

    /// Starts the server and waits until it has loaded its data and replies to commands.
    ///
    /// # Errors
    ///
    /// Returns an error if no server executable is found, or if the server exits or does not reply
    /// within 10 s. In the latter cases, the error includes the last lines of the server's log.
    pub fn start(self) -> io::Result<Server> {
        let binary = self.binary.map_or_else(find_binary, Ok)?;
        let append_only = if self.persistent { "yes" } else { "no" };
        let defaults = ["--appendonly", append_only, "--appendfsync", "everysec", "--save", ""];
        // The caller's directives go last, so that they override the defaults above.
        let args = defaults.map(OsString::from).into_iter().chain(self.args).collect();
        Server::launch(binary, args, self.tls)
    }
}

impl Server {
    /// Starts a server with default options and no persistence.
    ///
    /// # Errors
    ///
    /// See [`ServerBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Returns a builder for a server with custom options.
    ///
    /// By default, the executable is the path in the `QUORLOCK_SERVER` environment variable. If
    /// that is not set, it is `redis-server` or `valkey-server` from the `PATH`.
    pub fn builder() -> ServerBuilder {
        ServerBuilder { binary: None, args: Vec::new(), persistent: false, tls: false }
    }

    /// Returns the server's TCP URL: `redis://127.0.0.1:port`, or `rediss://…` if it uses TLS.
    ///
    /// With this URL, a locker [waits for the new server](crate::RestartGuard::AfterStart). To skip
    /// that, append `?startup_quarantine=false`, as [`Servers::tcp_urls`](super::Servers::tcp_urls)
    /// does.
    pub fn tcp_url(&self) -> String {
        let scheme = if self.tls { "rediss" } else { "redis" };
        format!("{scheme}://127.0.0.1:{}", self.port)
    }

    /// Returns the URL of the server's Unix socket, in the form `unix:/path`.
    ///
    /// A locker waits for the new server, as with [`tcp_url`](Self::tcp_url).
    pub fn unix_url(&self) -> String {
        format!("unix:{}", self.socket_path().display())
    }

    /// Returns the port on which the server listens at 127.0.0.1, and at ::1 if IPv6 is available.
    ///
    /// The port stays the same across restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the path of the server's Unix socket, which stays the same across restarts.
    pub fn socket_path(&self) -> PathBuf {
        self.dir.path().join("s")
    }

    /// Returns the server's process ID, or `None` after [`kill`](Self::kill),
    /// [`terminate`](Self::terminate) or a failed restart. A server that exited by itself still
    /// reports its ID.
    pub fn pid(&self) -> Option<u32> {
        let process = self.process.as_ref()?;
        u32::try_from(process.pid.as_raw_nonzero().get()).ok()
    }

    /// Kills the server with `SIGKILL` to simulate a crash, and waits for it to exit.
    ///
    /// # Errors
    ///
    /// Returns an error if the process does not exit within 10 s.
    pub fn kill(&mut self) -> io::Result<()> {
        self.stop(Signal::KILL)
    }

    /// Shuts the server down with `SIGTERM` and waits for it to exit.
    ///
    /// # Errors
    ///
    /// Returns an error if the process does not exit within 10 s.
    pub fn terminate(&mut self) -> io::Result<()> {
        self.stop(Signal::TERM)
    }

    /// Suspends the server with `SIGSTOP`.
    ///
    /// The kernel still accepts connections and data, but the server does not reply.
    ///
    /// # Errors
    ///
    /// Returns an error if the server is not running.
    pub fn pause(&self) -> io::Result<()> {
        self.signal(Signal::STOP)
    }

    /// Resumes the server after a [`pause`](Self::pause).
    ///
    /// # Errors
    ///
    /// Returns an error if the server is not running.
    pub fn resume(&self) -> io::Result<()> {
        self.signal(Signal::CONT)
    }

    /// Restarts the server on the same port and socket. If it is still running, it is killed first.
    ///
    /// # Errors
    ///
    /// See [`ServerBuilder::start`].
    pub fn restart(&mut self, data: Data) -> io::Result<()> {
        self.kill()?;
        if data == Data::Wipe {
            for entry in fs::read_dir(&self.dir)? {
                let entry = entry?;
                match entry.file_type()? {
                    kind if kind.is_dir() => fs::remove_dir_all(entry.path())?,
                    kind if kind.is_socket() => {}
                    _ => fs::remove_file(entry.path())?,
                }
            }
        }
        // Retry, because another process may be using the port temporarily.
        let until = Instant::now() + START_TIMEOUT;
        loop {
            match self.run() {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until =>
                {
                    thread::sleep(PORT_RETRY_DELAY);
                }
                result => return result,
            }
        }
    }

    /// Returns `true` if the server's process is alive, even if it is paused.
    pub fn is_running(&self) -> bool {
        self.process.as_ref().is_some_and(Process::is_alive)
    }

    /// Sends a command to the server over a new connection and returns the reply.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorlock::testing::{Answer, Server};
    ///
    /// let server = Server::start()?;
    /// server.command(&["SET", "k", "v"])?;
    /// assert_eq!(server.command(&["GET", "k"])?, Answer::Text("v".into()));
    /// # Ok::<(), std::io::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the connection fails or the server does not reply within 5 s. An error
    /// reply is returned as [`Answer::Error`].
    pub fn command(&self, args: &[&str]) -> io::Result<Answer> {
        Answer::request(&self.socket_path(), args)
    }

    /// Returns the value of a string key, or `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// Returns an error if [`command`](Self::command) fails or the server replies with an error.
    pub fn get(&self, key: &str) -> io::Result<Option<String>> {
        match self.command(&["GET", key])? {
            Answer::Text(value) => Ok(Some(value)),
            Answer::Null => Ok(None),
            answer => Err(io::Error::other(format!("GET {key}: {answer:?}"))),
        }
    }

    /// Deletes a key.
    ///
    /// A lock's key is the locker's [key prefix](crate::Builder::key_prefix) followed by the
    /// resource name.
    ///
    /// # Errors
    ///
    /// Returns an error if [`command`](Self::command) fails. An error reply from the server is
    /// ignored.
    pub fn take_away(&self, key: &str) -> io::Result<()> {
        self.command(&["DEL", key]).map(drop)
    }

    /// Starts a new server in a new directory on a free port, with `args` as extra arguments.
    fn launch(binary: PathBuf, args: Vec<OsString>, tls: bool) -> io::Result<Self> {
        let dir = new_dir()?;
        let mut server =
            Self { binary, args, tls, dir, port: 0, reservation: None, process: None, shell: None };
        for _ in 0..PORTS_TRIED_MAX {
            let (port, reservation) = free_port()?;
            server.port = port;
            server.reservation = Some(reservation);
            match server.run() {
                // Another process took the port after `free_port` checked it.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result.map(|()| server),
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, "no free port was found"))
    }

    /// Spawns the server and waits until it is ready.
    fn run(&mut self) -> io::Result<()> {
        self.stop_supervisor()?;
        let mut shell = self.supervisor_command().spawn()?;
        self.process = Some(Process::read(&mut shell)?);
        self.shell = Some(shell);
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            // Any reply except `LOADING` means that the server is ready, even an error.
            match self.command(&["PING"]) {
                Ok(Answer::Error(text)) if text.starts_with("LOADING") => {}
                Ok(_) => return Ok(()),
                Err(_) => {}
            }
            if !self.is_running() || Instant::now() > deadline {
                self.kill()?;
                return Err(self.start_error());
            }
            thread::sleep(Duration::from_millis(2));
        }
    }

    fn supervisor_command(&self) -> Command {
        let mut shell = supervised(&self.binary, self.dir.path());
        let port = self.port.to_string();
        if self.tls {
            shell.args(["--port", "0", "--tls-port", &port]);
        } else {
            shell.args(["--port", &port]);
        }
        shell.args(["--bind", "127.0.0.1"]);
        if has_ipv6() {
            shell.arg("::1");
        }
        shell.arg("--unixsocket").arg(self.socket_path()).arg("--dir").arg(self.dir.path());
        shell.args(["--logfile", "log", "--daemonize", "no"]).args(&self.args);
        shell
    }

    /// Returns the error for a failed start, with the last lines of the server's log.
    fn start_error(&self) -> io::Error {
        let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        let lines: Vec<_> = log.lines().rev().take(5).collect();
        let tail = lines.into_iter().rev().collect::<Vec<_>>().join("\n");
        let kind = if log.contains("Address already in use") {
            io::ErrorKind::AddrInUse
        } else {
            io::ErrorKind::Other
        };
        io::Error::new(kind, format!("{} failed to start: {tail}", self.binary.display()))
    }

    /// Sends `signal` to the server and waits for it to exit.
    fn stop(&mut self, signal: Signal) -> io::Result<()> {
        let Some(process) = &self.process else {
            return Ok(());
        };
        if process.is_alive() {
            let _ = kill_process(process.pid, signal);
            // A paused process handles no signal except `SIGKILL` until it is resumed.
            let _ = kill_process(process.pid, Signal::CONT);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        wait_for_exit(deadline, || process.is_alive())?;
        let process = self.process.take();
        self.send_to_supervisor("reap")?;
        // The server's sockets can stay open until all of its threads have ended.
        wait_for_exit(deadline, || process.as_ref().is_some_and(Process::exists))
    }

    /// Stops the supervisor, the shell process that launches the server and cleans up after it.
    /// Tells the supervisor not to remove the server's directory.
    fn stop_supervisor(&mut self) -> io::Result<()> {
        self.send_to_supervisor("keep")?;
        self.shell.take().map_or(Ok(()), |mut shell| shell.wait().map(drop))
    }

    fn send_to_supervisor(&mut self, line: &str) -> io::Result<()> {
        let stdin = self.shell.as_mut().and_then(|shell| shell.stdin.as_mut());
        stdin.map_or(Ok(()), |stdin| stdin.write_all(format!("{line}\n").as_bytes()))
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        let process = self.process.as_ref().filter(|process| process.is_alive());
        let process = process.ok_or_else(|| io::Error::other("the server is not running"))?;
        Ok(kill_process(process.pid, signal)?)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.stop(Signal::KILL);
        let _ = self.stop_supervisor();
    }
}

fn wait_for_exit(deadline: Instant, is_pending: impl Fn() -> bool) -> io::Result<()> {
    while is_pending() {
        if Instant::now() > deadline {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the server did not exit"));
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn find_binary() -> io::Result<PathBuf> {
    if let Some(binary) = std::env::var_os("QUORLOCK_SERVER").filter(|path| !path.is_empty()) {
        return Ok(binary.into());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let names = ["redis-server", "valkey-server"];
    let mut candidates =
        names.iter().flat_map(|name| std::env::split_paths(&path).map(move |dir| dir.join(name)));
    candidates.find(|candidate| candidate.is_file()).ok_or_else(|| {
        let text = "neither redis-server nor valkey-server is on the PATH: install one (for example \
                    `apt install redis-server` or `brew install valkey`), or set QUORLOCK_SERVER \
                    to its path";
        io::Error::new(io::ErrorKind::NotFound, text)
    })
}

/// Creates a private temporary directory whose path is short enough to hold a Unix socket.
fn new_dir() -> io::Result<TempDir> {
    let parent = std::env::temp_dir();
    let fits = parent.join("quorlock-XXXXXX").as_os_str().len() < SOCKET_DIR_LEN_MAX;
    let parent = if fits { &parent } else { Path::new("/tmp") };
    let private = fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix("quorlock-").permissions(private).tempdir_in(parent)
}

/// Returns a free loopback port below the ephemeral range, with its reservation. An ephemeral port
/// could be taken by an outgoing connection while the server restarts.
fn free_port() -> io::Result<(u16, UdpSocket)> {
    let mut last = Err(io::ErrorKind::AddrInUse.into());
    for _ in 0..PORTS_TRIED_MAX {
        let mut random = [0; 2];
        getrandom::fill(&mut random)?;
        let port = 10_000 + u16::from_le_bytes(random) % 22_000;
        last = reserve(port).map(|reservation| (port, reservation));
        if last.is_ok() {
            break;
        }
    }
    last
}

/// Reserves the TCP `port` among the test servers of all processes, by binding its UDP counterpart.
fn reserve(port: u16) -> io::Result<UdpSocket> {
    let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok(reservation)
}

fn has_ipv6() -> bool {
    TcpListener::bind("[::1]:0").is_ok()
}

/// Length limit for the path of a server's directory, which contains its Unix socket. A socket path
/// has at most 104 to 108 bytes including the NUL, depending on the system.
const SOCKET_DIR_LEN_MAX: usize = 98;

/// Number of random ports to try. Collisions are rare.
const PORTS_TRIED_MAX: u32 = 20;

const START_TIMEOUT: Duration = Duration::from_secs(10);
const PORT_RETRY_DELAY: Duration = Duration::from_millis(100);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_of_a_stopped_server_is_not_reused() {
        let mut server = Server::start().unwrap();
        server.kill().unwrap();
        assert_eq!(reserve(server.port()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
