//! A call to `next` whose revision has stopped, or has given up its Volume, continues in another revision. Pure.

use http::Request;
use model::{id::ComponentId, release::MiddlewareChanges};

use crate::{
    request::{FromMiddleware, Link},
    table::{Route, RoutingTable},
};

/// The component that has taken the place of its target in the serving revision, if `request` is such a call.
pub(crate) fn renamed_target<B>(table: &RoutingTable, request: &Request<B>) -> Option<ComponentId> {
    let (link, changes) = with_changes(table, request)?;
    Some(link.to.app.component(changes.renamed.get(&link.to.component)?.clone()))
}

/// Whether `request` is such a call, and would enter the revision of `route` behind a middleware that it has not passed.
pub(crate) fn skips_middleware<B>(table: &RoutingTable, request: &Request<B>, route: &Route) -> bool {
    with_changes(table, request).is_some_and(|(link, changes)| {
        link.from.as_ref().is_some_and(|(_, from)| *from != route.rule.revision && changes.unguarded.contains(from))
    })
}

fn with_changes<'a, B>(table: &'a RoutingTable, request: &'a Request<B>) -> Option<(&'a Link, &'a MiddlewareChanges)> {
    let link = request.extensions().get::<FromMiddleware>().and_then(|_| request.extensions().get::<Link>())?;
    Some((link, &table.apps.get(&link.to.app)?.middleware))
}

#[cfg(test)]
mod tests {
    use model::id::RevisionNumber;

    use super::*;
    use crate::TableBuilder;

    #[test]
    fn only_a_call_to_next_follows_a_rename_or_is_refused() {
        let [web, old]: [ComponentId; 2] = ["a/web", "a/old"].map(|id| id.parse().unwrap());
        let renamed = [(old.component.clone(), web.component.clone())].into();
        let mut builder = TableBuilder::new();
        builder.link(&web, RevisionNumber(3));
        builder.middleware_changes(&web.app, MiddlewareChanges { unguarded: vec![RevisionNumber(1), RevisionNumber(3)], renamed });
        let table = builder.build();
        for (to, from, is_next, expected) in [
            (&web, 1, true, (None, true)),
            (&old, 1, true, (Some(&web), true)),
            (&old, 2, true, (Some(&web), false)),
            (&web, 3, true, (None, false)),
            (&old, 1, false, (None, false)),
        ] {
            let mut request = Request::new(());
            request.extensions_mut().insert(Link { to: to.clone(), depth: 0, from: Some((web.app.clone(), RevisionNumber(from))) });
            if is_next {
                request.extensions_mut().insert(FromMiddleware);
            }
            let skips = skips_middleware(&table, &request, table.find_link(&web).unwrap());
            assert_eq!((renamed_target(&table, &request).as_ref(), skips), expected, "{to} from r{from}");
        }
    }
}
