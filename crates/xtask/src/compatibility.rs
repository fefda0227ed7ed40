//! The tables of results for others' programs, which commands of xtask write into the manual.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

pub const STARTERS_PAGE: &str = "docs/compatibility.md";
pub const SUITES_PAGE: &str = "docs/reference/tested-programs.md";

/// Prints the table. If it `writes`, the table also replaces the table of the page that has the same `head`.
pub fn report(root: &Path, page: &str, head: &str, rows: &[String], writes: bool) -> Result<()> {
    let table = format!("{head}\n|{}\n{}", "---|".repeat(head.matches('|').count() - 1), rows.join("\n"));
    println!("{table}");
    if !writes {
        return Ok(());
    }
    let text = fs::read_to_string(root.join(page)).with_context(|| format!("reading {page}"))?;
    let text = with_table(&text, head, &table).with_context(|| format!("{page} has no table that starts with `{head}`"))?;
    fs::write(root.join(page), text).with_context(|| format!("writing {page}"))
}

fn with_table(page: &str, head: &str, table: &str) -> Option<String> {
    let old = page.split("\n\n").find(|paragraph| paragraph.starts_with(head))?;
    Some(page.replacen(old.trim_end(), table, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_table_with_the_same_head_is_replaced() {
        let page = "Text.\n\n| a |\n| 1 |\n\n| b |\n| 1 |\n";
        assert_eq!(with_table(page, "| b |", "| b |\n| 2 |").as_deref(), Some("Text.\n\n| a |\n| 1 |\n\n| b |\n| 2 |\n"));
        assert_eq!(with_table(page, "| c |", "| c |"), None);
    }
}
