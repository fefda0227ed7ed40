//! A path in a Volume, as users write it.

use std::fmt;

use api::v1::VolumeView;
use model::{
    Code,
    id::{Name, ObjectId},
    problem::Problem,
};
use volume::{FileError, Loss};

use crate::{
    commands::data::volume_objects,
    failure::{Exit, Failure},
    output::sanitize::sanitize_line,
    session::Session,
};

pub(super) struct Location {
    pub(super) volume: VolumeView,
    /// Normalized. Empty for the root.
    pub(super) path: String,
    /// The user has written it with a final slash.
    pub(super) names_directory: bool,
    /// The user has written it as `DIR/.`.
    pub(super) means_entries: bool,
}

impl Location {
    pub(super) async fn find(volume: &str, path: &str, session: &Session) -> Result<Self, Failure> {
        let invalid =
            || Failure::usage(format!("the path `{}` contains `..`", sanitize_line(path)), "write it from the root of the Volume");
        let normalized = normalize(path).ok_or_else(invalid)?;
        let volume = volume_objects::find(volume, session).await?;
        Ok(Self { volume, path: normalized, names_directory: path.ends_with('/'), means_entries: means_entries(path) })
    }

    pub(super) fn id(&self) -> ObjectId {
        ObjectId { namespace: self.volume.namespace.clone(), name: self.volume.name.clone() }
    }

    pub(super) fn failure(&self, error: &FileError) -> Failure {
        let message = format!("{self}: {error}");
        let (exit, code, help) = match error {
            FileError::NotFound => (Exit::NotFound, Code::E0402, format!("to list its files:   shoal volume ls {}", self.volume.name)),
            FileError::NoSpace => (Exit::Error, Code::E0432, "raise `maxBytes`; it needs room for the old and the new files".to_owned()),
            FileError::Lost(Loss::Missing | Loss::Damaged(_)) => (Exit::Error, Code::E0445, "see `shoal explain E0445`".to_owned()),
            FileError::Lost(Loss::Unavailable(_)) => (Exit::Unreachable, Code::E0444, "repeat the command".to_owned()),
            FileError::Lost(_) => (Exit::Conflict, Code::E0444, "repeat the command".to_owned()),
            _ => return Failure::new(Exit::Error, message, ""),
        };
        Failure { exit, ..Failure::from_problem(Problem::new(code, message).help(help)) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:/{}", self.volume.name, sanitize_line(&self.path))
    }
}

/// The parts of `VOLUME:PATH`. `None` for a local path.
pub(super) fn split(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(volume, _)| volume.parse::<Name>().is_ok())
}

/// Whether `path` has the form `DIR/.`, which stands for the entries of the directory.
pub(super) fn means_entries(path: &str) -> bool {
    path.rsplit('/').find(|part| !part.is_empty()) == Some(".")
}

/// `path` without empty elements and `.`. `None` if it has `..`.
pub(super) fn normalize(path: &str) -> Option<String> {
    let names: Vec<_> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    (!names.contains(&"..")).then(|| names.join("/"))
}

/// Joins two normalized paths.
pub(super) fn join(directory: &str, path: &str) -> String {
    format!("{directory}/{path}").trim_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_volumes_from_local_paths() {
        for (text, expected) in [("notes:/a:b", Some(("notes", "/a:b"))), ("notes:", Some(("notes", ""))), ("./a:b", None), ("notes", None)]
        {
            assert_eq!(split(text), expected);
        }
        for (path, expected) in [("/", Some("")), ("./a//b/", Some("a/b")), ("a/../b", None), ("..", None), ("..a", Some("..a"))] {
            assert_eq!(normalize(path).as_deref(), expected);
        }
    }
}
