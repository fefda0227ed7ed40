//! Validates requested scales and their support by all nodes.

use std::collections::BTreeMap;

use api::v1::ErrorDetail;
use model::{
    Code,
    app::App,
    frozen::{self, ScaleV1},
    id::Name,
    manifest,
    problem::Problem,
    scale::Scale,
};
use state::{
    State,
    command::{Change, Undo, UndoScaled},
};

use crate::admission::parse_revision::ParseRevision;

/// The requested scale of `components`.
///
/// # Errors
/// E0402 for an unknown component, E0106 for an invalid scale.
pub fn requested_scale(app: &App, components: &BTreeMap<Name, Scale>) -> Result<BTreeMap<Name, ScaleV1>, ErrorDetail> {
    let mut scaled = app.clone();
    for (name, scale) in components {
        let Some(component) = scaled.spec.components.get_mut(name) else {
            let known: Vec<_> = app.spec.components.keys().map(|name| format!("`{name}`")).collect();
            let problem = Problem::new(Code::E0402, format!("app `{}` has no component `{name}`", app.id()));
            return Err(ErrorDetail::problems(vec![(0, problem.help(format!("name one of {}", known.join(", "))))]));
        };
        component.scale = scale.clone();
    }
    let problems_of =
        |app: &App| manifest::from_canonical(serde_json::to_value(app).expect("an app has string keys only")).err().unwrap_or_default().0;
    // A stored revision may break rules that are newer than it is, and must remain scalable.
    let stored = problems_of(app);
    let caused: Vec<_> = problems_of(&scaled).into_iter().filter(|problem| !stored.contains(problem)).map(|problem| (0, problem)).collect();
    if !caused.is_empty() {
        return Err(ErrorDetail::problems(caused));
    }
    let mut scale = frozen::scales(&scaled);
    scale.retain(|name, _| components.contains_key(name));
    Ok(scale)
}

/// The scale of each component on apply: the one in the manifest, or the default for a new component. Existing
/// components without one keep theirs.
pub fn scale_on_apply(state: &State, app: &App) -> BTreeMap<Name, ScaleV1> {
    let mut scale = frozen::scales(app);
    let record = state.app(&app.id());
    for (name, component) in &app.spec.components {
        let default = frozen::default_scale(component);
        // Sets the default again if it is in force, so that a retry is the same change.
        let is_default = record.is_none_or(|record| !record.replicas.contains_key(name) || record.scale.get(name) == Some(&default));
        // A Volume allows one instance, whatever the scale was without it.
        let is_too_large =
            component.volume.is_some() && record.and_then(|record| record.scale.get(name)).is_none_or(|scale| !scale.is_single());
        if is_default || is_too_large {
            scale.entry(name.clone()).or_insert(default);
        }
    }
    scale
}

/// The change for `undo`. Components that return with the earlier revision get the default scale.
pub fn undo(state: &State, parsed: ParseRevision<'_>, undo: Undo) -> Change {
    let target = state.app(&undo.app).and_then(|record| state.undo_target(record, undo.to).ok());
    let Some(app) = target.and_then(parsed) else { return Change::Undo(undo) };
    let scale = app.spec.components.iter().map(|(name, component)| (name.clone(), frozen::default_scale(component))).collect();
    Change::UndoScaled(UndoScaled { undo, scale })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::links::tests::app;

    #[test]
    fn a_stored_revision_that_breaks_a_newer_rule_is_scaled_unless_the_scale_is_wrong() {
        let web: Name = "web".parse().unwrap();
        let mut stored = app("shop", "web: {source: 'SOURCE', volume: {to: files, paths: {data: /data}}}");
        stored.spec.components.get_mut(&web).unwrap().env.insert("DATA_DIR".to_owned(), "/tmp".to_owned());
        assert!(manifest::from_canonical(serde_json::to_value(&stored).unwrap()).is_err(), "it could not be applied again");
        for (replicas, is_accepted) in [(0, true), (1, true), (2, false)] {
            let scale =
                app("other", &format!("web: {{source: 'SOURCE', scale: {{replicas: {replicas}}}}}")).spec.components[&web].scale.clone();
            assert_eq!(requested_scale(&stored, &[(web.clone(), scale)].into()).is_ok(), is_accepted, "{replicas}");
        }
    }
}
