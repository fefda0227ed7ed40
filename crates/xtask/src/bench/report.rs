//! Benchmark tables on the terminal and in docs/benchmarks.md. Must never round a figure to meet a target.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};

use super::background_load;

/// A table.
pub struct Section {
    title: String,
    how: String,
    head: Vec<String>,
    rows: Vec<Vec<String>>,
    /// The SVG image of the page.
    chart: Option<String>,
}

impl Section {
    pub fn new(title: &str, how: &str, head: &[&str]) -> Self {
        Self { title: title.into(), how: how.into(), head: head.iter().map(|&word| word.into()).collect(), rows: Vec::new(), chart: None }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.head.len(), "a row has one cell per column");
        self.rows.push(cells);
    }

    pub fn with_chart(self, chart: String) -> Self {
        Self { chart: Some(chart), ..self }
    }

    /// The number that the cell of `column` in the row `row`, from 0, begins with.
    pub fn number(&self, row: usize, column: &str) -> Result<f64> {
        let cell = self.head.iter().position(|name| name == column).and_then(|at| self.rows.get(row)?.get(at));
        cell.and_then(|cell| cell.split(' ').next()?.parse().ok()).with_context(|| format!("`{}` has no figure in `{column}`", self.title))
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

    /// Without goals and empty columns, which say nothing about the program.
    fn for_page(&self) -> Self {
        let is_kept = |at: &usize| !["goal", "met"].contains(&&*self.head[*at]) && self.rows.iter().any(|row| !row[*at].is_empty());
        let kept = |cells: &Vec<String>| (0..cells.len()).filter(is_kept).map(|at| cells[at].clone()).collect();
        let how = self.how.split("; ").filter(|part| !background_load::is_quiet(part)).collect::<Vec<_>>().join("; ");
        Self { title: self.title.clone(), how, head: kept(&self.head), rows: self.rows.iter().map(kept).collect(), chart: None }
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

/// Replaces the sections that the page `path` has. It has one figure for each subject, so it gets no other.
pub fn write(path: &Path, sections: &[Section]) -> Result<()> {
    let mut page = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    let stamp = format!("{MEASURED}{} on {}.", today()?, machine());
    for section in sections {
        match merge(&page, &section.for_page(), &stamp) {
            Some(merged) => page = merged,
            None => eprintln!("bench: the page has no table `{}`; its last one may have a figure to correct by hand", section.title),
        }
        section.chart.iter().try_for_each(|chart| fs::write(path.with_extension("svg"), chart)).context("writing the chart")?;
    }
    fs::write(path, page).with_context(|| format!("writing {}", path.display()))
}

/// Replaces the method, the table and the date of the section with the same title. What people wrote below the table stays.
fn merge(page: &str, section: &Section, stamp: &str) -> Option<String> {
    let mut parts: Vec<String> = page.split("\n## ").map(|part| part.trim_end().to_owned()).collect();
    let part = parts.iter_mut().find(|part| part.lines().next() == Some(&section.title))?;
    let notes = part.split("\n\n").skip_while(|paragraph| !paragraph.starts_with('|')).skip(1).filter(|note| !note.starts_with(MEASURED));
    let table = section.markdown();
    *part = [table.trim_start_matches("## ").trim_end()].into_iter().chain(notes).chain([stamp]).collect::<Vec<_>>().join("\n\n");
    Some(parts.join("\n\n## ") + "\n")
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
    fn a_new_table_keeps_its_place_and_its_notes_and_has_no_goals() {
        let page = "# Page\n\n## A\n\nOld.\n\n| a |\n|---|\n| 1 |\n\nMeasured then.\n\nA note.\n\n## B\n\nText.\n";
        let mut section = Section::new("A", "new; other processes used 0.01 cores", &["n", "× other program", "goal", "met"]);
        section.row(["2", "", "≤ 1", "no"].map(str::to_owned).to_vec());
        let merged = "# Page\n\n## A\n\nNew.\n\n| n |\n|---|\n| 2 |\n\nA note.\n\nMeasured now.\n\n## B\n\nText.\n";
        assert_eq!(merge(page, &section.for_page(), "Measured now.").as_deref(), Some(merged));
        assert_eq!(merge(page, &Section::new("C", "new", &["n"]), "Measured now."), None);
    }

    #[test]
    fn the_page_stays_short() {
        let words = fs::read_to_string(crate::process::root().join("docs/benchmarks.md")).unwrap().split_whitespace().count();
        assert!(words <= 3_500, "{words} words");
    }
}
