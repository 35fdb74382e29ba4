//! Parses source files and records what each module defines, imports and refers to.
//!
//! Paths are recorded as written. `dependencies.rs` resolves them.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Ident, TokenStream, TokenTree};
use syn::{
    Attribute, ImplItem, Item, ItemMod, Macro, MetaList, Stmt, UseTree,
    visit::{self, Visit},
};

/// The segments of a path. A module's path starts with its crate, `lib` or `bin`.
pub(crate) type Path = Vec<String>;

pub(crate) type Modules = BTreeMap<Path, Module>;

#[derive(Default)]
pub(crate) struct Module {
    pub(crate) file: String,
    pub(crate) is_test: bool,
    pub(crate) items: BTreeSet<String>,
    /// The imported paths, keyed by their local names.
    pub(crate) imports: BTreeMap<String, Path>,
    pub(crate) globs: Vec<Path>,
    /// The first line of each path that the module uses, keyed by the path as written and whether
    /// the use is under `#[cfg(test)]`.
    pub(crate) paths: BTreeMap<(Path, bool), usize>,
}

/// Parses each file and returns it with its name.
pub(crate) fn parse(files: &[(String, String)]) -> Vec<(&str, syn::File)> {
    let parse = |(file, text): &'_ (String, String)| {
        syn::parse_file(text).unwrap_or_else(|error| panic!("{file}: {error}"))
    };
    files.iter().map(|file| (&*file.0, parse(file))).collect()
}

pub(crate) fn read(files: &[(&str, syn::File)]) -> Modules {
    let mut modules = Modules::new();
    for (file, syntax) in files {
        let module = module(file);
        modules.entry(module.clone()).or_default().file = String::from(*file);
        Reader { modules: &mut modules, module, is_test: false }.visit_file(syntax);
    }
    modules
}

/// Returns the module path of a file: `types/time.rs` is `lib::types::time`, and
/// `bin/quorlock/main.rs` is `bin`.
pub(crate) fn module(file: &str) -> Path {
    let (root, inner) = match file.strip_prefix("bin/").and_then(|file| file.split_once('/')) {
        Some((_, inner)) => ("bin", inner),
        None => ("lib", file),
    };
    let segments = inner.trim_end_matches(".rs").split('/');
    let segments = segments.filter(|word| !["lib", "main", "mod"].contains(word));
    [root].into_iter().chain(segments).map(String::from).collect()
}

/// A visitor that records the modules of one file.
struct Reader<'a> {
    modules: &'a mut Modules,
    module: Path,
    is_test: bool,
}

impl Reader<'_> {
    fn current(&mut self) -> &mut Module {
        self.modules.entry(self.module.clone()).or_default()
    }

    fn record(&mut self, path: Path, line: usize) {
        let is_test = self.is_test;
        self.current().paths.entry((path, is_test)).or_insert(line);
    }

    fn import(&mut self, prefix: &[String], tree: &UseTree) {
        let joined = |ident: &Ident| [prefix, &[ident.to_string()]].concat();
        let (ident, name) = match tree {
            UseTree::Path(inner) => return self.import(&joined(&inner.ident), &inner.tree),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.import(prefix, tree));
            }
            UseTree::Glob(glob) => {
                self.current().globs.push(prefix.to_vec());
                let all = [prefix, &["*".into()]].concat();
                return self.record(all, line(glob.star_token.spans[0]));
            }
            UseTree::Name(leaf) if leaf.ident == "self" => (&leaf.ident, prefix.last().cloned()),
            UseTree::Name(leaf) => (&leaf.ident, Some(leaf.ident.to_string())),
            UseTree::Rename(leaf) => (&leaf.ident, Some(leaf.rename.to_string())),
        };
        self.current().imports.extend(name.map(|name| (name, joined(ident))));
        self.record(joined(ident), line(ident.span()));
    }

    /// Records every path in the tokens of a macro call or an attribute. `prefix` is the path
    /// before a group such as `a::{b, c}`.
    fn scan(&mut self, prefix: &[String], tokens: TokenStream) {
        let (mut path, mut colons) = (prefix.to_vec(), 0);
        for token in tokens {
            let line = line(token.span());
            match token {
                TokenTree::Punct(punct) if punct.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Group(group) => {
                    let prefix = if colons == 2 { &path[..] } else { &[] };
                    self.scan(prefix, group.stream());
                }
                TokenTree::Ident(ident) => {
                    if colons != 2 {
                        // `thread_local!` defines items this way.
                        if path.last().is_some_and(|word| word == "static") {
                            self.current().items.insert(ident.to_string());
                        }
                        path = prefix.to_vec();
                    }
                    path.push(ident.to_string());
                    self.record(path.clone(), line);
                }
                _ => path = prefix.to_vec(),
            }
            colons = 0;
        }
    }

    /// Runs `visit`, then restores `is_test`, so that `#[cfg(test)]` applies only to its own item.
    fn scoped(&mut self, visit: impl FnOnce(&mut Self)) {
        let is_test = self.is_test;
        visit(self);
        self.is_test = is_test;
    }
}

impl<'ast> Visit<'ast> for Reader<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        let ident = defined(item).map(ToString::to_string);
        self.current().items.extend(ident);
        self.scoped(|this| visit::visit_item(this, item));
    }

    fn visit_impl_item(&mut self, item: &'ast ImplItem) {
        self.scoped(|this| visit::visit_impl_item(this, item));
    }

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        self.scoped(|this| visit::visit_stmt(this, statement));
    }

    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        let is_cfg = attribute.path().is_ident("cfg");
        self.is_test |= is_cfg && attribute.parse_args::<Ident>().is_ok_and(|word| word == "test");
        visit::visit_attribute(self, attribute);
    }

    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        let file = self.current().file.clone();
        self.module.push(item.ident.to_string());
        if item.content.is_some() {
            self.current().file = file;
        }
        visit::visit_item_mod(self, item);
        self.current().is_test = self.is_test;
        self.module.pop();
    }

    fn visit_use_tree(&mut self, tree: &'ast UseTree) {
        self.import(&[], tree);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments = path.segments.iter().map(|segment| segment.ident.to_string());
        self.record(segments.collect(), line(path.segments[0].ident.span()));
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        self.scan(&[], call.tokens.clone());
        visit::visit_macro(self, call);
    }

    fn visit_meta_list(&mut self, list: &'ast MetaList) {
        self.scan(&[], list.tokens.clone());
        visit::visit_meta_list(self, list);
    }
}

fn defined(item: &Item) -> Option<&Ident> {
    match item {
        Item::Const(item) => Some(&item.ident),
        Item::Enum(item) => Some(&item.ident),
        Item::Fn(item) => Some(&item.sig.ident),
        Item::Macro(item) => item.ident.as_ref(),
        Item::Static(item) => Some(&item.ident),
        Item::Struct(item) => Some(&item.ident),
        Item::Trait(item) => Some(&item.ident),
        Item::Type(item) => Some(&item.ident),
        Item::Union(item) => Some(&item.ident),
        _ => None,
    }
}

fn line(span: proc_macro2::Span) -> usize {
    span.start().line
}
