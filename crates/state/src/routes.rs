//! The routes of a revision, and when two routes collide.

pub use model::routing::route_collision::{collide, path_of};
use model::{frozen::RouteKeyV1, id::ComponentId};

use crate::record::Revision;

/// The routes of a revision, each with its component and position.
pub(crate) fn routes_of(revision: &Revision) -> impl Iterator<Item = (ComponentId, usize, &RouteKeyV1)> {
    revision.frozen.spec.components.iter().flat_map(|component| {
        let id = revision.app.component(component.name.clone());
        component.routes.iter().enumerate().map(move |(number, route)| (id.clone(), number, route))
    })
}
