//! What holds of the plan of the house: each rule, and all that breaks it.

use std::collections::BTreeSet;

use crate::{
    circles::{Arrows, circles},
    names::{Use, uses},
};

/// All that is wrong with the files of `src/`, each with its name there and its text, by the table of rooms on `page`.
pub(crate) fn findings(files: &[(String, String)], page: &str) -> Vec<String> {
    let mut found = Found::default();
    let rooms = rooms(page);
    every_file_is_in_a_room(files, &rooms, &mut found);
    every_room_is_there(files, &rooms, &mut found);
    let uses = uses(files);
    no_arrow_runs_up(&uses, &rooms, &mut found);
    no_files_form_a_circle(&uses, &rooms, &mut found);
    no_room_knows_what_is_foreign_to_it(&uses, &mut found);
    found.0.iter().map(|(file, line, what)| format!("{file}:{line}: {what}")).collect()
}

/// Sorted by file and line.
#[derive(Default)]
struct Found(BTreeSet<(String, usize, String)>);

impl Found {
    fn add(&mut self, file: &str, line: usize, what: impl Into<String>) {
        self.0.insert((file.into(), line, what.into()));
    }
}

/// A folder within `src/`, or a file with what may be in a folder of its name; and its line on the page.
struct Room {
    name: String,
    line: usize,
}

impl Room {
    fn has(&self, file: &str) -> bool {
        let name = self.name.trim_end_matches('/').trim_end_matches(".rs");
        file == self.name || file.strip_prefix(name).is_some_and(|rest| rest.starts_with('/'))
    }
}

/// From top to bottom.
fn rooms(page: &str) -> Vec<Room> {
    let mut rooms = Vec::new();
    let below = page.lines().zip(1..).skip_while(|(text, _)| *text != "## Rooms").skip(1);
    for (text, line) in below.take_while(|(text, _)| !text.starts_with("## ")) {
        let name = text.strip_prefix("| `").and_then(|row| row.split_once('`'));
        rooms.extend(name.map(|(name, _)| Room { name: name.into(), line }));
    }
    rooms
}

fn every_file_is_in_a_room(files: &[(String, String)], rooms: &[Room], found: &mut Found) {
    for (file, _) in files {
        if !rooms.iter().any(|room| room.has(file)) {
            found.add(file, 1, "is in no room");
        }
    }
}

fn every_room_is_there(files: &[(String, String)], rooms: &[Room], found: &mut Found) {
    for Room { name, line } in
        rooms.iter().filter(|room| !files.iter().any(|(file, _)| room.has(file)))
    {
        found.add("ARCHITECTURE.md", *line, format!("{name} is gone"));
    }
}

/// Whether the one file is in a room above the other's.
fn is_above(home: &str, file: &str, rooms: &[Room]) -> bool {
    let place = |file: &str| rooms.iter().position(|room| room.has(file));
    place(home).is_some_and(|home| Some(home) < place(file))
}

/// Tests may use what users may.
fn no_arrow_runs_up(uses: &[Use], rooms: &[Room], found: &mut Found) {
    for Use { file, line, item, home, is_test, is_public } in uses {
        let Some(home) = home else {
            continue;
        };
        let is_open = *is_test && (*is_public || home.starts_with("testing"));
        if is_above(home, file, rooms) && !is_open {
            found.add(file, *line, format!("names `{item}` of {home}, which is above it"));
        }
    }
}

/// Tests may stand on what stands on them. An arrow that runs up is told by itself, and not with each circle that it closes.
fn no_files_form_a_circle(uses: &[Use], rooms: &[Room], found: &mut Found) {
    let mut arrows: Arrows<'_, Vec<&Use>> = Arrows::new();
    for used in uses.iter().filter(|used| !used.is_test) {
        let is_other = |home: &&str| *home != used.file && !is_above(home, &used.file, rooms);
        if let Some(home) = used.home.as_deref().filter(is_other) {
            arrows.entry(&used.file).or_default().entry(home).or_default().push(used);
        }
    }
    for circle in circles(&arrows) {
        let mut what = String::from("is in a circle:");
        for (from, to) in circle.iter().zip(circle.iter().cycle().skip(1)) {
            let uses = &arrows[from][to];
            let items: Vec<_> = uses.iter().map(|used| format!("`{}`", used.item)).collect();
            what += &format!("\n    {from}:{} names {} of {to}", uses[0].line, items.join(", "));
        }
        found.add(circle[0], arrows[circle[0]][circle[1]][0].line, what);
    }
}

fn no_room_knows_what_is_foreign_to_it(uses: &[Use], found: &mut Found) {
    for Use { file, line, item, .. } in uses.iter().filter(|used| used.home.is_none()) {
        let is_named = |foreign: &&str| {
            let (item, foreign) = (format!("{item}::"), format!("{foreign}::"));
            let all = item.strip_suffix("*::");
            item.starts_with(&foreign) || all.is_some_and(|all| foreign.starts_with(all))
        };
        for (room, foreign, why) in FOREIGN {
            if file.starts_with(room) && foreign.iter().any(is_named) {
                found.add(file, *line, format!("names `{item}`: {why}"));
            }
        }
    }
}

/// What is foreign to a room, and why. What begins with `crate` was to be found in the house, and was not.
const FOREIGN: [(&str, &[&str], &str); 7] = [
    ("", &["crate", "self", "super"], "this test does not find it"),
    ("bin/", &["quorlock::internal"], "the command knows the public API only"),
    (
        "redlock/",
        &["std::env", "std::process", "std::thread"],
        "the algorithm is one thread's, and is told all",
    ),
    (
        "redlock/",
        &["mio", "rustix", "std::fs", "std::net", "std::os"],
        "the algorithm is fed bytes",
    ),
    (
        "redlock/",
        &["std::time::Instant", "std::time::SystemTime", "std::time::UNIX_EPOCH"],
        "the time is an argument",
    ),
    ("redlock/", &LOCKS, "the algorithm shares nothing"),
    (
        "redlock/",
        &["metrics", "tracing"],
        "the algorithm says what happens, and knows nobody who listens",
    ),
];

const LOCKS: [&str; 10] = [
    "core::sync",
    "std::sync::Barrier",
    "std::sync::Condvar",
    "std::sync::LazyLock",
    "std::sync::Mutex",
    "std::sync::Once",
    "std::sync::OnceLock",
    "std::sync::RwLock",
    "std::sync::atomic",
    "std::sync::mpsc",
];
