//! `shoal whoami`: shows the identity and the role that the server sees.

use api::v1::Principal;
use clap::Args;

use crate::{
    commands::output_args::ObjectOutputArgs,
    failure::{Exit, Outcome},
    output::cluster as views,
    session::Session,
};

#[derive(Debug, Args)]
pub struct WhoamiArgs {
    #[command(flatten)]
    output: ObjectOutputArgs,
}

pub async fn run(args: WhoamiArgs, session: &Session) -> Outcome {
    let client = session.client().await?;
    let principal = client.whoami().await?;
    session.terminal.print(args.output.text(&principal, &principal.name, principal_text(&principal)));
    session.terminal.hint(format!(
        "at {}{}",
        client.server(),
        session.context_name().map(|name| format!(", context {name}")).unwrap_or_default()
    ));
    Ok(Exit::Done)
}

pub fn principal_text(principal: &Principal) -> String {
    let role = views::api_role(principal.role);
    let scope = principal.namespace.as_ref().map_or_else(|| "all namespaces".to_owned(), |namespace| format!("namespace {namespace}"));
    format!("{}: {role} of {scope}", principal.name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn describes_principal_with_role_and_scope() {
        let text = |value| principal_text(&serde_json::from_value(value).expect("valid API JSON"));
        assert_eq!(text(json!({"name": "ci", "role": "deployer", "namespace": "team"})), "ci: deployer of namespace team");
        assert_eq!(text(json!({"name": "ana", "role": "admin"})), "ana: admin of all namespaces");
    }
}
