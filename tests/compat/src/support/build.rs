//! The versions that `scripts/compat.sh` has built.

use std::{env, fmt, fs, path::PathBuf, process::Command};

use super::{Output, Process, TempDir};

/// The last release or the working tree.
#[derive(Clone, Copy, PartialEq)]
pub enum Build {
    Release,
    Current,
}

impl Build {
    pub const BOTH: [Self; 2] = [Self::Release, Self::Current];
    /// Both builds, in both orders.
    pub const PAIRS: [[Self; 2]; 2] = [Self::BOTH, [Self::Current, Self::Release]];

    pub fn path(self, file: &str) -> PathBuf {
        let builds = env::var_os("COMPAT_BUILDS").expect("run these tests with scripts/compat.sh");
        PathBuf::from(builds).join(self.to_string()).join(file)
    }

    /// Reads a file of this version's source tree.
    pub fn source(self, file: &str) -> String {
        let path = self.path("source").join(file);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Release => "release",
            Self::Current => "current",
        })
    }
}

/// The `quorlock` command of one build, with an empty environment and a temporary home directory.
pub struct Cli {
    pub build: Build,
    /// The home and working directory.
    pub home: TempDir,
    variables: Vec<(String, String)>,
}

impl Cli {
    pub fn new(build: Build) -> Self {
        Self { build, home: TempDir::new(), variables: Vec::new() }
    }

    /// Returns a command for the given nodes, with timeouts that suit a loaded machine.
    pub fn with_nodes(build: Build, urls: &[String]) -> Self {
        Self::new(build)
            .env("QUORLOCK_NODES", &urls.join(" "))
            .env("QUORLOCK_CONNECT_TIMEOUT", "30s")
            .env("QUORLOCK_NODE_TIMEOUT", "9s")
            // The servers are new, and the release rejects `startup_quarantine` in a URL.
            .env("QUORLOCK_RESTART_GUARD", "after-change")
    }

    /// Returns a command whose only node refuses connections.
    pub fn unreachable(build: Build) -> Self {
        Self::new(build)
            .env("QUORLOCK_NODES", "unix:/nonexistent/socket")
            .env("QUORLOCK_CONNECT_TIMEOUT", "500ms")
    }

    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.into(), value.into()));
        self
    }

    pub fn spawn(&self, args: &[&str]) -> Process {
        let mut command = Command::new(self.build.path("quorlock"));
        command.env_clear().env("PATH", env::var_os("PATH").unwrap());
        command.env("HOME", self.home.path()).current_dir(self.home.path());
        command.envs(self.variables.iter().cloned());
        command.args(args);
        Process::spawn(command, format!("quorlock {} ({})", args.join(" "), self.build))
    }

    pub fn run(&self, args: &[&str]) -> Output {
        self.spawn(args).finish()
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn stdout(&self, args: &[&str]) -> String {
        self.run(args).expect_code(0).stdout
    }

    /// Starts `quorlock run` and waits until it holds the lock. Finishing the process releases it.
    pub fn hold(&self, args: &[&str]) -> Process {
        let mut process = self.spawn(&[&["run"], args, &["-c", "echo held; exec cat"]].concat());
        assert_eq!(process.read_line(), "held");
        process
    }
}

/// Guards against comparing a version with itself, because all builds share a target directory.
#[test]
fn builds_are_distinct() {
    for file in ["quorlock", "probe"] {
        let [old, new] = Build::BOTH.map(|build| fs::read(build.path(file)).unwrap());
        assert!(old != new, "both builds have the same {file}");
    }
}
