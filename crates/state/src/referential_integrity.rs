//! Referential integrity: a revision refers only to Configs and Secrets that exist, and these cannot be deleted while it
//! is kept.

use model::{
    frozen::{AppSpecV1, ComponentSpecV1},
    id::{AppId, Name, ObjectId, RevisionNumber},
};

use crate::{
    command::SecretKind,
    record::{AppRecord, Revision},
    references::{Reference, references_of, secret_references},
    refused::Refused,
    state::State,
};

impl State {
    pub(crate) fn revisions_referring_to(&self, reference: &Reference) -> impl Iterator<Item = &Revision> {
        let of = self.indexes.references.get(reference);
        of.into_iter().flat_map(|referents| referents.keys()).filter_map(|(app, number)| self.revision(app, *number))
    }

    /// Whether a kept revision pins version `number` of the Secret `id`.
    pub(crate) fn is_secret_version_pinned(&self, id: &ObjectId, number: u64) -> bool {
        let named = |revision: &Revision| {
            let components = revision.frozen.spec.components.iter();
            components.flat_map(|component| secret_references(&revision.app, component)).any(|named| named == (id.clone(), Some(number)))
        };
        self.revisions_referring_to(&Reference::Secret(id.clone())).any(named)
    }

    /// Refuses a reference to a missing Config, Secret, version or key.
    pub(crate) fn refuse_missing_references(&self, app: &AppId, spec: &AppSpecV1) -> Result<(), Refused> {
        spec.components.iter().try_for_each(|component| {
            let id = app.component(component.name.clone());
            self.missing_reference(app, component)
                .map_or(Ok(()), |(field, what)| Err(Refused::MissingReference { component: id, field, what }))
        })
    }

    /// The first field of `component` with a missing reference, and the missing object.
    fn missing_reference(&self, app: &AppId, component: &ComponentSpecV1) -> Option<(String, String)> {
        let id = |name: &Name| ObjectId { namespace: app.namespace.clone(), name: name.clone() };
        if let Some(name) = component.config.as_ref().filter(|name| self.config(&id(name)).is_none()) {
            return Some(("config".to_owned(), format!("the Config `{}`", id(name))));
        }
        let value = component.secrets.iter().find_map(|wanted| {
            let secret = id(&wanted.secret);
            let what = match self.secret(&secret) {
                None => format!("the Secret `{secret}`"),
                Some(record) => match (record.version_of(wanted.version), wanted.version) {
                    (Some(version), _) if version.keys.contains(&wanted.key) => return None,
                    (None, Some(number)) => format!("version {number} of the Secret `{secret}`"),
                    _ => format!("the key `{}` of the Secret `{secret}`", wanted.key),
                },
            };
            Some((format!("secrets.{}", wanted.name), what))
        });
        value.or_else(|| {
            let known = |name: &Name| self.secret(&id(name)).is_some_and(|record| record.kind == SecretKind::Tls);
            let name = component.certificates.iter().map(|wanted| &wanted.secret).find(|name| !known(name))?;
            Some(("routes".to_owned(), format!("the Secret `{}` of type tls", id(name))))
        })
    }

    /// Describes the first Store or Queue whose provider has the Secret `id`.
    pub(crate) fn describe_provider_with(&self, id: &ObjectId) -> Option<String> {
        self.provided().find(|provided| provided.secret() == *id).map(|provided| format!("{} `{}`", provided.kind.words()[0], provided.id))
    }

    /// Describes the first provider or kept revision that refers to `reference`.
    pub(crate) fn describe_first_referent(&self, reference: &Reference) -> Option<String> {
        if let Reference::Secret(id) = reference
            && let Some(provided) = self.describe_provider_with(id)
        {
            return Some(provided);
        }
        self.revisions_referring_to(reference).next().map(|revision| {
            let is_going = self.app(&revision.app).is_some_and(|app| app.is_deleting);
            format!("{} of app `{}`{}", revision.number, revision.app, if is_going { ", which is being deleted," } else { "" })
        })
    }

    pub(crate) fn check_references(&self) -> Result<(), String> {
        for revision in self.all_revisions() {
            let missing = references_of(&revision.app, &revision.frozen.spec).into_iter().find(|reference| match reference {
                Reference::Config(id) => self.config(id).is_none(),
                Reference::Secret(id) => self.secret(id).is_none(),
            });
            missing.map_or(Ok(()), |missing| {
                Err(format!("{} of {} refers to {missing:?}, which does not exist", revision.number, revision.app))
            })?;
            let components = revision.frozen.spec.components.iter().flat_map(|component| secret_references(&revision.app, component));
            let lost = components
                .filter(|(id, version)| version.is_some() && self.secret(id).is_none_or(|secret| secret.version_of(*version).is_none()));
            lost.into_iter().next().map_or(Ok(()), |lost| Err(format!("{} of {} needs {lost:?}", revision.number, revision.app)))?;
        }
        let held =
            |app: &AppRecord| app.active_revisions().map(|number| (app.id.clone(), number)).collect::<Vec<(AppId, RevisionNumber)>>();
        for (app, number) in self.apps().filter(|app| !app.is_deleting).flat_map(held) {
            let Some(revision) = self.revision(&app, number) else { continue };
            self.refuse_missing_references(&app, &revision.frozen.spec).map_err(|refused| refused.to_string())?;
        }
        Ok(())
    }
}
