//! The steps of `why` about older nodes that need an artifact.

use api::v1::WhyAnswer;
use control::{
    older_nodes::why::{add_older_node, files_on_older_nodes},
    views::{state_view::StateView, why::WhySubject},
};

use crate::{context::ServerContext, handlers::why_site::examine};

/// Adds a blocking step if a site has an instance on a node that ignores its `files`.
pub(crate) async fn add_ignored_files(context: &ServerContext, view: &StateView, answer: &mut WhyAnswer, subject: &WhySubject) {
    for (component, node) in files_on_older_nodes(view, subject) {
        if examine(context, &component, |_| ()).await.is_some() {
            return add_older_node(answer, node, "does not serve the `files` of this site", "upgrade or drain that node");
        }
    }
}
