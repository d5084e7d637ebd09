//! Lists the public API of each crate that users link in its `public-api.txt`, so that the diff shows every change
//! and the next version can be chosen accordingly. Changes that break programs are refused without an upgrade step
//! (`semver`). This reads the source, so it needs no particular compiler version. Types that are re-exported from other
//! crates of the workspace are included. That is why cargo-semver-checks and cargo-public-api cannot do this: they read
//! rustdoc's JSON, which is unstable and has only the name of a type from another crate, not its members. Items are listed whatever
//! feature they need. A public module is a directory whose `mod.rs` exports its own items by `pub use`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use proc_macro2::{Span, TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::{Attribute, Fields, ImplItem, Item, ItemMacro, TraitItem, Type, UseTree, Visibility};

use crate::semver;

/// The directories in `crates`. Each package has this name behind `ottla-`.
const CRATES: [&str; 2] = ["client-sdk", "test"];

/// Writes the pages, or compares them with the existing ones.
pub fn run(root: &Path, write: bool) -> Result<()> {
    CRATES.iter().try_for_each(|name| update(root, name, write))
}

fn update(root: &Path, name: &str, write: bool) -> Result<()> {
    let page = page(root, name)?;
    let path = root.join("crates").join(name).join("public-api.txt");
    semver::check(root, name, &page)?;
    if write {
        return fs::write(&path, page).with_context(|| path.display().to_string());
    }
    let known = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    if known == page {
        return Ok(());
    }
    let (old, new): (BTreeSet<_>, BTreeSet<_>) = (known.lines().collect(), page.lines().collect());
    old.difference(&new).for_each(|line| println!("- {line}"));
    new.difference(&old).for_each(|line| println!("+ {line}"));
    bail!("the public API of ottla-{name} has changed: if that is wanted, run `make gen`")
}

/// Stores the pages as those of a release.
pub fn release(root: &Path) -> Result<()> {
    CRATES.iter().try_for_each(|name| semver::release(root, name, &page(root, name)?))
}

/// A public type with its members.
#[derive(Default)]
struct Entry {
    title: String,
    lines: Vec<String>,
}

struct Page {
    exported: BTreeSet<String>,
    entries: BTreeMap<String, Entry>,
}

/// The names that a crate exports, each with the crate that defines it.
fn exports(root: &Path, of: &str) -> Result<BTreeMap<String, String>> {
    exports_among(root, of, items(&root.join("crates").join(of).join("src/lib.rs"))?)
}

fn items(file: &Path) -> Result<Vec<Item>> {
    Ok(syn::parse_file(&fs::read_to_string(file).with_context(|| file.display().to_string())?)?.items)
}

fn exports_among(root: &Path, of: &str, items: Vec<Item>) -> Result<BTreeMap<String, String>> {
    let mut paths = Vec::new();
    for item in items {
        if let Item::Use(item) = item
            && is_public(&item.vis)
        {
            leaves(&item.tree, String::new(), &mut paths);
        }
    }
    let mut homes = BTreeMap::new();
    for path in paths {
        let name = path.rsplit("::").next().unwrap_or(&path).to_owned();
        let home = match path.strip_prefix("ottla_").and_then(|path| path.split_once("::")) {
            Some((other, _)) => {
                let other = other.replace('_', "-");
                exports(root, &other)?.remove(&name).unwrap_or(other)
            }
            None => of.to_owned(),
        };
        homes.insert(name, home);
    }
    Ok(homes)
}

/// The entries of a crate's public modules, with the module before each name.
fn module_entries(root: &Path, of: &str) -> Result<BTreeMap<String, Entry>> {
    let (source, mut entries) = (root.join("crates").join(of).join("src"), BTreeMap::new());
    for item in items(&source.join("lib.rs"))? {
        let module = match item {
            Item::Mod(item) if is_public(&item.vis) && !item.attrs.iter().any(is_hidden) => {
                item.ident.to_string()
            }
            _ => continue,
        };
        let directory = source.join(&module);
        let exported = exports_among(root, of, items(&directory.join("mod.rs"))?)?.into_keys().collect();
        let mut page = Page { exported, entries: BTreeMap::new() };
        page.add_all(&directory)?;
        for (name, mut entry) in page.entries {
            let path = format!("{module}::{name}");
            let (marks, title) = entry.title.split_at(entry.title.rfind("] ").unwrap_or(0));
            entry.title = marks.to_owned() + &title.replacen(&format!(" {name}"), &format!(" {path}"), 1);
            entries.insert(path, entry);
        }
    }
    Ok(entries)
}

fn is_hidden(attribute: &Attribute) -> bool {
    attribute
        .meta
        .require_list()
        .is_ok_and(|list| list.path.is_ident("doc") && list.tokens.to_string() == "hidden")
}

fn page(root: &Path, name: &str) -> Result<String> {
    let mut by_home: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (export, home) in exports(root, name)? {
        by_home.entry(home).or_default().insert(export);
    }
    let mut entries = module_entries(root, name)?;
    for (home, exported) in by_home {
        let mut page = Page { exported, entries: BTreeMap::new() };
        page.add_all(&root.join("crates").join(home).join("src"))?;
        entries.append(&mut page.entries);
    }
    let mut out = format!(
        "# What programs see of ottla-{name}. Written by `make gen`, checked by `make check`.\n\
         # What the last release has (released-api.txt) stays, unless an upgrade step in CHANGELOG.md names the item.\n"
    );
    for entry in entries.values() {
        out += &format!("\n{}\n", entry.title);
        entry.lines.iter().for_each(|line| out += &format!("    {line}\n"));
    }
    Ok(out)
}

fn read(directory: &Path, sources: &mut Vec<String>) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            read(&path, sources)?;
        } else {
            sources.push(fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

fn leaves(tree: &UseTree, before: String, names: &mut Vec<String>) {
    match tree {
        UseTree::Path(path) => leaves(&path.tree, format!("{before}{}::", path.ident), names),
        UseTree::Name(name) => names.push(format!("{before}{}", name.ident)),
        UseTree::Rename(rename) => names.push(format!("{before}{}", rename.rename)),
        UseTree::Group(group) => group.items.iter().for_each(|tree| leaves(tree, before.clone(), names)),
        UseTree::Glob(_) => names.push(format!("{before}*")),
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// The source between two spans, on one line.
fn code(text: &str, from: Span, to: Span) -> String {
    let words = text[from.byte_range().start..to.byte_range().end].split_whitespace();
    let line = words.collect::<Vec<_>>().join(" ");
    [("( ", "("), (", )", ")"), (" )", ")"), (" .", ".")]
        .iter()
        .fold(line, |line, (from, to)| line.replace(from, to))
}

/// The attributes that matter to programs: `derive`, `non_exhaustive` and `must_use`.
fn marks(attributes: &[Attribute], text: &str) -> String {
    let marks = attributes.iter().filter(|attribute| {
        ["derive", "non_exhaustive", "must_use"].iter().any(|name| attribute.path().is_ident(name))
    });
    marks.map(|mark| code(text, mark.span(), mark.span()) + " ").collect()
}

fn type_name(ty: &Type) -> Option<String> {
    let Type::Path(path) = ty else { return None };
    path.path.segments.last().map(|segment| segment.ident.to_string())
}

/// The items that a macro with these `rules` generates for `name`, without the repeated parts.
fn made(rules: &str, name: &str) -> String {
    let (mut out, mut rest) = (String::new(), rules);
    while let Some(at) = rest.find("$(") {
        out += &rest[..at];
        let mut depth = 0;
        let end = rest[at..].find(|c: char| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == ')' && depth == 0
        });
        rest = end.and_then(|end| rest[at + end..].split_once('*')).map_or("", |(_, behind)| behind);
    }
    (out + rest).replace("$name", name)
}

/// The name of each part between commas: its first identifier, which comes after any attributes.
fn names(tokens: TokenStream) -> Vec<String> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let parts = tokens.split(|token| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ','));
    let name = |part: &[TokenTree]| {
        part.iter().find_map(|token| match token {
            TokenTree::Ident(name) => Some(name.to_string()),
            _ => None,
        })
    };
    parts.filter_map(name).collect()
}

/// The last group of tokens in a macro.
fn last_group(tokens: TokenStream) -> Option<proc_macro2::Group> {
    let groups = tokens.into_iter().filter_map(|token| match token {
        TokenTree::Group(group) => Some(group),
        _ => None,
    });
    groups.last()
}

impl Page {
    /// Adds the exported items that are found in the source of a crate.
    fn add_all(&mut self, directory: &Path) -> Result<()> {
        let mut sources = Vec::new();
        read(directory, &mut sources)?;
        sources.sort();
        // Most of the generated messages are not exported.
        sources.retain(|text| self.exported.iter().any(|name| text.contains(name.as_str())));
        sources.iter().try_for_each(|text| self.add_source(text))?;
        if let Some(name) = self.exported.iter().find(|name| !self.entries.contains_key(*name)) {
            bail!("{name} is exported but not found");
        }
        Ok(())
    }

    fn add_source(&mut self, text: &str) -> Result<()> {
        let items = syn::parse_file(text)?.items;
        items.iter().for_each(|item| self.add(item, text));
        let macros =
            items.iter().filter_map(|item| if let Item::Macro(item) = item { Some(item) } else { None });
        let (rules, calls): (Vec<_>, Vec<_>) = macros.partition(|item| item.ident.is_some());
        for call in calls {
            let of_call =
                |rules: &&&ItemMacro| rules.ident.as_ref().is_some_and(|name| call.mac.path.is_ident(name));
            if let Some(rules) = rules.iter().find(of_call) {
                self.add_made(rules, call, text)?;
            }
        }
        Ok(())
    }

    /// Adds an enum that a macro of the same file generates from `NAME { VARIANT …, … }`.
    fn add_made(&mut self, rules: &ItemMacro, call: &ItemMacro, text: &str) -> Result<()> {
        let name = names(call.mac.tokens.clone()).into_iter().next().unwrap_or_default();
        if !self.exported.contains(&name) {
            return Ok(());
        }
        let body = last_group(rules.mac.tokens.clone()).context("a macro has a rule")?;
        let range = body.span_open().byte_range().end..body.span_close().byte_range().start;
        let made = made(&text[range], &name);
        let items = syn::parse_file(&made).with_context(|| format!("what makes {name}"))?.items;
        items.iter().for_each(|item| self.add(item, &made));
        let variants = last_group(call.mac.tokens.clone()).map(|body| names(body.stream()));
        self.entries.entry(name).or_default().lines.splice(0..0, variants.unwrap_or_default());
        Ok(())
    }

    fn entry(&mut self, name: &str) -> Option<&mut Entry> {
        self.exported.contains(name).then(|| self.entries.entry(name.to_owned()).or_default())
    }

    fn add(&mut self, item: &Item, text: &str) {
        match item {
            Item::Struct(item) if is_public(&item.vis) => {
                let Some(entry) = self.entry(&item.ident.to_string()) else { return };
                let name = code(text, item.struct_token.span, item.ident.span());
                entry.title = format!("{}{name}{}", marks(&item.attrs, text), generics(&item.generics, text));
                entry.lines.extend(fields(&item.fields, text, false));
            }
            Item::Enum(item) if is_public(&item.vis) => {
                let Some(entry) = self.entry(&item.ident.to_string()) else { return };
                entry.title = marks(&item.attrs, text) + &code(text, item.enum_token.span, item.ident.span());
                for variant in &item.variants {
                    let fields = fields(&variant.fields, text, true);
                    let fields = match &variant.fields {
                        Fields::Unit => String::new(),
                        Fields::Named(_) => format!(" {{ {} }}", fields.join(", ")),
                        Fields::Unnamed(_) => format!("({})", fields.join(", ")),
                    };
                    entry.lines.push(format!("{}{fields}", variant.ident));
                }
            }
            Item::Trait(item) if is_public(&item.vis) => {
                let Some(entry) = self.entry(&item.ident.to_string()) else { return };
                entry.title = code(text, item.trait_token.span, item.brace_token.span.open());
                entry.title = entry.title.trim_end_matches([' ', '{']).to_owned();
                for item in &item.items {
                    if let TraitItem::Fn(function) = item {
                        let kind = if function.default.is_some() { "provided " } else { "" };
                        entry
                            .lines
                            .push(kind.to_owned() + &code(text, function.sig.span(), function.sig.span()));
                    }
                }
            }
            Item::Fn(item) if is_public(&item.vis) => {
                let Some(entry) = self.entry(&item.sig.ident.to_string()) else { return };
                entry.title = code(text, item.sig.span(), item.sig.span());
            }
            Item::Impl(item) => {
                let Some(entry) = type_name(&item.self_ty).and_then(|name| self.entry(&name)) else { return };
                if let Some((name, _)) = &item.trait_ {
                    entry.lines.push(format!("impl {}", code(text, name.span(), name.span())));
                    return;
                }
                for item in &item.items {
                    if let ImplItem::Fn(function) = item
                        && is_public(&function.vis)
                    {
                        entry.lines.push(code(text, function.sig.span(), function.sig.span()));
                    }
                }
            }
            _ => {}
        }
    }
}

fn generics(generics: &syn::Generics, text: &str) -> String {
    match (&generics.lt_token, &generics.gt_token) {
        (Some(from), Some(to)) => code(text, from.span, to.span),
        _ => String::new(),
    }
}

/// The fields that programs can see. For a variant that is `all` of them.
fn fields(fields: &Fields, text: &str, all: bool) -> Vec<String> {
    let seen = fields.iter().filter(|field| all || is_public(&field.vis));
    seen.map(|field| {
        let ty = code(text, field.ty.span(), field.ty.span());
        field.ident.as_ref().map_or_else(|| ty.clone(), |name| format!("{name}: {ty}"))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_modules_are_listed_unless_they_are_hidden() {
        let entries =
            module_entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), "client-sdk").unwrap();
        assert_eq!(entries["typed::Encoder"].title, "#[must_use] struct typed::Encoder<T>");
        assert!(entries["typed::Encoder"].lines.iter().any(|line| line.starts_with("fn avro(")));
        assert!(!entries.contains_key("registry::Registry"));
    }

    #[test]
    fn a_macro_makes_what_its_calls_say() {
        let text = "
            macro_rules! numbered {
                ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal,)* }) => {
                    $(#[$doc])*
                    #[derive(Clone)]
                    pub enum $name { $($variant = $code,)* }
                    impl $name { pub fn all() -> &'static [Self] { &[$($name::$variant,)*] } }
                };
            }
            numbered! { /// Colours.
                Colour { /// As blood.
                    Red = 1, Blue = 2, } }";
        let mut page = Page { exported: BTreeSet::from(["Colour".to_owned()]), entries: BTreeMap::new() };
        page.add_source(text).unwrap();
        let entry = &page.entries["Colour"];
        assert_eq!(entry.title, "#[derive(Clone)] enum Colour");
        assert_eq!(entry.lines, ["Red", "Blue", "fn all() -> &'static [Self]"]);
    }
}
