//! Markdown pages render on a code host, and their Rust samples are compiled.

use super::Finding;
use crate::tree::{File, Tree};

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    tree.ending(".md").flat_map(flaws).collect()
}

fn flaws(page: &File) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut find = |at: usize, what: &str, instead: &'static str| {
        findings.push(Finding::new(&page.path, at, what, instead));
    };
    if !page.text.starts_with("# ") {
        find(1, "a page without a title", "begin it with `# Title`");
    }
    // The language of the code block that the line is in.
    let mut block: Option<&str> = None;
    for (at, line) in page.lines() {
        let line = line.trim();
        match (block, line.strip_prefix("```")) {
            (None, Some(info)) => {
                let mut words = info.split([',', ' ']);
                block = words.next();
                if info.is_empty() {
                    find(at, "a code block without a language", "name one");
                } else if info.starts_with("ignore") || words.any(|it| it.starts_with("ignore")) {
                    find(at, "an ignored sample", "use `no_run` if it needs a server");
                }
            }
            (Some(_), Some(_)) => block = None,
            (Some("rust"), None) if line == "#" || line.starts_with("# ") => {
                find(at, "a line that only rustdoc hides", "show it, without `#`");
            }
            (None, None) if has_rustdoc_link(line) => {
                find(
                    at,
                    "a link that only rustdoc resolves",
                    "use plain backticks",
                );
            }
            _ => {}
        }
    }
    findings
}

/// Whether a line links to a Rust path, as its target or in the short form without one.
fn has_rustdoc_link(line: &str) -> bool {
    let mut targets = line.split("](").skip(1);
    let is_path = |rest: &str| rest.split(')').next().is_some_and(|it| it.contains("::"));
    let mut short = line.split("[`").skip(1).filter_map(|it| it.split_once('`'));
    targets.any(is_path) || short.any(|(_, rest)| rest.starts_with(']') && !rest.starts_with("]("))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(page: &str) -> Vec<usize> {
        let found = check(&Tree::of(&[("a.md", page)]));
        found.iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn a_page_that_renders_passes() {
        let page = "# A\n[`b`](b.md), `a::b`\n```rust,no_run\n#[test]\n```\n```sh\n# c\n```\n";
        assert!(lines(page).is_empty());
    }

    #[test]
    fn each_flaw_is_found_on_its_line() {
        assert_eq!(lines("A\n"), [1]);
        assert_eq!(lines("# A\n```\n```\n"), [2]);
        assert_eq!(lines("# A\n```rust,ignore\n# fn a() {}\n```\n"), [2, 3]);
        assert_eq!(lines("# A\n[b](super::b)\n[`B::new`] is\n"), [2, 3]);
    }
}
