//! Roles, namespaces, and the access that each endpoint requires.

use api::{
    openapi::OPEN_PATHS,
    v1::{ApiRole, ErrorDetail, Principal},
};
use http::Method;
use model::{Code, id::Name};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredAccess {
    /// No authentication: health checks and the OpenAPI document.
    Public,
    Read,
    Deploy,
    /// Change the cluster, or list its tokens.
    Admin,
}

/// The keys of a bucket in the API.
pub const KEYS_PATH: &str = "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys";

/// The messages of a topic in the API.
pub const MESSAGES_PATH: &str = "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages";

/// Whether `path` is about data of the storage group.
pub fn is_data_path(path: &str) -> bool {
    path.starts_with(KEYS_PATH) || path.starts_with(MESSAGES_PATH)
}

/// The access that `method` on `path` requires. `path` is the route pattern of the router.
pub fn required_access(method: &Method, path: &str) -> RequiredAccess {
    const ADMIN: [&str; 9] = [
        "/v1/cluster",
        "/v1/authority",
        "/v1/members",
        "/v1/leader",
        "/v1/join-tokens",
        "/v1/tokens",
        "/v1/audit",
        "/v1/snapshot",
        "/v1/nodes/",
    ];
    if OPEN_PATHS.contains(&path) {
        return RequiredAccess::Public;
    }
    let administers = ADMIN.iter().any(|prefix| path.starts_with(prefix));
    match (administers, method.is_safe()) {
        // Viewers can list members. Tokens, the audit log and snapshots are for admins only.
        (true, true) if ["/v1/cluster", "/v1/authority", "/v1/nodes/"].iter().any(|seen| path.starts_with(seen)) => RequiredAccess::Read,
        (true, _) => RequiredAccess::Admin,
        // A plan is a POST, but changes nothing.
        (false, _) if path == "/v1/plan" => RequiredAccess::Read,
        // The existence of an artifact shows what runs in other namespaces.
        (false, _) if path.starts_with("/v1/artifacts/") => RequiredAccess::Deploy,
        // Stored data is as confidential as a Secret, which a deployer can give to a component.
        (false, _) if is_data_path(path) => RequiredAccess::Deploy,
        (false, _) if path == "/v1/namespaces/{name}" && !method.is_safe() => RequiredAccess::Admin,
        (false, true) => RequiredAccess::Read,
        (false, false) => RequiredAccess::Deploy,
    }
}

/// Checks the role of `principal`. [`check_namespace`] checks the namespace. `what` begins with a verb: `change a Namespace`.
///
/// # Errors
/// E0421 with the missing role.
pub fn authorize(principal: &Principal, needs: RequiredAccess, what: &str) -> Result<(), ErrorDetail> {
    let least = match needs {
        RequiredAccess::Public | RequiredAccess::Read => ApiRole::Viewer,
        RequiredAccess::Deploy => ApiRole::Deployer,
        RequiredAccess::Admin => ApiRole::Admin,
    };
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
    fn maps_routes_to_required_access() {
        let check = |method: Method, path: &str, expected| assert_eq!(required_access(&method, path), expected, "{method} {path}");
        check(Method::GET, "/healthz", RequiredAccess::Public);
        check(Method::GET, "/v1/apps", RequiredAccess::Read);
        check(Method::POST, "/v1/plan", RequiredAccess::Read);
        check(Method::POST, "/v1/apply", RequiredAccess::Deploy);
        check(Method::PUT, "/v1/artifacts/{digest}", RequiredAccess::Deploy);
        check(Method::HEAD, "/v1/artifacts/{digest}", RequiredAccess::Deploy);
        check(Method::DELETE, "/v1/namespaces/{namespace}/apps/{app}", RequiredAccess::Deploy);
        check(Method::PUT, "/v1/namespaces/{namespace}/secrets/{name}", RequiredAccess::Deploy);
        check(Method::PUT, "/v1/namespaces/{name}", RequiredAccess::Admin);
        check(Method::GET, "/v1/namespaces/{name}", RequiredAccess::Read);
        check(Method::GET, "/v1/nodes", RequiredAccess::Read);
        check(Method::DELETE, "/v1/nodes/{name}", RequiredAccess::Admin);
        check(Method::GET, "/v1/cluster", RequiredAccess::Read);
        check(Method::GET, "/v1/authority", RequiredAccess::Read);
        check(Method::POST, "/v1/authority/rotate", RequiredAccess::Admin);
        check(Method::GET, "/v1/join-tokens", RequiredAccess::Admin);
        check(Method::GET, "/v1/tokens", RequiredAccess::Admin);
        check(Method::GET, "/v1/audit", RequiredAccess::Admin);
        check(Method::GET, "/v1/snapshot", RequiredAccess::Admin);
        check(Method::POST, "/v1/snapshot/saved", RequiredAccess::Admin);
        check(Method::POST, "/v1/members/{name}/promote", RequiredAccess::Admin);
    }

    #[test]
    fn authorizes_by_role_and_namespace() {
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let principal = |role, namespace: Option<&str>| Principal { name: "ci".into(), role, namespace: namespace.map(name) };
        let check =
            |role, needs, expected: bool| assert_eq!(authorize(&principal(role, None), needs, "x").is_ok(), expected, "{role:?} {needs:?}");
        check(ApiRole::Viewer, RequiredAccess::Read, true);
        check(ApiRole::Viewer, RequiredAccess::Deploy, false);
        check(ApiRole::Deployer, RequiredAccess::Deploy, true);
        check(ApiRole::Deployer, RequiredAccess::Admin, false);
        check(ApiRole::Admin, RequiredAccess::Admin, true);
        let refused = authorize(&principal(ApiRole::Viewer, None), RequiredAccess::Deploy, "x").expect_err("a viewer reads");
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
