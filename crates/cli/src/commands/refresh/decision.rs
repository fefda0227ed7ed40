//! Decides what `shoal rollout refresh` does with one app. Pure.

use api::v1::RevisionView;
use model::{
    app::{App, Source, part_name},
    id::{Digest, RevisionNumber},
    remote::{FOLLOWS_ANNOTATION, ORIGIN_ANNOTATION, Remote, follows},
};

/// What a tag or URL has now.
#[derive(Debug)]
pub struct Update {
    /// See [`Remote::followed`].
    pub followed: String,
    /// With the digest of its manifest.
    pub pinned: String,
    pub digest: Digest,
}

/// In the order in which apps are released and listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// An earlier refresh has begun its release, which is still under way or has failed. It comes first, so that a failure stops the rest.
    Finish,
    Release,
    /// Another change has not reached all of its traffic, and a new revision would release that change too.
    Busy,
    /// A Job without a schedule, which a change would run again.
    OneTimeJob,
    Pinned,
    Current,
}

/// The parts of an app that come from the tag or URL.
#[derive(Debug, Default)]
pub struct Uses {
    /// Their names, as [`part_name`] gives them.
    pub following: Vec<String>,
    pub pinned: Vec<String>,
    pub is_outdated: bool,
}

impl Update {
    /// Gives the parts of `app` that follow the tag its new digest.
    pub fn apply_to(&self, app: &mut App) -> Uses {
        let (annotations, mut uses) = (&mut app.metadata.annotations, Uses::default());
        for (name, component) in &mut app.spec.components {
            for (key, source) in component.part_sources_mut() {
                let part = part_name(name, key);
                let (origin, note) = (format!("{ORIGIN_ANNOTATION}{part}"), format!("{FOLLOWS_ANNOTATION}{part}"));
                let is_of_tag = |origin: &String| origin.parse::<Remote>().is_ok_and(|origin| origin.without_digest() == self.followed);
                if source.digest().is_some_and(|digest| annotations.get(&note) == Some(&follows(&self.followed, digest))) {
                    if source.digest() != Some(self.digest) {
                        (*source, uses.is_outdated) = (Source::Digest { digest: self.digest, from: self.pinned.clone() }, true);
                        annotations.extend([(origin, self.pinned.clone()), (note, follows(&self.followed, self.digest))]);
                    }
                    uses.following.push(part);
                } else if annotations.get(&origin).is_some_and(is_of_tag) {
                    uses.pinned.push(part);
                }
            }
        }
        uses
    }
}

impl Uses {
    /// `None` if `app` does not use the tag. `unserved` is none if its newest revision is stable, and otherwise says whether the revisions
    /// since the last stable one have [changed only these parts](Self::is_only_change).
    pub fn action(&self, app: &App, unserved: Option<bool>) -> Option<Action> {
        Some(match unserved {
            _ if self.following.is_empty() => return (!self.pinned.is_empty()).then_some(Action::Pinned),
            _ if self.is_outdated && app.spec.job.as_ref().is_some_and(|job| job.schedule.is_none()) => Action::OneTimeJob,
            Some(false) => Action::Busy,
            _ if self.is_outdated => Action::Release,
            Some(true) => Action::Finish,
            None => Action::Current,
        })
    }

    /// Whether the revisions after `serving` differ from it only in the sources of the parts that follow the tag.
    pub fn is_only_change(&self, revisions: &[RevisionView], serving: RevisionNumber) -> bool {
        let is_of_part = |path: &str| {
            self.following.iter().any(|part| {
                path == format!("spec.components.{part}.source")
                    || [ORIGIN_ANNOTATION, FOLLOWS_ANNOTATION].iter().any(|note| path == format!("metadata.annotations.{note}{part}"))
            })
        };
        revisions
            .iter()
            .filter(|revision| revision.number > serving)
            .flat_map(|revision| &revision.changes)
            .all(|one| is_of_part(&one.path))
    }
}

impl Action {
    pub fn is_release(self) -> bool {
        matches!(self, Self::Finish | Self::Release)
    }

    pub fn words(self) -> &'static str {
        match self {
            Self::Finish => "wait for its release",
            Self::Release => "release",
            Self::Busy => "skip: another change is under way or has failed",
            Self::OneTimeJob => "skip: a change would run the Job again",
            Self::Pinned => "skip: pinned by digest",
            Self::Current => "up to date",
        }
    }
}

#[cfg(test)]
mod tests {
    use model::manifest::{self, Document};

    use super::{Action::*, *};

    const TAG: &str = "oci://r.test/geo:2";

    #[test]
    fn only_parts_that_follow_the_tag_are_released() {
        let (old, new) = (Digest([1; 32]), Digest([2; 32]));
        let update = Update { followed: TAG.to_owned(), pinned: format!("{TAG}@{new}"), digest: new };
        for (kind, follows, origin, digest, unserved, expected) in [
            ("App", TAG, TAG, old, None, Some(Release)),
            ("App", TAG, TAG, old, Some(true), Some(Release)),
            ("App", TAG, TAG, old, Some(false), Some(Busy)),
            ("App", TAG, TAG, new, None, Some(Current)),
            ("App", TAG, TAG, new, Some(true), Some(Finish)),
            ("App", TAG, TAG, new, Some(false), Some(Busy)),
            ("App", "", TAG, old, None, Some(Pinned)),
            ("App", "oci://r.test/geo:1", "oci://r.test/geo:1", old, None, None),
            ("Job", TAG, TAG, old, None, Some(OneTimeJob)),
            ("Job", TAG, TAG, new, None, Some(Current)),
        ] {
            let task = format!("{{source: '{old}', uses: {{'acme:geo': '{digest}'}}}}");
            let spec = if kind == "Job" { task } else { format!("{{components: {{task: {task}}}}}") };
            let notes = format!(
                "'{FOLLOWS_ANNOTATION}task.uses.acme:geo': '{follows} to {digest}', '{ORIGIN_ANNOTATION}task.uses.acme:geo': '{origin}@{old}'"
            );
            let text = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: a, annotations: {{{notes}}}}}, spec: {spec}}}");
            let Document::App(mut app) = manifest::parse(&text, "", &Default::default()).unwrap().remove(0) else { panic!("an app") };
            assert_eq!(update.apply_to(&mut app).action(&app, unserved), expected, "{text} {unserved:?}");
            let task = &app.spec.components["task"];
            let library = if follows == TAG { new } else { digest };
            assert_eq!((task.source.digest(), task.uses["acme:geo"].source.digest()), (Some(old), Some(library)));
        }
    }
}
