//! A link between documents leads somewhere.

use super::Finding;
use crate::tree::{File, Tree};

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
        let inline = between(line, "](", ')');
        let defined = definition(line).map(|(_, target)| target);
        for target in inline.chain(defined).filter(|it| is_relative(it)) {
            if !exists(tree, folder, target) {
                let what = format!("a link to `{target}`, which is not there");
                find(what, "fix it, or write the page");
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
}
