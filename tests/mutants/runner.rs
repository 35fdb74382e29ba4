//! Builds the simulation from mutated sources, and reports how quickly it finds a violation.
//!
//! All mutants are built one at a time in the same directory, so that builds are incremental.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Mutex,
    thread::sleep,
    time::{Duration, Instant},
};

use toml::Table;

use crate::patch::{ROOT, Sources};

/// The build directory for mutants. The mutex allows one build at a time.
pub struct Workshop(Mutex<PathBuf>);

/// A copy of a built simulation, because the next build overwrites the original.
pub struct Simulation(PathBuf);

/// The number of schedules that the simulation needed to detect a mutant.
#[derive(Debug, Default, PartialEq)]
pub struct Found {
    /// The schedule count at the first violation, and the name of the check that failed.
    pub caught: Option<(u64, String)>,
    /// The schedule count at the first violation of mutual exclusion.
    pub doubled: Option<String>,
}

impl Workshop {
    pub fn open() -> Self {
        let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join("mutants");
        // Remove old copies, so that files that have moved do not exist twice.
        for stale in ["src", "tests"] {
            let _ = fs::remove_dir_all(place.join(stale));
        }
        fs::create_dir_all(place.join("tests")).unwrap();
        fs::write(place.join("tests/sim.rs"), SIMULATION_PROGRAM).unwrap();
        // Only the library and the simulation are copied, so drop the other targets.
        let manifest = fs::read_to_string(Path::new(ROOT).join("Cargo.toml")).unwrap();
        let mut manifest: Table = manifest.parse().unwrap();
        for part in ["bench", "bin", "dev-dependencies", "example", "test", "workspace"] {
            manifest.remove(part);
        }
        let package = manifest["package"].as_table_mut().unwrap();
        package.insert("autobins".into(), false.into());
        package.insert("autotests".into(), true.into());
        // An empty workspace keeps cargo from looking for the enclosing one.
        manifest.insert("workspace".into(), Table::new().into());
        fs::write(place.join("Cargo.toml"), manifest.to_string()).unwrap();
        fs::copy(Path::new(ROOT).join("Cargo.lock"), place.join("Cargo.lock")).unwrap();
        Self(Mutex::new(place))
    }

    /// Builds the simulation from `sources`.
    pub fn build(&self, name: &str, sources: &Sources) -> Result<Simulation, String> {
        let place = self.0.lock().unwrap();
        for (path, text) in &sources.0 {
            let path = place.join(path);
            // Leave unchanged files untouched, so that cargo does not rebuild them.
            if fs::read_to_string(&path).ok().as_ref() != Some(text) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
        }
        let build = Command::new(env!("CARGO"))
            .args([
                "test",
                "--test",
                "sim",
                "--features",
                "internals,testing",
                "--profile",
                "mutants",
            ])
            .arg("--no-run")
            .args(["--message-format", "json-render-diagnostics"])
            .env("CARGO_TARGET_DIR", place.join("target"))
            .current_dir(&*place)
            .output()
            .unwrap();
        if !build.status.success() {
            let errors = String::from_utf8_lossy(&build.stderr);
            return Err(format!("{name} does not build:\n{errors}"));
        }
        let said = String::from_utf8_lossy(&build.stdout);
        let built = said.lines().filter_map(|line| serde_json::from_str(line).ok());
        let program = built
            .filter_map(|said: serde_json::Value| said["executable"].as_str().map(PathBuf::from))
            .next_back();
        let copy = place.join(name);
        fs::copy(program.expect("the simulation"), &copy).unwrap();
        Ok(Simulation(copy))
    }
}

impl Simulation {
    /// Runs the schedules of `seeds` in search of a violation. The variable `family` selects them.
    pub fn hunt(&self, family: Option<&str>, seeds: Range<u64>) -> Result<Found, String> {
        let simulation = Command::new(&self.0)
            .args(["sim::mutation::", "--ignored", "--nocapture"])
            .env("SKIP", seeds.start.to_string())
            .env("SCHEDULES", seeds.end.to_string())
            .envs(family.map(|variable| (variable, "1")))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let name = self.0.file_name().unwrap().display();
        let said = wait(simulation.unwrap()).map_err(|error| format!("{name} {error}"))?;
        let find = |what| said.lines().find_map(|line| line.strip_prefix(what));
        let caught = find("caught ").and_then(|found| found.split_once(' '));
        Ok(Found {
            caught: caught.map(|(schedules, by)| (schedules.parse().unwrap(), by.into())),
            doubled: find("doubled ").map(Into::into),
        })
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Waits for the simulation and returns its stdout, or an error if it fails or times out.
fn wait(mut simulation: Child) -> Result<String, String> {
    let begun = Instant::now();
    while simulation.try_wait().unwrap().is_none() {
        if begun.elapsed() > PATIENCE {
            simulation.kill().unwrap();
            simulation.wait().unwrap();
            return Err(format!("runs for more than {PATIENCE:?}"));
        }
        sleep(Duration::from_millis(20));
    }
    let output = simulation.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(said) } else { Err(format!("ends with {}", output.status)) }
}

/// The root of a test program that contains only the simulation, and so builds quickly.
const SIMULATION_PROGRAM: &str = r#"
extern crate self as test_support;
#[path = "support/model/mod.rs"]
mod model;
#[path = "offline/sim/mod.rs"]
mod sim;
#[path = "support/watchdog.rs"]
mod watchdog;
"#;

/// The time limit for one simulation, which takes a few minutes on an idle machine.
const PATIENCE: Duration = Duration::from_secs(1800);
