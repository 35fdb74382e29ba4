//! An `LD_PRELOAD` library, compiled on demand, that shifts the wall clock of a running process and
//! can make the OS random number source fail. It also has the mock [resolver](crate::resolver).

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
};

use quorlock::testing::{Server, ServerBuilder};

/// The compiled library and its clock offset, which all processes started with it share.
pub struct Preload {
    pub(crate) dir: PathBuf,
}

impl Preload {
    /// Compiles the library. Prints a `skipped:` line and returns `None` if that is not possible.
    pub fn new() -> Option<Self> {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("quorlock-preload-{}-{count}", std::process::id());
        let preload = Self { dir: std::env::temp_dir().join(name) };
        fs::create_dir(&preload.dir).unwrap();
        preload.set_clock(0);
        // A child process writes the files, because a file cannot be executed while any process has
        // it open for writing.
        let mut shell = Command::new("sh");
        shell
            .args(["-c", BUILD, "sh"])
            .arg(&preload.dir)
            .stdin(Stdio::piped())
            .stderr(Stdio::null());
        let mut shell = shell.spawn().unwrap();
        shell.stdin.take().unwrap().write_all(include_bytes!("preload.c")).unwrap();
        let built = cfg!(target_os = "linux") && shell.wait().unwrap().success();
        if !built {
            eprintln!("skipped: there is no C compiler to build a library to preload with");
        }
        built.then_some(preload)
    }

    /// Sets the offset of the wall clock from real time, in seconds.
    pub fn set_clock(&self, secs: i64) {
        // Overwrite without truncating, because other processes have the file mapped.
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(self.clock());
        file.unwrap().write_all(&secs.to_ne_bytes()).unwrap();
    }

    /// Returns a builder for a server that uses this clock.
    pub fn server(&self) -> ServerBuilder {
        Server::builder().binary(self.dir.join("server"))
    }

    /// Makes `command` use this clock.
    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.env("LD_PRELOAD", self.dir.join("preload.so")).env("PRELOAD_CLOCK", self.clock())
    }

    fn clock(&self) -> PathBuf {
        self.dir.join("clock")
    }
}

impl Drop for Preload {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

const BUILD: &str = r#"
    ${CC:-cc} -shared -fPIC -O1 -x c -o "$1/preload.so" - -ldl || exit
    cat > "$1/server" <<END
#!/bin/sh
server=\$(command -v "\${QUORLOCK_SERVER:-redis-server}" || command -v valkey-server)
export LD_PRELOAD="$1/preload.so" PRELOAD_CLOCK="$1/clock"
exec "\$server" "\$@"
END
    chmod +x "$1/server"
"#;
