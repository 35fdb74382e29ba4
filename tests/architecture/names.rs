//! What is named where, and where that is defined: names are followed through imports and re-exports. Knows nothing of
//! rooms.

use std::collections::BTreeSet;

use crate::syntax::{Modules, Path, module, parse, read};

/// A file that names an item.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Use {
    pub(crate) file: String,
    /// The file that defines the item, unless that is in another crate.
    pub(crate) home: Option<String>,
    /// As its home calls it, or with its crate.
    pub(crate) item: String,
    /// Whether it is named in what is compiled for tests only.
    pub(crate) is_test: bool,
    /// The first of those where it is named.
    pub(crate) line: usize,
    /// Whether the front page shows the item.
    pub(crate) is_public: bool,
}

impl Use {
    fn is_again(&self, first: &Self) -> bool {
        (&self.file, &self.home, &self.item, self.is_test)
            == (&first.file, &first.home, &first.item, first.is_test)
    }
}

/// All that is named in these files, which are called as they are within `src/`.
pub(crate) fn uses(files: &[(String, String)]) -> Vec<Use> {
    let modules = &read(&parse(files));
    let front = module("lib.rs");
    let shown = modules.get(&front).into_iter().flat_map(|front| front.imports.values());
    let public: BTreeSet<_> = shown.map(|path| meaning(modules, &front, path)).collect();
    let mut uses = Vec::new();
    for (place, module) in modules {
        let mut around = (1..=place.len()).filter_map(|len| modules.get(&place[..len]));
        let is_test = around.any(|module| module.is_test);
        for ((path, is_for_tests), line) in &module.named {
            let meaning = meaning(modules, place, path);
            // What is found nowhere stays as it is written, for all to see.
            let meaning = if path.ends_with(&meaning) { path } else { &meaning };
            let Some((item, inside)) = meaning.split_last() else {
                continue;
            };
            // A module by itself is nothing: what counts is what it is named for.
            if modules.contains_key(meaning) {
                continue;
            }
            let home = modules.get(inside).map(|module| module.file.clone());
            uses.push(Use {
                file: module.file.clone(),
                item: if home.is_some() { item.clone() } else { meaning.join("::") },
                home,
                is_test: is_test || *is_for_tests,
                line: *line,
                is_public: public.contains(meaning),
            });
        }
    }
    uses.sort();
    uses.dedup_by(|next, first| next.is_again(first));
    uses
}

/// What a path means in a module: the path of a definition, of a module, or of what is no part of this crate.
fn meaning(modules: &Modules, module: &[String], path: &[String]) -> Path {
    follow(modules, module, path, REEXPORTS_MAX)
}

fn follow(modules: &Modules, module: &[String], path: &[String], reexports: usize) -> Path {
    let [first, rest @ ..] = path else {
        return module.to_vec();
    };
    let inner = [module, &path[..1]].concat();
    match &**first {
        "crate" => return follow(modules, &module[..1], rest, reexports),
        "super" => return follow(modules, &module[..module.len() - 1], rest, reexports),
        "self" | "*" => return follow(modules, module, rest, reexports),
        _ if modules.contains_key(&inner) => {
            return follow(modules, &inner, rest, reexports);
        }
        _ => {}
    }
    let (Some(here), Some(reexports)) = (modules.get(module), reexports.checked_sub(1)) else {
        return path.to_vec();
    };
    if here.items.contains(first) {
        return inner;
    }
    if let Some(import) = here.imports.get(first) {
        return follow(modules, module, &[import, rest].concat(), reexports);
    }
    let globs = here.globs.iter().map(|glob| follow(modules, module, glob, reexports));
    let inner = globs.filter(|glob| modules.contains_key(glob));
    let mut found = inner.map(|inner| follow(modules, &inner, path, reexports));
    found.find(|found| found[0] == module[0]).unwrap_or_else(|| path.to_vec())
}

/// Modules that show each other's items again would be followed for ever.
const REEXPORTS_MAX: usize = 8;
