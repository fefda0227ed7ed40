//! Which server answers a request, and the read consistency that the caller asks for.

use http::{Method, Uri};

use crate::admission::principal::{self, RequiredAccess};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestTarget {
    /// This server, from its current state.
    Local,
    /// This server, after it has applied everything acknowledged before the request.
    LocalLinearizable,
    Leader,
}

/// The `consistency` query parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Linearizable, or an error.
    Current,
    /// Linearizable if a leader answers soon, else stale.
    Known,
    /// The state of this server.
    Stale,
}

impl Consistency {
    pub fn from_query(query: &str) -> Self {
        let value = query.split('&').find_map(|pair| pair.strip_prefix("consistency="));
        match value {
            Some("stale") => Self::Stale,
            Some("known") => Self::Known,
            _ => Self::Current,
        }
    }
}

/// Any server asks the workers, also without a leader.
pub const RUN_OUTPUT_PATH: &str = "/v1/namespaces/{namespace}/jobs/{job}/output";

pub fn is_write(method: &Method, path: &str) -> bool {
    !method.is_safe() && path != "/v1/plan" && path != RUN_OUTPUT_PATH
}

pub fn request_target(method: &Method, path: &str, query: &str) -> RequestTarget {
    // Uploads are stored on the server that receives them. Public endpoints describe the server itself. Keys and messages
    // are in the storage group, which has a leader of its own.
    let own = path.starts_with("/v1/artifacts/")
        || path == RUN_OUTPUT_PATH
        || path == "/v1/snapshot/saved"
        || principal::is_data_path(path)
        || principal::required_access(method, path) == RequiredAccess::Public;
    let stale = Consistency::from_query(query) == Consistency::Stale;
    match () {
        () if own => RequestTarget::Local,
        () if path == "/v1/cluster" && !stale => RequestTarget::Leader,
        // The leader remembers that an autoscaler runs.
        () if path == "/v1/capacity" && query.contains("autoscaler=true") => RequestTarget::Leader,
        () if is_write(method, path) => RequestTarget::Leader,
        () if stale => RequestTarget::Local,
        () => RequestTarget::LocalLinearizable,
    }
}

/// Removes the `consistency` parameter, which handlers reject as unknown.
pub fn strip_consistency(uri: &Uri) -> Option<Uri> {
    let query = uri.query().filter(|query| query.contains("consistency="))?;
    let rest: Vec<&str> = query.split('&').filter(|pair| !pair.starts_with("consistency=")).collect();
    let separator = if rest.is_empty() { "" } else { "?" };
    format!("{}{separator}{}", uri.path(), rest.join("&")).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_consistency_from_query() {
        let check = |from: &str, expected: Option<&str>| {
            let found = strip_consistency(&from.parse().expect("a path"));
            assert_eq!(found.map(|uri| uri.to_string()).as_deref(), expected, "{from}");
        };
        check("/v1/apps", None);
        check("/v1/apps?namespace=a", None);
        check("/v1/apps?consistency=stale", Some("/v1/apps"));
        check("/v1/apps?namespace=a&consistency=stale&after=b", Some("/v1/apps?namespace=a&after=b"));
    }

    #[test]
    fn sends_writes_to_leader_and_serves_reads_locally() {
        let check = |method: Method, path: &str, query: &str, expected| {
            assert_eq!(request_target(&method, path, query), expected, "{method} {path}?{query}")
        };
        check(Method::GET, "/healthz", "", RequestTarget::Local);
        check(Method::GET, "/v1/version", "", RequestTarget::Local);
        check(Method::GET, "/v1/apps", "", RequestTarget::LocalLinearizable);
        check(Method::GET, "/v1/apps", "namespace=a&consistency=stale", RequestTarget::Local);
        check(Method::GET, "/v1/apps", "namespace=a&consistency=known", RequestTarget::LocalLinearizable);
        check(Method::GET, "/v1/cluster", "", RequestTarget::Leader);
        check(Method::GET, "/v1/cluster", "consistency=known", RequestTarget::Leader);
        check(Method::GET, "/v1/cluster", "consistency=stale", RequestTarget::Local);
        check(Method::GET, "/v1/snapshot", "artifacts=true", RequestTarget::LocalLinearizable);
        // A forwarded request does not come from the local socket, and the key would leave this machine.
        check(Method::GET, "/v1/snapshot", "artifacts=true&keys=true", RequestTarget::LocalLinearizable);
        check(Method::POST, "/v1/plan", "", RequestTarget::LocalLinearizable);
        check(Method::POST, "/v1/plan", "consistency=stale", RequestTarget::Local);
        check(Method::POST, "/v1/apply", "", RequestTarget::Leader);
        check(Method::PUT, "/v1/artifacts/{digest}", "", RequestTarget::Local);
        check(Method::DELETE, "/v1/namespaces/{namespace}/apps/{app}", "consistency=stale", RequestTarget::Leader);
    }
}
