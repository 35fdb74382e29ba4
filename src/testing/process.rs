//! A test server's process, and the supervisor shell that kills it and removes its directory if the
//! test process dies.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::Path,
    process::{Child, Command, Stdio},
};

use rustix::{
    io::ioctl_fionbio,
    process::{Pid, test_kill_process},
};

#[derive(Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    /// A non-blocking pipe whose other end only the server and its children hold.
    pipe: File,
}

/// Returns the command that runs `server` under a supervisor shell, which kills the server and
/// removes `dir` if the test process dies. The caller appends the server's arguments.
pub(super) fn supervised(server: &Path, dir: &Path) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(SUPERVISOR).arg("quorlock-server").arg(dir).arg(server);
    shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    // Use a separate process group, so that Ctrl-C reaches only the test process and the supervisor
    // can clean up afterwards.
    shell.process_group(0);
    shell
}

impl Process {
    /// Reads the server's process ID from the output of the shell that started the server.
    pub(super) fn read(shell: &mut Child) -> io::Result<Self> {
        let not_started = || io::Error::other("the shell did not start the server");
        let pipe = File::from(OwnedFd::from(shell.stdout.take().ok_or_else(not_started)?));
        let mut line = String::new();
        BufReader::new((&pipe).take(32)).read_line(&mut line)?;
        let pid = line.trim().parse().ok().and_then(Pid::from_raw).ok_or_else(not_started)?;
        ioctl_fionbio(&pipe, true)?;
        Ok(Self { pid, pipe })
    }

    /// Returns `true` until the process has been reaped.
    pub(super) fn exists(&self) -> bool {
        test_kill_process(self.pid).is_ok()
    }

    /// Returns `true` if the process exists and is not a zombie.
    ///
    /// The shell that started the server may not reap it until asked to, so a server that has
    /// exited can remain as a zombie, which still accepts signals.
    pub(super) fn is_alive(&self) -> bool {
        if !self.exists() {
            return false;
        }
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid.as_raw_nonzero()));
        match stat {
            Ok(stat) => !stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" Z")),
            Err(_) if Path::new("/proc/self/stat").exists() => false,
            // The pipe is the second choice, because a background save can outlive the server.
            Err(_) => !matches!((&self.pipe).read(&mut [0]), Ok(0)),
        }
    }
}

/// The shell script that runs a test server and cleans up after it, even if the test process dies.
///
/// The script takes these steps:
///
/// 1. It starts the server and prints the server's process ID. From then on, only the server keeps
///    the script's stdout open, as descriptor 9.
/// 2. It waits for a line or end of file on stdin.
/// 3. It kills and reaps the server.
/// 4. If the line was `reap`, it waits for a second line.
/// 5. It removes the server's directory, unless the last line was `keep`.
///
/// Some shells, such as dash, do not reap an exited server before step 3. With those, the process
/// ID cannot have been reused, so the kill cannot hit another process.
const SUPERVISOR: &str = "
    trap '' INT TERM HUP
    dir=$1
    shift
    \"$@\" 9>&1 </dev/null >/dev/null 2>&1 &
    echo $!
    exec >/dev/null
    read -r word
    kill -9 $!
    wait $!
    [ \"$word\" != reap ] || read -r word
    [ \"$word\" = keep ] || rm -rf \"$dir\"
";
