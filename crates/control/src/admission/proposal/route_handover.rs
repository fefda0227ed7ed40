//! While a renamed app hands over its routes, its successor changes only in a request that also names the old app. Otherwise the old app
//! would give its routes to code that no release has checked, or to no app at all.

use model::{Code, id::AppId, problem::Problem, routing::route_collision::HANDOVER_ANNOTATION};
use serde_json::Value;
use state::{AppRecord, Rollout, State};

/// The problem of changing `app` in a request that leads from `before` to `after`.
pub(super) fn problem(before: &State, after: &State, app: &AppId, is_in_request: impl Fn(&AppId) -> bool) -> Option<Problem> {
    let record = before.app(app).filter(|record| record.serving != Some(record.wanted))?;
    if after.app(app).is_some_and(|changed| changed.wanted == record.wanted && !changed.is_deleting) {
        return None;
    }
    let coupled = before.apps_switching_with(app);
    let old = coupled.iter().filter(|id| !is_in_request(id)).filter_map(|id| before.app(id)).find(|old| is_handing_over(before, old))?;
    let message = format!("`{app}` cannot be changed alone: `{}` is handing over its routes to it", old.id);
    let help = "apply the change with --prune; to cancel the rename, apply the earlier manifests with --prune; to delete both apps, delete the old app first";
    Some(Problem::new(Code::E0401, message).help(help))
}

fn is_handing_over(state: &State, app: &AppRecord) -> bool {
    let wanted = state.revision(&app.id, app.wanted).filter(|_| app.rollout == Rollout::Progressing);
    let manifest = wanted.and_then(|wanted| serde_json::from_str::<Value>(&wanted.frozen.canonical).ok());
    manifest.is_some_and(|manifest| manifest["metadata"]["annotations"].get(HANDOVER_ANNOTATION).is_some())
}
