//! Exit codes and error messages of commands. Maps error codes to exit codes.

use std::collections::BTreeMap;

use api::client::ClientError;
use model::{
    Code,
    problem::{Problem, Problems},
};

use crate::output::style::{Style, paint};

/// Documented in docs/reference/exit-codes.md. Derived from the cluster state, never from a log stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Done = 0,
    /// Invalid input, or an unexpected error.
    Error = 1,
    /// `plan` and `diff` found changes.
    Changes = 2,
    /// The rollout failed and the previous revision serves again.
    RolledBack = 3,
    /// The timeout expired; the cluster continues the rollout.
    TimedOut = 4,
    /// No node has capacity for it.
    CannotPlace = 5,
    /// The object does not exist.
    NotFound = 6,
    /// A rule of the cluster rejects it.
    NotAllowed = 7,
    /// The rollout failed; the previous revision, if any, still serves.
    Failed = 8,
    /// The object changed since it was read.
    Conflict = 9,
    /// No server answered, or there is no leader: safe to retry.
    Unreachable = 10,
    /// The command line is invalid.
    Usage = 64,
}

impl Exit {
    /// From best to worst.
    const SEVERITY: [Self; 12] = [
        Self::Done,
        Self::Changes,
        Self::TimedOut,
        Self::Unreachable,
        Self::Conflict,
        Self::NotFound,
        Self::RolledBack,
        Self::CannotPlace,
        Self::NotAllowed,
        Self::Failed,
        Self::Error,
        Self::Usage,
    ];

    /// The worse exit code of two, for commands that handle several documents.
    #[must_use]
    pub fn worse(self, other: Self) -> Self {
        if self.severity() >= other.severity() { self } else { other }
    }

    pub fn from_error_code(code: &str) -> Self {
        let Some(code) = Code::parse(code) else { return Self::Error };
        match code {
            Code::E0402 => Self::NotFound,
            Code::E0403 | Code::E0416 | Code::E0430 | Code::E0439 | Code::E0443 => Self::Conflict,
            Code::E0211
            | Code::E0404
            | Code::E0410
            | Code::E0412
            | Code::E0413
            | Code::E0417
            | Code::E0418
            | Code::E0419
            | Code::E0420
            | Code::E0421
            | Code::E0423
            | Code::E0440
            | Code::E0610 => Self::NotAllowed,
            // Not E0431: the change may have been written, so scripts must not retry it.
            Code::E0407 | Code::E0422 | Code::E0441 | Code::E0605 | Code::E0622 => Self::Unreachable,
            _ => Self::Error,
        }
    }

    fn severity(self) -> usize {
        Self::SEVERITY.iter().position(|exit| *exit == self).expect("every exit code is in the list of severities")
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    pub message: FailureMessage,
}

#[derive(Debug)]
pub enum FailureMessage {
    /// Problems with error codes, and the text of each file that their spans refer to.
    Problems(Problems, BTreeMap<String, String>),
    /// For errors without a code: the command line, the terminal, a local file.
    Sentence {
        message: String,
        /// May be empty.
        help: String,
    },
}

pub type Outcome = Result<Exit, Failure>;

impl Failure {
    /// The error code determines the exit code.
    pub fn from_problem(problem: Problem) -> Self {
        Self::from_problems(Problems(vec![problem]), BTreeMap::new())
    }

    /// The worst exit code of `problems` applies. `texts` are the files that they refer to.
    pub fn from_problems(problems: Problems, texts: BTreeMap<String, String>) -> Self {
        let exit = problems.iter().map(|problem| Exit::from_error_code(&problem.code)).fold(Exit::Done, Exit::worse);
        Self { exit: if exit == Exit::Done { Exit::Error } else { exit }, message: FailureMessage::Problems(problems, texts) }
    }

    /// An invalid command line that clap cannot detect.
    pub fn usage(message: impl Into<String>, help: impl Into<String>) -> Self {
        Self { exit: Exit::Usage, message: FailureMessage::Sentence { message: message.into(), help: help.into() } }
    }

    /// An error without an error code.
    pub fn new(exit: Exit, message: impl Into<String>, help: impl Into<String>) -> Self {
        Self { exit, message: FailureMessage::Sentence { message: message.into(), help: help.into() } }
    }

    /// The text for stderr, without a final line end.
    pub fn render(&self, color: bool) -> String {
        let text = match &self.message {
            FailureMessage::Problems(problems, texts) => model::syntax::render::render(problems, |file| texts.get(file).cloned(), color),
            FailureMessage::Sentence { message, help } if help.is_empty() => format!("{}: {message}", paint(color, Style::Error, "error")),
            FailureMessage::Sentence { message, help } => format!("{}: {message}\n  = help: {help}", paint(color, Style::Error, "error")),
        };
        text.trim_end().to_owned()
    }
}

pub fn io_error_text(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::NotFound => "no such file".to_owned(),
        std::io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        std::io::ErrorKind::IsADirectory => "it is a directory".to_owned(),
        _ => error.to_string(),
    }
}

/// Returns `None` if the object does not exist. An object that a command has listed may be deleted before the command uses it.
pub(crate) fn unless_missing<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    response.map(Some).or_else(|error| if error.code() == Code::E0402 { Ok(None) } else { Err(error) })
}

impl From<anyhow::Error> for Failure {
    /// A [`Problem`] in the chain keeps its code; other errors become one line with their causes.
    fn from(error: anyhow::Error) -> Self {
        match error.downcast_ref::<Problem>() {
            Some(problem) => Self::from_problem(problem.clone()),
            None => Self::new(Exit::Error, format!("{error:#}"), ""),
        }
    }
}

impl From<toolchains::Error> for Failure {
    fn from(error: toolchains::Error) -> Self {
        match error {
            toolchains::Error::Usage { message, help } => Self::usage(message, help),
            toolchains::Error::Build { message, help } => Self::new(Exit::Error, message, help),
            toolchains::Error::Other(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worst_exit_code_wins() {
        let check = |ends: &[Exit], worst: Exit| assert_eq!(ends.iter().copied().fold(Exit::Done, Exit::worse), worst, "{ends:?}");
        check(&[], Exit::Done);
        check(&[Exit::Done, Exit::Done], Exit::Done);
        check(&[Exit::TimedOut, Exit::Done], Exit::TimedOut);
        check(&[Exit::TimedOut, Exit::Failed, Exit::Unreachable], Exit::Failed);
        check(&[Exit::Conflict, Exit::CannotPlace], Exit::CannotPlace);
        check(&[Exit::Error, Exit::Failed], Exit::Error);
    }

    #[test]
    fn error_chain_keeps_problem_code() {
        let problem = Problem::new(Code::E0601, "cannot listen on 127.0.0.1:8080: the port is in use").help("choose another with --http");
        let failure = Failure::from(anyhow::Error::new(problem).context("starting a node"));
        assert_eq!(failure.exit as u8, 1);
        assert!(failure.render(false).starts_with("error[E0601]: cannot listen"), "{}", failure.render(false));
        let failure = Failure::from(anyhow::anyhow!("no room").context("writing p.json"));
        assert_eq!(failure.render(false), "error: writing p.json: no room");
    }

    #[test]
    fn maps_error_codes_to_exit_codes() {
        for (code, exit) in [
            ("E0402", 6),
            ("E0403", 9),
            ("E0430", 9),
            ("E0404", 7),
            ("E0211", 7),
            ("E0407", 10),
            ("E0431", 1),
            ("E0605", 10),
            ("E0421", 7),
            ("E0423", 7),
            ("E0610", 7),
            ("E0422", 10),
            ("E0102", 1),
            ("E0401", 1),
        ] {
            assert_eq!(Exit::from_error_code(code) as u8, exit, "{code}");
        }
    }
}
