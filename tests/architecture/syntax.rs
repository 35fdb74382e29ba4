//! What a source file defines, imports and names, read by a real parser. What a name means is not asked here.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Ident, TokenStream, TokenTree};
use syn::{
    Attribute, ImplItem, Item, ItemMod, Macro, MetaList, Stmt, UseTree,
    visit::{self, Visit},
};

/// The words of a path. That of a module begins with its crate: `lib`, or `bin`.
pub(crate) type Path = Vec<String>;

pub(crate) type Modules = BTreeMap<Path, Module>;

#[derive(Default)]
pub(crate) struct Module {
    pub(crate) file: String,
    pub(crate) is_test: bool,
    pub(crate) items: BTreeSet<String>,
    /// By the name that they have here.
    pub(crate) imports: BTreeMap<String, Path>,
    pub(crate) globs: Vec<Path>,
    /// All paths as they are written, whether that is for tests only, and the first line where they are.
    pub(crate) named: BTreeMap<(Path, bool), usize>,
}

/// Each with its name. That takes most of the time.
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

/// `terms/time.rs` is `lib::terms::time`, and `bin/quorlock/status.rs` is `bin::status`.
pub(crate) fn module(file: &str) -> Path {
    let (root, inner) = match file.strip_prefix("bin/").and_then(|file| file.split_once('/')) {
        Some((_, inner)) => ("bin", inner),
        None => ("lib", file),
    };
    let words = inner.trim_end_matches(".rs").split('/');
    let words = words.filter(|word| !["lib", "main", "mod"].contains(word));
    [root].into_iter().chain(words).map(String::from).collect()
}

/// Walks through one file.
struct Reader<'a> {
    modules: &'a mut Modules,
    module: Path,
    is_test: bool,
}

impl Reader<'_> {
    fn here(&mut self) -> &mut Module {
        self.modules.entry(self.module.clone()).or_default()
    }

    fn name(&mut self, path: Path, line: usize) {
        let is_test = self.is_test;
        self.here().named.entry((path, is_test)).or_insert(line);
    }

    fn import(&mut self, above: &[String], tree: &UseTree) {
        let below = |ident: &Ident| [above, &[ident.to_string()]].concat();
        let (ident, name) = match tree {
            UseTree::Path(inner) => return self.import(&below(&inner.ident), &inner.tree),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.import(above, tree));
            }
            UseTree::Glob(glob) => {
                self.here().globs.push(above.to_vec());
                let all = [above, &["*".into()]].concat();
                return self.name(all, line(glob.star_token.spans[0]));
            }
            UseTree::Name(leaf) if leaf.ident == "self" => (&leaf.ident, above.last().cloned()),
            UseTree::Name(leaf) => (&leaf.ident, Some(leaf.ident.to_string())),
            UseTree::Rename(leaf) => (&leaf.ident, Some(leaf.rename.to_string())),
        };
        self.here().imports.extend(name.map(|name| (name, below(ident))));
        self.name(below(ident), line(ident.span()));
    }

    /// The paths in what a macro is given, whatever it makes of them. Those in a group may go on from one before it.
    fn scan(&mut self, above: &[String], tokens: TokenStream) {
        let (mut path, mut colons) = (above.to_vec(), 0);
        for token in tokens {
            let line = line(token.span());
            match token {
                TokenTree::Punct(punct) if punct.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Group(group) => {
                    let above = if colons == 2 { &path[..] } else { &[] };
                    self.scan(above, group.stream());
                }
                TokenTree::Ident(ident) => {
                    if colons != 2 {
                        // As in `thread_local!`.
                        if path.last().is_some_and(|word| word == "static") {
                            self.here().items.insert(ident.to_string());
                        }
                        path = above.to_vec();
                    }
                    path.push(ident.to_string());
                    self.name(path.clone(), line);
                }
                _ => path = above.to_vec(),
            }
            colons = 0;
        }
    }

    /// Visits what may be marked as a test's. The mark is the first thing in it, and holds to its end.
    fn within(&mut self, visit: impl FnOnce(&mut Self)) {
        let is_test = self.is_test;
        visit(self);
        self.is_test = is_test;
    }
}

impl<'ast> Visit<'ast> for Reader<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        let ident = defined(item).map(ToString::to_string);
        self.here().items.extend(ident);
        self.within(|this| visit::visit_item(this, item));
    }

    fn visit_impl_item(&mut self, item: &'ast ImplItem) {
        self.within(|this| visit::visit_impl_item(this, item));
    }

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        self.within(|this| visit::visit_stmt(this, statement));
    }

    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        let is_cfg = attribute.path().is_ident("cfg");
        self.is_test |= is_cfg && attribute.parse_args::<Ident>().is_ok_and(|word| word == "test");
        visit::visit_attribute(self, attribute);
    }

    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        let file = self.here().file.clone();
        self.module.push(item.ident.to_string());
        if item.content.is_some() {
            self.here().file = file;
        }
        visit::visit_item_mod(self, item);
        self.here().is_test = self.is_test;
        self.module.pop();
    }

    fn visit_use_tree(&mut self, tree: &'ast UseTree) {
        self.import(&[], tree);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let words = path.segments.iter().map(|segment| segment.ident.to_string());
        self.name(words.collect(), line(path.segments[0].ident.span()));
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
