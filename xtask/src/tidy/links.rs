//! A link between documents leads somewhere, also in the pages that rustdoc includes.

use super::Finding;
use crate::tree::{BACKENDS, File, Tree};

/// Each store's module includes these definitions before its page. The first definition wins.
const OVERRIDES: &str = "crates/leasehold/src/backend/rustdoc_links.txt";
const INCLUDE: &str = "#![doc = include_str!(\"../rustdoc_links.txt\")]";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let pages = tree.ending(".md");
    pages.flat_map(|page| dead(tree, page)).collect()
}

fn dead(tree: &Tree, page: &File) -> Vec<Finding> {
    let folder = page.path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let mut findings = Vec::new();
    let mut in_block = false;
    for (at, line) in page.lines() {
        in_block ^= line.trim_start().starts_with("```");
        if in_block {
            continue;
        }
        let mut find = |what: String, instead: &'static str| {
            findings.push(Finding::new(&page.path, at, what, instead));
        };
        let inline = between(line, "](", ')').map(|target| (None, target));
        let defined = definition(line).map(|(label, target)| (Some(label), target));
        for (label, target) in inline.chain(defined).filter(|it| is_relative(it.1)) {
            if !exists(tree, folder, target) {
                let what = format!("a link to `{target}`, which is not there");
                find(what, "fix it, or write the page");
            } else if folder.starts_with(BACKENDS)
                && !label.is_some_and(|label| is_overridden(tree, folder, label))
            {
                let what = format!("a link to `{target}`, which is dead in rustdoc");
                find(
                    what,
                    "use a label from `rustdoc_links.txt`, and include that file first",
                );
            }
        }
        let prose: String = line.split('`').step_by(2).collect();
        for label in between(&prose, "][", ']').filter(|label| !defines(page, label)) {
            let what = format!("the link label `{label}` is undefined");
            find(what, "define it at the end of the page");
        }
    }
    findings
}

fn between<'a>(line: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a str> {
    let rests = line.split(open).skip(1);
    rests.filter_map(move |rest| rest.split(close).next())
}

/// The two parts of a line `[label]: target`.
fn definition(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix('[')?
        .split_once("]: ")
        .filter(|(label, _)| !label.contains(']'))
}

fn defines(file: &File, label: &str) -> bool {
    let mut definitions = file.text.lines().filter_map(definition);
    definitions.any(|(defined, _)| defined == label)
}

fn is_overridden(tree: &Tree, folder: &str, label: &str) -> bool {
    let module = tree.get(&format!("{folder}/mod.rs"));
    module.is_some_and(|it| it.text.starts_with(INCLUDE))
        && tree.get(OVERRIDES).is_some_and(|it| defines(it, label))
}

fn is_relative(target: &str) -> bool {
    !target.contains("://") && !target.contains("::") && !target.starts_with(['#', '<'])
}

fn exists(tree: &Tree, folder: &str, target: &str) -> bool {
    let file = target.split('#').next().unwrap_or_default();
    let path = normal(&format!("{folder}/{file}"));
    let path = path.trim_matches('/');
    let mut files = tree.files.iter();
    files.any(|file| file.path == path || within(&file.path, path))
}

fn within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder)
        .is_some_and(|rest| rest.starts_with('/'))
}

/// Takes `..` out of a path.
fn normal(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_pages_folders_and_elsewhere_pass() {
        let tree = Tree::of(&[
            (
                "README.md",
                "[a](docs/a.md#top), [b](docs), [c](https://c.org), [d](#here)\n",
            ),
            ("docs/a.md", "[up](../README.md)\n"),
        ]);
        assert_eq!(check(&tree), []);
    }

    #[test]
    fn links_to_nothing_are_found() {
        let tree = Tree::of(&[("docs/a.md", "\n[b](b.md) and [c](../docs/a.md)\n")]);
        let found = check(&tree);
        assert_eq!((found.len(), found[0].line), (1, 2));
    }

    #[test]
    fn a_reference_needs_a_definition_that_leads_somewhere() {
        let page = "[a][a] `x[0][1]`\n[b][b]\n```js\nx[0][1]\n```\n[a]: a.md\n[c]: c.md\n";
        let found = check(&Tree::of(&[("a.md", page)]));
        let lines: Vec<usize> = found.iter().map(|it| it.line).collect();
        assert_eq!(lines, [2, 7]);
    }

    #[test]
    fn a_relative_link_of_a_store_page_needs_an_override() {
        let page = format!("{BACKENDS}x/README.md");
        let module = format!("{BACKENDS}x/mod.rs");
        for (text, source, found) in [
            ("[a]: mod.rs", INCLUDE, 0),
            ("[a]: mod.rs", "", 1),
            ("[b]: mod.rs", INCLUDE, 1),
            ("[a](mod.rs)", INCLUDE, 1),
        ] {
            let tree = Tree::of(&[
                (OVERRIDES, "[a]: crate#manual"),
                (page.as_str(), text),
                (module.as_str(), source),
            ]);
            assert_eq!(check(&tree).len(), found, "{text} {source}");
        }
    }
}
