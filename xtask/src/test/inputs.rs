//! What the result of a part depends on. A file counts unless it is known not to.

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    process::Command,
};

use anyhow::Result;

use super::{marks::Set, parts::Part};
use crate::{
    tree::{File, Tree},
    workspace::{read, root},
};

/// Folders that count only for a program that is built from them, or whose tests name them.
const OPTIONAL: [&str; 8] = [
    ".github/",
    "benches/",
    "bindings/",
    "crates/leasehold-cli/src/",
    "crates/leasehold-cli/tests/",
    "model/",
    "packaging/",
    "tests/tests/",
];

/// The folders of each test program besides the libraries. Any other program depends on all files.
const PROGRAMS: [(&str, &[&str]); 8] = [
    ("--test stores", &["tests/tests/stores", "tests/src/"]),
    (
        "--test conformance",
        &["tests/tests/conformance", "tests/src/"],
    ),
    (
        "--test simulation",
        &["tests/tests/simulation", "tests/src/"],
    ),
    ("--test checks", &["model/"]),
    (
        "--test cli",
        &[
            "crates/leasehold-cli/src/",
            "crates/leasehold-cli/tests/cli/",
        ],
    ),
    (
        "--test deployments",
        &[
            "crates/leasehold-cli/src/",
            "crates/leasehold-cli/tests/deployments/",
        ],
    ),
    ("--test packages", PACKAGES),
    ("--test applications", PACKAGES),
];

const PACKAGES: &[&str] = &[
    "bindings/",
    "crates/leasehold-cli/src/",
    "docs/",
    "examples/",
    "README.md",
];

/// A hash of the compiler's version and of the files that `part` depends on.
pub(super) fn digest(part: &Part) -> Result<String> {
    let (tree, mut hasher) = (Tree::load()?, DefaultHasher::new());
    let output = |program: &str, arguments: &[&str]| {
        read(Command::new(program).current_dir(root()).args(arguments))
    };
    output("rustc", &["--version"])?.hash(&mut hasher);
    // Some of these install the last commit, and not the working tree.
    if part.set == Set::Release && folders(part).is_none() {
        output("git", &["rev-parse", "HEAD^{tree}"])?.hash(&mut hasher);
    }
    let folders = folders(part);
    for file in files(&tree, folders.as_deref()) {
        file.path.hash(&mut hasher);
        match without_unit_tests(file).filter(|_| folders.is_some()) {
            Some(code) => code.hash(&mut hasher),
            None => fs::read(root().join(&file.path))?.hash(&mut hasher),
        }
    }
    Ok(format!("{:016x}", hasher.finish()))
}

/// The code of a library's source file, up to its unit tests. Clippy keeps those at the end.
fn without_unit_tests(file: &File) -> Option<&str> {
    if !file.path.contains("/src/") || !file.path.ends_with(".rs") {
        return None;
    }
    let code = file.text.split("\n#[cfg(test)]\nmod tests {").next();
    code.map(str::trim_end)
}

/// Whether a file is one of the notes or unit tests that lie beside a crate's code.
fn is_beside_code(path: &str) -> bool {
    let Some((_, inner)) = path
        .split_once("/src/")
        .filter(|_| path.starts_with("crates/"))
    else {
        return false;
    };
    let mut names = inner.split('/');
    names.any(|it| ["README.md", "tests.rs", "tests"].contains(&it))
}

/// `None` if the part may read anything.
fn folders(part: &Part) -> Option<Vec<&'static str>> {
    let scope = part.scope().filter(|it| !it.is_whole())?;
    let mut folders = Vec::new();
    for selection in &scope.selections {
        let own = PROGRAMS.iter().find(|it| it.0 == selection.program)?.1;
        if part.set == Set::Release && own == PACKAGES {
            return None;
        }
        folders.extend(own);
    }
    Some(folders)
}

fn files<'a>(tree: &'a Tree, folders: Option<&[&str]>) -> Vec<&'a File> {
    let Some(folders) = folders else {
        return tree.files.iter().collect();
    };
    let is_own = |file: &File| folders.iter().any(|it| file.path.starts_with(it));
    let is_page = |file: &File| file.path.ends_with(".md") || file.path.starts_with("docs/");
    // The list of pages that only `cargo test --doc` reads is no mention.
    let is_source =
        |file: &&File| is_own(file) && !is_page(file) && file.path != "tests/src/lib.rs";
    let sources = Vec::from_iter(tree.files.iter().filter(is_source));
    let mention = |text: &str| sources.iter().any(|it| it.text.contains(text));
    let counts = |file: &&File| {
        let name = file.path.rsplit('/').next().unwrap_or_default();
        let optional = OPTIONAL.iter().find(|it| file.path.starts_with(**it));
        // A manifest can change the features of any package.
        is_own(file)
            || name == "Cargo.toml"
            || match optional {
                Some(folder) => mention(folder),
                None if is_page(file) || file.path == "tests/breaks.txt" => mention(name),
                None => true,
            }
    };
    let files = tree.files.iter().filter(|it| !is_beside_code(&it.path));
    files.filter(counts).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::parts::PARTS, *};

    fn inputs<'a>(tree: &'a Tree, part: &str) -> Vec<&'a str> {
        let part = PARTS.iter().find(|it| it.name == part).unwrap();
        let files = files(tree, folders(part).as_deref());
        files.into_iter().map(|it| &*it.path).collect()
    }

    #[test]
    fn a_unit_test_is_not_part_of_its_file() {
        let tested = "fn a() {}\n\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\n";
        let tree = Tree::of(&[("a/src/a.rs", "fn a() {}\n"), ("a/src/b.rs", tested)]);
        let code = tree.files.iter().map(without_unit_tests);
        assert_eq!(Vec::from_iter(code), [Some("fn a() {}"); 2]);
    }

    #[test]
    fn a_file_counts_unless_it_is_known_to_be_unrelated() {
        let tree = Tree::of(&[
            ("DESIGN.md", ""),
            ("bindings/python/Cargo.toml", ""),
            ("bindings/python/a.py", ""),
            ("crates/leasehold-cli/src/main.rs", ""),
            ("crates/leasehold/src/backend/redis/README.md", ""),
            ("crates/leasehold/src/driver/mod.rs", ""),
            ("crates/leasehold/src/driver/tests.rs", ""),
            ("crates/leasehold/src/driver/tests/slow.rs", ""),
            ("docs/named.md", ""),
            ("docs/other.md", ""),
            ("new/folder", ""),
            ("packaging/unit", ""),
            ("tests/tests/simulation/main.rs", ""),
            ("tests/tests/stores/main.rs", "docs/named.md packaging/"),
        ]);
        let stores = [
            "bindings/python/Cargo.toml",
            "crates/leasehold/src/driver/mod.rs",
            "docs/named.md",
            "new/folder",
            "packaging/unit",
            "tests/tests/stores/main.rs",
        ];
        assert_eq!(inputs(&tree, "stores"), stores);
        assert!(inputs(&tree, "packages").contains(&"docs/other.md"));
        for part in ["rest", "dist", "install"] {
            assert_eq!(inputs(&tree, part).len(), tree.files.len(), "{part}");
        }
    }
}
