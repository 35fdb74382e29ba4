//! A temporary PostgreSQL server for one test.

use std::{
    fs,
    os::unix::{fs::chown, process::CommandExt},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use postgres::{Client, Config, NoTls};

use crate::eventually;

pub struct Postgres {
    shell: Child,
    folder: PathBuf,
}

impl Postgres {
    /// Starts a server. If PostgreSQL is not installed, prints a notice and returns `None`.
    pub fn start() -> Option<Self> {
        let is_there =
            Command::new("sh").args(["-c", &format!("{FIND} command -v initdb")]).output();
        if !is_there.unwrap().status.success() {
            println!("skipped: there is no PostgreSQL");
            return None;
        }
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        // Use the system's temporary directory, because a Unix socket path must be short.
        let folder = std::env::temp_dir().join(format!("orders-{}-{number}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{FIND} {SERVE}")]).current_dir(&folder).stdin(Stdio::piped());
        // PostgreSQL refuses to run as root.
        if rustix::process::getuid().is_root() {
            chown(&folder, Some(NOBODY), Some(NOBODY)).unwrap();
            shell.uid(NOBODY).gid(NOBODY);
        }
        let server = Self { shell: shell.spawn().unwrap(), folder };
        eventually(|| server.config().connect(NoTls).is_ok());
        Some(server)
    }

    pub fn connect(&self) -> Client {
        self.config().connect(NoTls).unwrap()
    }

    fn config(&self) -> Config {
        let mut config = Config::new();
        config.host_path(&self.folder).user("postgres");
        config
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
    }
}

/// A shell command that adds Debian's PostgreSQL directory to `PATH`.
const FIND: &str = "PATH=$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' ':');";

/// A shell script that runs the server until stdin closes, so that it stops however the test ends.
const SERVE: &str = "
    initdb --pgdata=data --auth=trust --username=postgres --no-sync >log 2>&1 || cat log
    postgres -D data -k \"$PWD\" -c listen_addresses= -c fsync=off >>log 2>&1 &
    read -r _
    kill -INT $!
    wait $!
    rm -rf \"$PWD\"
";

const NOBODY: u32 = 65534;
