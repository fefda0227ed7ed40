//! Checks of the role and the namespace of a caller.

use api::v1::{ApiRole, ErrorDetail, Principal};
use model::{Code, id::Name};

/// Checks the role of `principal`. [`check_namespace`] checks the namespace. `what` begins with a verb: `change a Namespace`.
///
/// # Errors
/// E0421 with the missing role.
pub fn authorize(principal: &Principal, least: ApiRole, what: &str) -> Result<(), ErrorDetail> {
    if principal.role >= least {
        return Ok(());
    }
    let has = role_name(principal.role);
    let least = role_name(least);
    let message = format!("{} has the role {has}, and needs the role {least} to {what}", principal.name);
    Err(ErrorDetail::new(Code::E0421, message, format!("ask an admin for a token:   shoal token create --role {least} NAME")))
}

/// Checks that `principal` has access to `namespace`.
///
/// # Errors
/// E0421 with both namespaces.
pub fn check_namespace(principal: &Principal, namespace: &Name) -> Result<(), ErrorDetail> {
    match &principal.namespace {
        Some(only) if only != namespace => {
            let message = format!("the token of {} is for namespace `{only}`, not for `{namespace}`", principal.name);
            Err(ErrorDetail::new(Code::E0421, message, format!("use a token for `{namespace}`, or   -n {only}")))
        }
        _ => Ok(()),
    }
}

/// E0421 for a request about all namespaces with a token for one.
pub fn cluster_scope_denied(principal: &Principal, what: &str, help: &str) -> ErrorDetail {
    let only = principal.namespace.as_ref().map_or_else(String::new, Name::to_string);
    let message = format!("the token of {} is for namespace `{only}` only, and {what} may belong to another namespace", principal.name);
    ErrorDetail::new(Code::E0421, message, help)
}

/// The namespace of a listing: the requested one, or that of the token.
///
/// # Errors
/// E0421 for a namespace without access.
pub fn listed_namespace(principal: &Principal, asked: Option<Name>) -> Result<Option<Name>, ErrorDetail> {
    match asked {
        Some(namespace) => check_namespace(principal, &namespace).map(|()| Some(namespace)),
        None => Ok(principal.namespace.clone()),
    }
}

pub fn role_name(role: ApiRole) -> &'static str {
    match role {
        ApiRole::Viewer => "viewer",
        ApiRole::Deployer => "deployer",
        ApiRole::Admin => "admin",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorizes_by_role_and_namespace() {
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let principal = |role, namespace: Option<&str>| Principal { name: "ci".into(), role, namespace: namespace.map(name) };
        let check =
            |role, needs, expected: bool| assert_eq!(authorize(&principal(role, None), needs, "x").is_ok(), expected, "{role:?} {needs:?}");
        check(ApiRole::Viewer, ApiRole::Viewer, true);
        check(ApiRole::Viewer, ApiRole::Deployer, false);
        check(ApiRole::Deployer, ApiRole::Deployer, true);
        check(ApiRole::Deployer, ApiRole::Admin, false);
        check(ApiRole::Admin, ApiRole::Admin, true);
        let refused = authorize(&principal(ApiRole::Viewer, None), ApiRole::Deployer, "x").expect_err("a viewer reads");
        assert_eq!(refused.message, "ci has the role viewer, and needs the role deployer to x");
        assert_eq!(refused.help, "ask an admin for a token:   shoal token create --role deployer NAME", "the command can be copied");
        let bound = principal(ApiRole::Deployer, Some("team"));
        assert!(check_namespace(&bound, &name("team")).is_ok());
        assert_eq!(check_namespace(&bound, &name("other")).expect_err("another namespace").code, "E0421");
        assert_eq!(listed_namespace(&bound, None).ok().flatten(), Some(name("team")));
        assert!(listed_namespace(&bound, Some(name("other"))).is_err());
        assert_eq!(listed_namespace(&principal(ApiRole::Admin, None), None).ok(), Some(None));
    }
}
