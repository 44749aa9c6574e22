//! Text that the manual copies from the code matches its source.

use super::Finding;
use crate::tree::{BACKENDS, Tree};

const CRATE_DOCS: &str = "crates/leasehold/src/lib.rs";
const RUST_GUIDE: &str = "docs/rust.md";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let schemas = ["mysql", "postgres"].map(|store| schema(tree, store));
    let copies = schemas.into_iter().chain([features(tree)]);
    copies.flatten().collect()
}

/// A store's page shows its `schema.sql`, for migration tools.
fn schema(tree: &Tree, store: &str) -> Option<Finding> {
    let source = tree.get(&format!("{BACKENDS}{store}/schema.sql"))?;
    let page = tree.get(&format!("docs/stores/{store}.md"))?;
    let lines = source.text.lines();
    let statements: Vec<&str> = lines.filter(|it| !it.trim().starts_with("--")).collect();
    // A migration has no start value at hand, so the page calls `setval` instead.
    let statements = statements.join("\n").replace(" START WITH {start}", "");
    let statements = statements.replace("{schema}", "leasehold");
    let what = "the schema differs from `schema.sql`";
    let finding = Finding::new(&page.path, 1, what, "copy it, without its comments");
    (!page.text.contains(statements.trim())).then_some(finding)
}

/// The Rust guide and the crate's front page have the same tables of Cargo features.
fn features(tree: &Tree) -> Option<Finding> {
    let in_rustdoc = feature_rows(&tree.get(CRATE_DOCS)?.text);
    let in_guide = feature_rows(&tree.get(RUST_GUIDE)?.text);
    let what = format!("the Cargo features differ from those in `{CRATE_DOCS}`");
    let finding = Finding::new(RUST_GUIDE, 1, what, "keep the tables identical");
    (in_guide != in_rustdoc).then_some(finding)
}

fn feature_rows(text: &str) -> Vec<&str> {
    let lines = text.lines().map(|it| it.trim_start_matches("//! "));
    let section = lines.skip_while(|it| !it.ends_with("# Cargo features"));
    let section = section.skip(1).take_while(|it| !it.starts_with('#'));
    section.filter(|it| it.starts_with('|')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_schema_is_found() {
        let source = format!("{BACKENDS}postgres/schema.sql");
        let page = "docs/stores/postgres.md";
        let sql = "-- Why.\nCREATE TABLE {schema}.a (\n    -- Why.\n    b text\n);\n";
        for (column, found) in [("b text", 0), ("b int", 1)] {
            let text = format!("# A\nCREATE TABLE leasehold.a (\n    {column}\n);\n");
            let tree = Tree::of(&[(source.as_str(), sql), (page, text.as_str())]);
            assert_eq!(check(&tree).len(), found, "{column}");
        }
    }

    #[test]
    fn feature_tables_that_differ_are_found() {
        let rustdoc = "//! # Cargo features\n//!\n//! | a |\n//! # Other\n//! | c |\n";
        for (row, found) in [("| a |", 0), ("| b |", 1)] {
            let guide = format!("## Cargo features\n\n{row}\n");
            let tree = Tree::of(&[(CRATE_DOCS, rustdoc), (RUST_GUIDE, guide.as_str())]);
            assert_eq!(check(&tree).len(), found, "{row}");
        }
    }
}
