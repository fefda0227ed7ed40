//! Tables in the style of kubectl: no borders, upper-case headers. Pure.

/// Spaces between two columns.
const GAP: usize = 3;
/// A shortened cell keeps at least this many characters.
const CELL_CHARS_MIN: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// The header is shown in upper case.
    pub fn new<S: AsRef<str>>(header: impl IntoIterator<Item = S>) -> Self {
        Self { header: header.into_iter().map(|title| title.as_ref().to_uppercase()).collect(), rows: Vec::new() }
    }

    /// One cell per column; an empty cell is shown as `-`.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells: Vec<String> = cells.into_iter().map(|cell| if cell.is_empty() { "-".to_owned() } else { one_line(&cell) }).collect();
        assert_eq!(cells.len(), self.header.len(), "a row has one cell per column");
        self.rows.push(cells);
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// `other` has the same columns.
    pub fn append(&mut self, other: Self) {
        assert_eq!(self.header, other.header, "both have the same columns");
        self.rows.extend(other.rows);
    }

    /// The rows whose entry in `selected` is true.
    #[must_use]
    pub fn select_rows(&self, selected: &[bool]) -> Self {
        let rows = self.rows.iter().zip(selected).filter(|(_, selected)| **selected).map(|(row, _)| row.clone());
        Self { header: self.header.clone(), rows: rows.collect() }
    }

    /// Without a final line end. Shortens the middle of the widest cells to fit `width`, the first column last.
    pub fn render(&self, width: Option<usize>) -> String {
        let widths = self.widths(width);
        let lines = std::iter::once(&self.header).chain(&self.rows);
        lines.map(|cells| line(cells, &widths)).collect::<Vec<_>>().join("\n")
    }

    /// Only the rows, with columns at least as wide as those of `above`, for a watch.
    pub fn render_below(&self, above: &Self, width: Option<usize>) -> String {
        let widths: Vec<usize> = self.widths(width).into_iter().zip(above.widths(width)).map(|(own, above)| own.max(above)).collect();
        self.rows.iter().map(|cells| line(cells, &widths)).collect::<Vec<_>>().join("\n")
    }

    fn widths(&self, limit: Option<usize>) -> Vec<usize> {
        let count = |cell: &String| cell.chars().count();
        let mut widths: Vec<usize> = (0..self.header.len())
            .map(|column| self.rows.iter().map(|row| count(&row[column])).chain([count(&self.header[column])]).max().unwrap_or(0))
            .collect();
        let Some(limit) = limit else { return widths };
        let gaps = GAP * widths.len().saturating_sub(1);
        while widths.iter().sum::<usize>() + gaps > limit {
            let shrinkable = |column: &usize| widths[*column] > CELL_CHARS_MIN.max(count(&self.header[*column]));
            let widest = (1..widths.len()).filter(shrinkable).max_by_key(|column| widths[*column]);
            let Some(column) = widest.or_else(|| Some(0).filter(shrinkable)) else { break };
            widths[column] -= 1;
        }
        widths
    }
}

/// At most `chars` characters, with `…` for the middle.
pub fn shorten(text: &str, chars: usize) -> String {
    let all: Vec<char> = text.chars().collect();
    if all.len() <= chars || chars == 0 {
        return text.to_owned();
    }
    let kept = chars - 1;
    let head = kept.div_ceil(2);
    let tail = &all[all.len() - (kept - head)..];
    all[..head].iter().chain(['…'].iter()).chain(tail).collect()
}

fn line(cells: &[String], widths: &[usize]) -> String {
    let mut text = String::new();
    for (cell, width) in cells.iter().zip(widths) {
        let cell = shorten(cell, *width);
        let pad = width - cell.chars().count() + GAP;
        text.push_str(&cell);
        text.extend(std::iter::repeat_n(' ', pad));
    }
    text.truncate(text.trim_end().len());
    text
}

/// Removes line ends and control characters: cells may contain text of guests.
fn one_line(cell: &str) -> String {
    cell.split_whitespace().collect::<Vec<_>>().join(" ").replace(char::is_control, "\u{fffd}")
}

/// `text` with every line indented by two blanks.
pub fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(width: Option<usize>, expected: Expect) {
        let mut table = Table::new(["name", "status", "source", "age"]);
        table.row(["hello", "ready", "sha256:0123456789abcdef0123456789abcdef", "3m12s"].map(str::to_owned));
        table.row(["a-rather-long-name", "progressing", "", "2d4h"].map(str::to_owned));
        expected.assert_eq(&table.render(width));
    }

    #[test]
    fn keeps_full_width_without_terminal() {
        check(
            None,
            expect![[r#"
                NAME                 STATUS        SOURCE                                    AGE
                hello                ready         sha256:0123456789abcdef0123456789abcdef   3m12s
                a-rather-long-name   progressing   -                                         2d4h"#]],
        );
    }

    #[test]
    fn shortens_widest_cells_to_terminal_width() {
        check(
            Some(60),
            expect![[r#"
                NAME                 STATUS        SOURCE              AGE
                hello                ready         sha256:0…89abcdef   3m12s
                a-rather-long-name   progressing   -                   2d4h"#]],
        );
        check(
            Some(40),
            expect![[r#"
                NAME         STATUS     SOURCE     AGE
                hello        ready      sha2…def   3m12s
                a-rat…name   prog…ing   -          2d4h"#]],
        );
    }

    #[test]
    fn shortening_keeps_both_ends() {
        assert_eq!(shorten("abcdef", 6), "abcdef");
        assert_eq!(shorten("abcdefg", 6), "abc…fg");
        assert_eq!(shorten("abc", 1), "…");
    }
}
