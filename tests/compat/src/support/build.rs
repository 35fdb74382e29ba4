//! The versions that `scripts/compat.sh` has built.

use std::{env, fmt, fs, path::PathBuf, process::Command, sync::LazyLock};

use super::{Output, Process, TempDir};

/// A release or the working tree.
pub struct Build {
    pub name: &'static str,
    /// Version of the stored format. Format 1 has only exclusive locks, `run` and `status`.
    pub format: u32,
}

static RELEASES: LazyLock<Vec<Build>> = LazyLock::new(|| {
    let lines = include_str!("../../releases.txt").lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let release = |line: &'static str| {
        let (name, format) = line.split_once(' ').expect("a commit and a format");
        Build { name, format: format.trim().parse().unwrap() }
    };
    lines.map(release).collect()
});

impl Build {
    pub fn current() -> &'static Self {
        &Self { name: "current", format: u32::MAX }
    }

    pub fn newest_release() -> &'static Self {
        RELEASES.last().unwrap()
    }

    /// Returns the releases with at least the given format.
    pub fn releases(format: u32) -> impl Iterator<Item = &'static Self> {
        assert!(Self::newest_release().format >= format, "no release has format {format}");
        RELEASES.iter().filter(move |release| release.format >= format)
    }

    /// Returns this build paired with the current one, in both orders.
    pub fn pairs(&self) -> [(&Self, &Self); 2] {
        [(self, Self::current()), (Self::current(), self)]
    }

    pub fn path(&self, file: &str) -> PathBuf {
        let builds = env::var_os("COMPAT_BUILDS").expect("run these tests with scripts/compat.sh");
        PathBuf::from(builds).join(self.name).join(file)
    }

    /// Reads a file of this version's source tree.
    pub fn source(&self, file: &str) -> String {
        let path = self.path("source").join(file);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The `quorlock` command of one build, with an empty environment and a temporary home directory.
pub struct Cli<'a> {
    pub build: &'a Build,
    /// The home and working directory.
    pub home: TempDir,
    variables: Vec<(String, String)>,
}

impl<'a> Cli<'a> {
    pub fn new(build: &'a Build) -> Self {
        Self { build, home: TempDir::new(), variables: Vec::new() }
    }

    /// Returns a command for the given nodes, with timeouts that suit a loaded machine.
    pub fn with_nodes(build: &'a Build, urls: &[String]) -> Self {
        Self::new(build)
            .env("QUORLOCK_NODES", &urls.join(" "))
            .env("QUORLOCK_CONNECT_TIMEOUT", "30s")
            .env("QUORLOCK_NODE_TIMEOUT", "9s")
    }

    /// Returns a command whose only node refuses connections.
    pub fn unreachable(build: &'a Build) -> Self {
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
        match args {
            // Format 1 has no variable for the node timeout.
            ["run", rest @ ..] if self.build.format == 1 => {
                command.args(["run", "--node-timeout", "9s"]).args(rest)
            }
            _ => command.args(args),
        };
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
        let builds = Build::releases(1).chain([Build::current()]);
        let mut seen = Vec::new();
        for build in builds {
            let contents = fs::read(build.path(file)).unwrap();
            assert!(!seen.contains(&contents), "{file} of {build} is a copy of another build");
            seen.push(contents);
        }
    }
}
