//! In-memory copies of the source files, and the mutants that edit them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use toml::{Table, Value};

/// File contents by path, relative to the repository root.
#[derive(Clone)]
pub struct Sources(pub BTreeMap<PathBuf, String>);

pub struct Mutant {
    pub name: String,
    pub wrong: String,
    /// The variable that selects the schedules that the mutant needs, unless the plain ones do.
    pub family: Option<&'static str>,
    /// Pairs of old and new text.
    edits: Vec<(String, String)>,
}

impl Sources {
    /// Reads all files that the simulation is built from.
    pub fn read() -> Self {
        let mut sources = BTreeMap::new();
        let mut paths = SOURCES.map(PathBuf::from).to_vec();
        while let Some(path) = paths.pop() {
            if Path::new(ROOT).join(&path).is_dir() {
                paths.extend(files(&path));
            } else {
                let text = fs::read_to_string(Path::new(ROOT).join(&path)).unwrap();
                sources.insert(path, text);
            }
        }
        Self(sources)
    }

    fn edit(&mut self, old: &str, new: &str) -> Result<(), String> {
        let mut places = 0;
        for text in self.0.values_mut() {
            let count = text.matches(old).count();
            if count > 0 {
                *text = text.replace(old, new);
            }
            places += count;
        }
        if places != 1 {
            return Err(format!("the old text occurs {places} times instead of once: {old}"));
        }
        Ok(())
    }
}

impl Mutant {
    /// Reads all mutants, sorted by name.
    pub fn all() -> Vec<Self> {
        let files = files(Path::new("tests/mutants/patches"));
        let patches = files.iter().filter(|path| path.extension().is_some_and(|end| end == "toml"));
        let mut all: Vec<_> = patches
            .flat_map(|path| {
                let text = fs::read_to_string(Path::new(ROOT).join(path)).unwrap();
                let family = FAMILIES.iter().find(|(file, _)| path.ends_with(file)).map(|it| it.1);
                let patches = text.parse::<Table>();
                let patches = patches.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
                patches.into_iter().map(move |(name, patch)| Self::read(name, &patch, family))
            })
            .collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    fn read(name: String, patch: &Value, family: Option<&'static str>) -> Self {
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let edits = patch["edits"].as_array().expect("edits").iter();
        let edits = edits.map(|edit| (text(&edit[0]), text(&edit[1]))).collect();
        Self { name, wrong: text(&patch["wrong"]), family, edits }
    }

    /// Returns `sources` with this mutant's edits, or an error if an old text does not occur
    /// exactly once.
    pub fn applied_to(&self, sources: &Sources) -> Result<Sources, String> {
        let mut patched = sources.clone();
        for (old, new) in &self.edits {
            patched.edit(old, new).map_err(|error| format!("{}: {error}", self.name))?;
        }
        Ok(patched)
    }
}

/// Returns the entries of a directory, relative to the repository root.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(ROOT).join(dir)).unwrap();
    entries.map(|entry| dir.join(entry.unwrap().file_name())).collect()
}

const SOURCES: [&str; 5] =
    ["lua", "src", "tests/offline/sim", "tests/support/model", "tests/support/watchdog.rs"];

/// The patch files that need other schedules, each with the variable that selects those.
const FAMILIES: [(&str, &str); 4] = [
    ("lock_kinds.toml", "COMPANY"),
    ("cache.toml", "CACHING"),
    ("endpoint.toml", "ENDPOINTS"),
    ("mixed_ttls.toml", "MIXED_TTLS"),
];

pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
