//! How a node becomes a member of a cluster, once: it founds one (`founder.rs`), forms one with others (`form.rs`), or
//! joins one with a token (`join.rs`). The identity files are written before any child starts.
//!
//! An interrupted node continues: its keys are on disk before it uses the token, so that a second attempt shows the
//! same ones, and `node.json` is written last. `unfinished.rs` keeps it from founding a cluster instead.

use bootstrap::{
    formation::{ClusterBinding, with_port},
    founding::{
        membership_check::{self, MembershipProblem, StartupContext},
        recovery::Recovery,
    },
};
use model::problem::chain;
use transport::FormationToken;

use crate::{
    membership::{
        contradiction,
        enrollment::{Beginning, Enrollment},
        form, founder, join,
        membership_files::{archive_state, reject_bound, reject_other_kind},
        other_cluster, removal_watch,
    },
    node::Node,
    operation::Operation,
    options::JoinOptions,
    start_error::StartError,
    unfinished::Marker,
};

/// The membership of this node, existing or new. Retries while no server answers.
///
/// # Errors
/// The node is no member and has no way to become one, its token is invalid, or a file cannot be written.
pub async fn enroll(node: &Node) -> Result<Enrollment, StartError> {
    let data = &node.directory.path;
    if Marker::Leave.is_set(data)? {
        archive_state(data)?;
    }
    other_cluster::leave_if_restored(node).await?;
    if let Some(enrolled) = Enrollment::read(data)? {
        reject_other_kind(data, node.options.kind.has_control_plane())?;
        contradiction::reject(node, &enrolled).await?;
        if node.options.form.is_some() {
            tracing::info!(cluster.id = %enrolled.cluster, "this data directory already belongs to a cluster: --expect and --peers are ignored");
        }
        match check_existing(node, &enrolled).await? {
            None => {
                finish(node)?;
                return Ok(enrolled);
            }
            Some(problem) => {
                tracing::warn!(reason = %problem, "this node joins again under a new id");
                archive_state(data)?;
            }
        }
    }
    let restored =
        Recovery::read(data).map_err(|source| StartError::File { attempt: "read", path: data.join("control/recovery.json"), source })?;
    let beginning = beginning(node, restored.is_some());
    let enrolled = match (restored, &node.options.join, &node.options.form) {
        (Some(recovery), ..) => founder::resume_recovery(node, &recovery)?,
        (None, Some(join), _) => join_cluster(node, join).await?,
        (None, None, Some(options)) => form::form(node, options).await?,
        (None, None, None) if join::has_pending_keys(node) => {
            return Err(StartError::Unfinished { path: data.clone(), operation: Operation::Join });
        }
        (None, None, None) if node.options.kind.has_control_plane() => founder::found_cluster(node)?,
        (None, None, None) => {
            let why = "a worker needs a cluster to join".to_owned();
            let remedy = "name one of its servers with   --join HOST".to_owned();
            return Err(StartError::Join { address: String::new(), why, remedy });
        }
    };
    let enrolled = Enrollment { beginning, ..enrolled };
    enrolled.write(data)?;
    finish(node)?;
    Ok(enrolled)
}

async fn join_cluster(node: &Node, options: &JoinOptions) -> Result<Enrollment, StartError> {
    let data = &node.directory.path;
    reject_bound(data)?;
    // The log of an earlier membership, whose `node.json` was lost.
    if data.join("control/log").exists() {
        if options.replaces.is_none() {
            let why = "the data directory contains the log of a former server".to_owned();
            let remedy = "use an empty directory, or replace that server with   --replace NAME".to_owned();
            return Err(StartError::Join { address: options.address.clone(), why, remedy });
        }
        archive_state(data)?;
    }
    Marker::Join.set(data)?;
    let joined = join::join_from_options(node, options).await;
    // The refused first attempt of a new node leaves nothing to finish.
    let is_new = !node.directory.resumes_join && options.replaces.is_none();
    if is_new && matches!(joined, Err(StartError::Join { .. })) && !join::has_credentials(node) {
        join::remove_pending_keys(node);
        Marker::Join.clear(data)?;
    }
    joined
}

/// Removes the files that a node needs only until it is a member.
fn finish(node: &Node) -> Result<(), StartError> {
    join::remove_pending_keys(node);
    ClusterBinding::remove(&node.directory.path)?;
    Marker::Join.clear(&node.directory.path)
}

/// How the cluster begins on a node that is no member yet; none when it joins.
fn beginning(node: &Node, is_restored: bool) -> Option<Beginning> {
    match (&node.options.join, &node.options.form) {
        _ if is_restored => Some(Beginning::Restored),
        (Some(_), _) => None,
        (None, Some(form)) => Some(Beginning::Formed { token: form.token.as_ref()?.parse::<FormationToken>().ok()?.id() }),
        (None, None) => Some(Beginning::Alone),
    }
}

/// Checks an existing member. Returns why it is no member any more, when it may join again.
async fn check_existing(node: &Node, enrolled: &Enrollment) -> Result<Option<MembershipProblem>, StartError> {
    let data = &node.directory.path;
    let join = node.options.join.as_ref();
    // A node that is founding or recovering its cluster has no older state.
    let begins = ["founding.json", "recovery.json"].iter().any(|name| data.join("control").join(name).exists());
    if begins {
        return Ok(None);
    }
    if !node.options.kind.has_control_plane() {
        // Without `--replace` it would only report the loss. The worker serves its last assignment at once, and
        // `removal_watch.rs` notices the loss.
        return Ok(if join.is_some_and(|join| join.replaces.is_some()) {
            removal_watch::removed_before_start(node, enrolled).await
        } else {
            None
        });
    }
    let configured = join.map(|join| with_port(&join.address));
    let address = crate::addresses::introduction(node, &crate::addresses::of_member(enrolled)).peer;
    let own = StartupContext {
        data,
        node: enrolled.node,
        group: enrolled.group(),
        servers: &enrolled.servers,
        configured_server: configured.as_deref(),
        address: address.as_deref(),
    };
    let problem = match membership_check::check_before_start(&own).await {
        Ok(problem) => problem,
        Err(source) => {
            let error = StartError::File { attempt: "read", path: data.join("control/log"), source };
            if !node.options.kind.has_worker() {
                return Err(error);
            }
            // The control plane finds the same error and reports it; the worker needs no log.
            tracing::error!(error = chain(&error), "cannot check the membership of this server");
            None
        }
    };
    match problem {
        // A clone has the flags of its original, so its `--replace` expresses no intent.
        Some(problem) if matches!(problem, MembershipProblem::Clone { .. }) || join.is_none_or(|join| join.replaces.is_none()) => {
            Err(StartError::Unfit { name: enrolled.name.clone(), unfit: problem })
        }
        problem => Ok(problem),
    }
}
