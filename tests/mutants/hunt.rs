//! Builds a tree that is wrong, and has its simulation say how soon that is seen.
//!
//! All are built in one place, one after another, so that only what a patch touches is compiled anew.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Mutex,
    thread::sleep,
    time::{Duration, Instant},
};

use toml::Table;

use crate::patch::{ROOT, Sources};

/// Where trees are built: one at a time.
pub struct Workshop(Mutex<PathBuf>);

/// After how many schedules something was seen.
#[derive(Debug, Default, PartialEq)]
pub struct Found {
    /// And which check saw it.
    pub caught: Option<(String, String)>,
    /// Two holders of one resource.
    pub doubled: Option<String>,
}

impl Workshop {
    pub fn open() -> Self {
        let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join("mutants");
        // Files that have moved since would stand there twice.
        for stale in ["src", "tests"] {
            let _ = fs::remove_dir_all(place.join(stale));
        }
        fs::create_dir_all(&place).unwrap();
        // Only the library and the simulation are there.
        let manifest = fs::read_to_string(Path::new(ROOT).join("Cargo.toml")).unwrap();
        let mut manifest: Table = manifest.parse().unwrap();
        for part in ["bench", "bin", "dev-dependencies", "example", "test", "workspace"] {
            manifest.remove(part);
        }
        manifest["package"].as_table_mut().unwrap().insert("autobins".into(), false.into());
        fs::write(place.join("Cargo.toml"), manifest.to_string()).unwrap();
        fs::copy(Path::new(ROOT).join("Cargo.lock"), place.join("Cargo.lock")).unwrap();
        Self(Mutex::new(place))
    }

    /// Has the simulation look for what is wrong with these sources, in so many schedules: with locks of all kinds if it is in
    /// `company`.
    pub fn hunt(
        &self,
        name: &str,
        sources: &Sources,
        company: bool,
        schedules: u64,
    ) -> Result<Found, String> {
        let program = self.build(name, sources)?;
        let simulation = Command::new(&program)
            .args(["hunt::how_soon", "--exact", "--ignored", "--nocapture"])
            .env("SCHEDULES", schedules.to_string())
            .envs(company.then_some(("COMPANY", "1")))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let said = wait(simulation.unwrap()).map_err(|error| format!("{name} {error}"));
        fs::remove_file(program).unwrap();
        let said = said?;
        let find = |what| said.lines().find_map(|line| line.strip_prefix(what));
        let caught = find("caught ").and_then(|found| found.split_once(' '));
        Ok(Found {
            caught: caught.map(|(schedules, by)| (schedules.into(), by.into())),
            doubled: find("doubled ").map(Into::into),
        })
    }

    /// Gives a copy of the program, as the next one that is built takes its place.
    fn build(&self, name: &str, sources: &Sources) -> Result<PathBuf, String> {
        let place = self.0.lock().unwrap();
        for (path, text) in &sources.0 {
            let path = place.join(path);
            // What is as it was is not compiled anew.
            if fs::read_to_string(&path).ok().as_ref() != Some(text) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
        }
        let build = Command::new(env!("CARGO"))
            .args(["test", "--test", "sim", "--features", "testing", "--profile", "mutants"])
            .args(["--no-run", "--offline"])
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
        Ok(copy)
    }
}

/// What a simulation has said at its end, if it comes to that.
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

/// For a few minutes' work, on a machine that may have other things to do.
const PATIENCE: Duration = Duration::from_secs(1800);
