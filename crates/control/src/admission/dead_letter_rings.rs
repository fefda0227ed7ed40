//! The apps of the cluster that may form a ring of dead-letter topics with a new one.

use std::{collections::BTreeSet, sync::Arc};

use model::{app::App, id::AppId};
use state::State;

use crate::{
    admission::parse_revision::ParseRevision,
    views::subscriptions::{lasting_revision, of_all_topics},
};

/// Whether a component of `app` has a dead-letter topic.
pub fn has_dead_letters(app: &App) -> bool {
    app.spec.components.values().filter_map(|component| component.message_trigger()).any(|trigger| trigger.dead_letter.is_some())
}

/// The apps that consume a topic, as they are after their rollouts.
pub fn consuming_apps(state: &State, parsed: ParseRevision<'_>) -> Vec<Arc<App>> {
    let topics = of_all_topics(state, parsed);
    let apps: BTreeSet<&AppId> = topics.iter().flat_map(|topic| topic.consumers.keys()).map(|component| &component.app).collect();
    apps.into_iter().filter_map(|app| state.revision(app, lasting_revision(state.app(app)?)?)).filter_map(parsed).collect()
}
