//! Collects the problems of an object. Must never know where a field stands in a file.

use super::wording::object;
use crate::{Code, kinds::Metadata, limits, problem::Problem, selector::is_label_key};

/// A problem, and what of its field is to be marked.
pub(super) struct Finding {
    /// The problem, with its path.
    pub problem: Problem,
    /// What is to be marked.
    pub mark: Mark,
}

/// What of a field is to be marked.
pub(super) enum Mark {
    /// Its value.
    Value,
    /// Its key, because that is what is wrong.
    Key,
}

#[derive(Default)]
pub(super) struct Check {
    /// What was found.
    pub findings: Vec<Finding>,
}

impl Check {
    pub(super) fn add(&mut self, problem: Problem, path: String) {
        self.findings.push(Finding { problem: problem.at(path), mark: Mark::Value });
    }

    pub(super) fn add_key(&mut self, problem: Problem, path: String) {
        self.findings.push(Finding { problem: problem.at(path), mark: Mark::Key });
    }

    pub(super) fn metadata(&mut self, metadata: &Metadata) {
        let bytes: usize = metadata.labels.iter().chain(&metadata.annotations).map(|(key, value)| key.len() + value.len()).sum();
        if bytes > limits::METADATA_BYTES_MAX {
            let message = format!("labels and annotations have {bytes} bytes, and the limit is {}", limits::METADATA_BYTES_MAX);
            self.add(Problem::new(Code::E0106, message).help("keep data in `config`"), "metadata".to_owned());
        }
        for key in metadata.labels.keys().filter(|key| !is_label_key(key)) {
            let problem = Problem::new(Code::E0106, format!("`{key}` is not a label key"));
            self.add_key(problem.help("use letters, digits, `-`, `_`, `.` and `/`"), format!("metadata.labels.{key}"));
        }
        for (key, value) in &metadata.labels {
            if value.len() > 63 || value.chars().any(|any| any.is_control() || any == ',' || any == '=') {
                let problem = Problem::new(Code::E0106, format!("the label `{key}` has a value that cannot be used in a selector"));
                self.add(problem.help("at most 63 bytes, without `,` and `=`"), format!("metadata.labels.{key}"));
            }
        }
    }

    /// Reports that `value` at `path` is not in `range`, unless it is.
    pub(super) fn outside(&mut self, path: String, value: String, is_inside: bool, range: String) {
        if !is_inside {
            let problem = Problem::new(Code::E0106, format!("{} is {value}", object(&path))).label("out of range");
            self.add(problem.help(format!("write {range}")), path);
        }
    }
}

pub(super) fn clip(text: &str) -> String {
    text.chars().take(80).collect()
}
