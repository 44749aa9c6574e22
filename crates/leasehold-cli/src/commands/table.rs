//! Columns for people to read.

use unicode_width::UnicodeWidthStr;

/// A wider cell sticks out instead of widening its column.
const WIDEST: usize = 60;

/// `rows` under `head`, each line behind `indent`; without the columns that nobody fills.
pub(super) fn table<const N: usize>(indent: &str, head: [&str; N], rows: &[[String; N]]) -> String {
    let is_used = |column: &usize| rows.iter().any(|row| !row[*column].is_empty());
    let columns: Vec<usize> = (0..N).filter(is_used).collect();
    let head = head.map(String::from);
    let lines = || std::iter::once(&head).chain(rows);
    let width = |column: usize| {
        let widths = lines().map(|row| row[column].width());
        widths.filter(|&it| it <= WIDEST).max()
    };
    let widths: Vec<usize> = columns.iter().filter_map(|&column| width(column)).collect();
    let line = |row: &[String; N]| {
        let cells = columns.iter().zip(&widths);
        let cells: Vec<String> = cells
            .map(|(&column, &width)| {
                let cell = &row[column];
                format!("{cell}{}", " ".repeat(width.saturating_sub(cell.width())))
            })
            .collect();
        format!("{indent}{}\n", cells.join("  ").trim_end())
    };
    lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_cell_does_not_widen_the_other_lines() {
        let text = table("", ["A", "B"], &[["x".repeat(1 << 16), "y".into()]]);
        let lengths: Vec<usize> = text.lines().map(str::len).collect();
        assert_eq!(lengths, [4, (1 << 16) + 3]);
    }

    #[test]
    fn a_wide_character_takes_two_columns() {
        let rows = [["日次".into(), "x".into()], ["day".into(), "y".into()]];
        assert_eq!(table("", ["A", "B"], &rows), "A     B\n日次  x\nday   y\n");
    }
}
