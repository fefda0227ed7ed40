//! Judges the last attempt of a trial. Pure.

use std::collections::BTreeSet;

use crate::{failure::Exit, needs::Need};

pub const UPSTREAM_OFFER: &str = "run the program yourself, with Shoal as its gateway:   shoal init --upstream http://127.0.0.1:PORT";

/// The words in the names of the variables that lead to a database server.
const DATABASE_WORDS: [&str; 9] = ["DATABASE", "DB", "PG", "POSTGRES", "MYSQL", "MONGO", "MONGODB", "REDIS", "DSN"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Runs,
    NeedsSettings,
    /// The trial has no database server to offer.
    Unverified,
    CannotRun,
}

pub struct Evidence<'a> {
    /// The program has started, and has answered without a server error.
    pub has_answered: bool,
    /// Its answer was not a client error either.
    pub has_page: bool,
    /// What the attempt was refused, and the variables that got a stand-in because an attempt failed without them.
    pub needs: &'a BTreeSet<Need>,
    /// The project has a client of a database server.
    pub has_database_client: bool,
    /// The sources use a package that is known not to work.
    pub has_blocker: bool,
}

impl Verdict {
    pub fn of(evidence: &Evidence) -> Self {
        let is_for_database = |need: &Need| match need {
            Need::Connection(rule) => rule.starts_with("tcp://"),
            Need::Variable(name) => name.split('_').any(|word| DATABASE_WORDS.contains(&word)),
            Need::Write(_) | Need::File(_) => false,
        };
        let needs = || evidence.needs.iter();
        match evidence.has_answered {
            false if evidence.has_blocker => Self::CannotRun,
            _ if evidence.has_database_client && needs().any(is_for_database) => Self::Unverified,
            true if needs().any(|need| matches!(need, Need::Variable(_))) => Self::NeedsSettings,
            true if !evidence.has_page && needs().any(|need| matches!(need, Need::File(_))) => Self::NeedsSettings,
            true => Self::Runs,
            false if evidence.needs.is_empty() => Self::CannotRun,
            false => Self::NeedsSettings,
        }
    }

    pub fn words(self) -> &'static str {
        match self {
            Self::Runs => "runs",
            Self::NeedsSettings => "needs settings",
            Self::Unverified => "unverified, because it needs its database",
            Self::CannotRun => "cannot run",
        }
    }

    pub fn exit(self) -> Exit {
        match self {
            Self::Runs => Exit::Done,
            Self::NeedsSettings | Self::Unverified => Exit::Changes,
            Self::CannotRun => Exit::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn the_verdict_follows_from_the_answer_and_the_needs() {
        let need = |text: &str| match text {
            _ if text.contains("://") => Need::Connection(text.to_owned()),
            _ if text.starts_with('/') => Need::Write(text.to_owned()),
            _ if text.contains('.') => Need::File(text.to_owned()),
            _ => Need::Variable(text.to_owned()),
        };
        for (has_answered, needs, project, expected) in [
            (true, "", "database blocker", Runs),
            (true, "/app/cache https://a.test", "database", Runs),
            (true, "", "404", Runs),
            (true, "local.toml", "", Runs),
            (true, "index.html", "404", NeedsSettings),
            (true, "API_KEY", "", NeedsSettings),
            (true, "tcp://HOST:PORT", "database", Unverified),
            (false, "DATABASE_URL", "database", Unverified),
            (false, "DATABASE_URL", "", NeedsSettings),
            (false, "https://a.test", "database", NeedsSettings),
            (false, "/app/notes", "", NeedsSettings),
            (false, "API_KEY", "blocker", CannotRun),
            (false, "", "database", CannotRun),
        ] {
            let (has_database_client, has_blocker) = (project.contains("database"), project.contains("blocker"));
            let evidence = Evidence {
                has_answered,
                has_page: has_answered && project != "404",
                needs: &needs.split_whitespace().map(need).collect(),
                has_database_client,
                has_blocker,
            };
            assert_eq!(Verdict::of(&evidence), expected, "{needs} {project}");
        }
    }
}
