//! Finds the items that each file uses, and resolves them through imports and re-exports to the
//! files that define them.

use std::collections::BTreeSet;

use crate::architecture::syntax::{Modules, Path, module, parse, read};

/// A use of one item by one file.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Dependency {
    pub(crate) file: String,
    /// The file that defines the item, or `None` if it is in another crate or cannot be resolved.
    pub(crate) defined_in: Option<String>,
    /// The item's name at its definition, or its full path if `defined_in` is `None`.
    pub(crate) item: String,
    /// Whether the use is under `#[cfg(test)]`.
    pub(crate) is_test: bool,
    /// The first line of `file` that uses the item.
    pub(crate) line: usize,
    /// Whether the crate root re-exports the item.
    pub(crate) is_public: bool,
}

impl Dependency {
    fn is_duplicate_of(&self, first: &Self) -> bool {
        (&self.file, &self.defined_in, &self.item, self.is_test)
            == (&first.file, &first.defined_in, &first.item, first.is_test)
    }
}

/// Returns the dependencies of `files`, which are pairs of a path relative to `src/` and its
/// contents.
pub(crate) fn dependencies(files: &[(String, String)]) -> Vec<Dependency> {
    let modules = &read(&parse(files));
    let root = module("lib.rs");
    let exported = modules.get(&root).into_iter().flat_map(|root| root.imports.values());
    let public: BTreeSet<_> = exported.map(|path| resolve(modules, &root, path)).collect();
    let mut found = Vec::new();
    for (module_path, module) in modules {
        let mut ancestors =
            (1..=module_path.len()).filter_map(|len| modules.get(&module_path[..len]));
        let is_test = ancestors.any(|module| module.is_test);
        for ((path, is_for_tests), line) in &module.paths {
            let target = resolve(modules, module_path, path);
            // Report an unresolved path as it was written.
            let target = if path.ends_with(&target) { path } else { &target };
            let Some((item, parent)) = target.split_last() else {
                continue;
            };
            // Importing a module is not a dependency. Only the items used through it count.
            if modules.contains_key(target) {
                continue;
            }
            let defined_in = modules.get(parent).map(|module| module.file.clone());
            found.push(Dependency {
                file: module.file.clone(),
                item: if defined_in.is_some() { item.clone() } else { target.join("::") },
                defined_in,
                is_test: is_test || *is_for_tests,
                line: *line,
                is_public: public.contains(target),
            });
        }
    }
    found.sort();
    found.dedup_by(|next, first| next.is_duplicate_of(first));
    found
}

/// Resolves `path` within `module` to the full path of a definition, a module or an external item.
fn resolve(modules: &Modules, module: &[String], path: &[String]) -> Path {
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

/// The maximum length of a re-export chain, which stops the resolution of cyclic re-exports.
const REEXPORTS_MAX: usize = 8;
