//! Benchmark tables on the terminal and in docs/benchmarks.md. Must never round a figure to meet a target.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};

/// A table.
pub struct Section {
    title: String,
    how: String,
    head: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Section {
    pub fn new(title: &str, how: &str, head: &[&str]) -> Self {
        Self { title: title.into(), how: how.into(), head: head.iter().map(|&word| word.into()).collect(), rows: Vec::new() }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.head.len(), "a row has one cell per column");
        self.rows.push(cells);
    }

    pub fn print(&self) {
        println!("{}", self.markdown());
    }

    /// Merges the rows of two programs, with the ratio of new to old.
    pub fn compare_with(mut self, old: &Self) -> Self {
        self.how += "; each row again for the older program, measured just after, and the ratio of new to old";
        self.head.insert(0, "program".to_owned());
        let mut rows = Vec::new();
        for (new, old) in self.rows.drain(..).zip(&old.rows) {
            let ratio = new.iter().zip(old).map(|(new, old)| ratio(new, old).unwrap_or_else(|| new.clone())).collect();
            let named = |program: &str, cells: Vec<String>| [vec![program.to_owned()], cells].concat();
            rows.extend([named("new", new), named("old", old.clone()), named("ratio", ratio)]);
        }
        self.rows = rows;
        self
    }

    /// Adds the column `head` with the ratios of `column` to that of `base`, for the rows that both have.
    pub fn with_ratios(mut self, head: &str, column: &str, base: &Self) -> Self {
        let at = self.head.iter().position(|name| name == column).expect("the table has the column");
        self.head.push(head.to_owned());
        for row in &mut self.rows {
            let other = base.rows.iter().find(|other| other[0] == row[0]);
            let cell = other.and_then(|other| Some(format!("{} {}", ratio(&row[at], &other[at])?, other[at])));
            row.push(cell.unwrap_or_default());
        }
        self
    }

    fn markdown(&self) -> String {
        let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
        let rule = format!("|{}\n", "---|".repeat(self.head.len()));
        let rows: String = self.rows.iter().map(|row| line(row)).collect();
        let (first, rest) = self.how.split_at_checked(1).unwrap_or(("", &self.how));
        format!("## {}\n\n{}{rest}.\n\n{}{rule}{rows}", self.title, first.to_uppercase(), line(&self.head))
    }
}

/// `0.97 ×` for two different numbers; `None` for text and for equal numbers, such as the number of rounds.
fn ratio(new: &str, old: &str) -> Option<String> {
    let (new, old) = (new.parse::<f64>().ok()?, old.parse::<f64>().ok()?);
    (new != old && old != 0.0).then(|| format!("{:.2} ×", new / old))
}

/// The first word of the line that says when and where figures were measured.
const MEASURED: &str = "Measured ";

/// Where `write` says when and where figures were measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dated {
    /// Below each section that it writes.
    Section,
    /// Once, in the introduction.
    Page,
}

/// Puts `sections` into the page `path`.
pub fn write(path: &Path, sections: &[Section], dated: Dated) -> Result<()> {
    let old = fs::read_to_string(path).unwrap_or_else(|_| "# Benchmarks\n".into());
    let text = merge(&old, sections, dated, &format!("{MEASURED}{} on {}.", today()?, machine()));
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}

/// Replaces the method and the table of the sections with the same titles, and appends the others. What people wrote below a table stays.
fn merge(page: &str, sections: &[Section], dated: Dated, stamp: &str) -> String {
    let mut parts: Vec<String> = page.split("\n## ").map(|part| part.trim_end().to_owned()).collect();
    let undated = |text: &str| text.split("\n\n").filter(|text| !text.starts_with(MEASURED)).map(str::to_owned).collect::<Vec<_>>();
    if dated == Dated::Page {
        parts[0] = format!("{}\n\n{stamp}", undated(&parts[0]).join("\n\n"));
    }
    for section in sections {
        let at = parts.iter().position(|part| part.lines().next() == Some(&section.title)).unwrap_or_else(|| {
            parts.push(String::new());
            parts.len() - 1
        });
        let mut paragraphs = vec![section.markdown().trim_start_matches("## ").trim_end().to_owned()];
        paragraphs.extend(undated(&parts[at]).into_iter().skip_while(|paragraph| !paragraph.starts_with('|')).skip(1));
        paragraphs.extend((dated == Dated::Section).then(|| stamp.to_owned()));
        parts[at] = paragraphs.join("\n\n");
    }
    parts.join("\n\n## ") + "\n"
}

fn today() -> Result<String> {
    let output = Command::new("date").arg("+%Y-%m-%d").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn machine() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("an unknown CPU", |line| line.trim_start_matches(['\t', ':', ' ']));
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let kernel = kernel.split(['-', '\n']).next().unwrap_or_default();
    format!("{cores} cores of {model}, Linux {kernel}")
}

/// The median; 0 for no values.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    percentile(&mut values.collect::<Vec<_>>(), 50)
}

/// Nearest-rank percentile; 0 for no values.
pub fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    let rank = (values.len() * percent).div_ceil(100).clamp(1, values.len().max(1));
    values.get(rank - 1).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_two_programs_in_one_table() {
        let measured = |cells: [&str; 3]| {
            let mut section = Section::new("Kills", "how", &["kills", "what", "p50 ms"]);
            section.row(cells.map(str::to_owned).to_vec());
            section
        };
        let table = measured(["10", "worker", "12"]).compare_with(&measured(["10", "worker", "16"])).markdown();
        let rows = "| program | kills | what | p50 ms |\n|---|---|---|---|\n| new | 10 | worker | 12 |\n| old | 10 | worker | 16 |\n\
                    | ratio | 10 | worker | 0.75 × |\n";
        assert!(table.ends_with(rows), "{table}");
    }

    #[test]
    fn a_new_table_keeps_its_place_and_its_notes() {
        let page = "# Page\n\nMeasured first.\n\n## A\n\nOld.\n\n| a |\n|---|\n| 1 |\n\nMeasured then.\n\nA note.\n\n## B\n\nText.\n";
        let sections = ["A", "C"].map(|title| Section::new(title, "new", &["n"]));
        let table = "New.\n\n| n |\n|---|";
        let each = format!(
            "# Page\n\nMeasured first.\n\n## A\n\n{table}\n\nA note.\n\nMeasured now.\n\n## B\n\nText.\n\n## C\n\n{table}\n\nMeasured now.\n"
        );
        assert_eq!(merge(page, &sections, Dated::Section, "Measured now."), each);
        let once = format!("# Page\n\nMeasured now.\n\n## A\n\n{table}\n\nA note.\n\n## B\n\nText.\n\n## C\n\n{table}\n");
        assert_eq!(merge(&each, &sections, Dated::Page, "Measured now."), once);
    }
}
