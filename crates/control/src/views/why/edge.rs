//! What `why` adds about a URL from the state: the orders of its certificate.

use api::{
    time::Time,
    v1::{WhyAnswer, WhyState, WhyStep},
};
use model::Code;
use state::command::AcmeFailureCause;

use crate::{
    acme::{self, Validity},
    views::state_view::StateView,
};

/// Adds the step `issuer` if a route of `host` has `tls: auto`. Returns whether the addresses of `host` may explain a failed order.
pub fn add_issuer(answer: &mut WhyAnswer, view: &StateView, host: &str, obstacle: Option<&str>) -> bool {
    let state = &view.state;
    let Some((id, wanted)) = acme::wanted(state).into_iter().find(|(_, wanted)| wanted.host == host) else { return false };
    let spec = state.cluster_spec();
    let directory = spec.acme_directory();
    let record = state.secret(&id).filter(|record| acme::issuer_of(record) == Some(directory));
    let stored = record.and_then(|record| (view.certificate)(record).map(|one| Validity::of(record, one.begins_at.0, one.expires_at.0)));
    let next = Some(acme::next_order(state, &wanted, stored)).filter(|at| *at > view.now).map(Time::from);
    let held = stored.map(|stored| format!("the certificate is valid until {}; ", Time::from(stored.ends))).unwrap_or_default();
    let failure = state.acme_failure(host);
    let (text, help) = match (obstacle.or_else(|| acme::obstacle(state)), failure, next) {
        (Some(obstacle), ..) => (format!("{held}{obstacle}"), None),
        (None, Some(failure), next) => {
            let next = next.map_or_else(|| "due now".to_owned(), |next| format!("at {next}"));
            let text = format!("{held}the order at {} failed: {}; the next attempt is {next}", Time::from(failure.at), failure.message);
            let help = match acme::cause_of(failure) {
                AcmeFailureCause::Deferred { .. } => "wait: the issuer limits orders, or is busy".to_owned(),
                AcmeFailureCause::Validation => format!("every address of `{host}` must point to port 80 of the nodes"),
                _ => format!("check `acme` of the Cluster, and that the servers reach {directory}"),
            };
            (text, Some(help))
        }
        (None, None, Some(next)) => (format!("{held}{directory} renews it by {next}"), None),
        (None, None, None) => (format!("{held}a certificate is being ordered from {directory}"), None),
    };
    let is_valid = stored.is_some_and(|stored| stored.ends > view.now);
    let is_fine = is_valid && failure.is_none();
    let step = WhyStep {
        name: "issuer".to_owned(),
        state: if is_fine { WhyState::Passes } else { WhyState::Warns },
        text,
        code: (!is_fine).then(|| Code::E0516.into()),
        help,
    };
    let blocked = answer.steps.iter().position(|step| step.name == "certificate" && step.state == WhyState::Blocks);
    if blocked.is_some() {
        answer.verdict = format!("`{host}` has no valid certificate: {}", step.text);
    }
    answer.steps.insert(blocked.unwrap_or(answer.steps.len()), step);
    // Such a name has no address, and no resolver is to be asked for it (RFC 6761, section 6.4).
    failure.is_some_and(|failure| acme::cause_of(failure) == AcmeFailureCause::Validation) && !host.ends_with(".invalid")
}
