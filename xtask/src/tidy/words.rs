//! Unfinished code.

use super::Finding;
use crate::tree::{File, Tree};

/// This file has all of them.
const EXEMPT: &str = "xtask/src/tidy/words.rs";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let files = tree.files.iter().filter(|file| file.path != EXEMPT);
    files
        .flat_map(|file| BANNED.iter().flat_map(|ban| found(file, ban)))
        .collect()
}

struct Ban {
    phrase: &'static str,
    instead: &'static str,
}

fn found(file: &File, ban: &Ban) -> Vec<Finding> {
    let written = [".rs", ".lua", ".md"]
        .iter()
        .any(|end| file.path.ends_with(end));
    if !written {
        return Vec::new();
    }
    let hits = file.lines().filter(|(_, line)| {
        contains(line, ban.phrase) && !MARKS.iter().any(|it| line.contains(it))
    });
    hits.map(|(at, _)| Finding::new(&file.path, at, format!("\"{}\"", ban.phrase), ban.instead))
        .collect()
}

/// Whether a phrase stands in a line, whatever its capitals, and is not part of a longer word.
fn contains(line: &str, phrase: &str) -> bool {
    let line = line.to_lowercase();
    let word = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
    line.match_indices(&phrase.to_lowercase())
        .any(|(at, found)| {
            let before = line[..at].chars().next_back();
            let after = line[at + found.len()..].chars().next();
            let first_joins = word(found.chars().next()) && word(before);
            let last_joins = word(found.chars().next_back()) && word(after);
            !first_joins && !last_joins
        })
}

const fn ban(phrase: &'static str, instead: &'static str) -> Ban {
    Ban { phrase, instead }
}

/// Each of these puts a test into a set that `cargo xtask test` runs.
const MARKS: [&str; 4] = [
    "#[ignore = \"slow\"]",
    "#[ignore = \"needs ",
    "#[ignore = \"soak\"]",
    "#[ignore = \"release\"]",
];

const LATER: &str = "do it now, or file an issue";

const BANNED: &[Ban] = &[
    ban("TODO", LATER),
    ban("FIXME", LATER),
    ban(
        "#[ignore",
        "run it always, or mark it \"slow\", \"needs TOOL\", \"soak\" or \"release\"",
    ),
    ban("dbg!(", "use `tracing`, or leave it out"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innocent_words_pass() {
        let code = "// mytodo\n\
                    #[ignore = \"needs jq\"]\n";
        let tree = Tree::of(&[("a.rs", code), ("a.toml", "# TODO")]);
        assert_eq!(check(&tree), []);
    }

    #[test]
    fn banned_ones_are_found_where_they_are() {
        let tree = Tree::of(&[
            (
                "a.rs",
                "\n/// Fixme.\nfn f() { todo!() }\n#[ignore = \"flaky\"]\n",
            ),
            ("b.lua", "-- TODO"),
            ("c.md", "FIXME\n"),
        ]);
        let mut found: Vec<_> = check(&tree).into_iter().map(|f| (f.path, f.line)).collect();
        found.sort();
        let expected = [("a.rs", 2), ("a.rs", 3), ("a.rs", 4)];
        let expected = expected.into_iter().chain([("b.lua", 1), ("c.md", 1)]);
        assert_eq!(
            found,
            expected
                .map(|(path, at)| (path.to_owned(), at))
                .collect::<Vec<_>>()
        );
    }
}
