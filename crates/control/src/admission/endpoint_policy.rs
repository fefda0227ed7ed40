//! The policy that each endpoint of the API declares: who may call it, which server answers, and when a token must be confirmed.

use api::v1::ApiRole;
use http::Uri;

/// There is no default, so a new endpoint cannot be open by mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndpointPolicy {
    /// The lowest role that may call the endpoint. `None` if it needs no authentication.
    pub role: Option<ApiRole>,
    pub consistency: Consistency,
    pub data: Data,
}

/// How an endpoint is ordered with the log of the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// The server that receives the request answers it, also without a leader.
    LocalRead,
    /// As `LocalRead`, for a change that the handler orders itself, such as a write to the storage group.
    LocalWrite,
    /// Any server answers, with the [`ReadMode`] that the caller asks for.
    Read,
    /// As `Read`, but the leader answers unless the caller asks for a stale read.
    LeaderRead,
    /// As `Read`, but the leader answers if the query contains this parameter.
    LeaderReadIf(&'static str),
    /// The leader makes the change.
    Write,
    /// The leader makes the change, after it has applied everything that was acknowledged.
    MembershipWrite,
}

/// The kind of data that an endpoint reads or changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The health of this process. It is also served while the state of the server has diverged.
    Process,
    /// The replicated state.
    State,
    /// Data that changes without the log of this server: logs, usage figures and artifacts.
    Live,
    /// Keys and messages.
    Stored,
}

/// What a server knows about revocations of tokens that it may have missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// It is in contact with a majority.
    Current,
    /// It has no contact with a majority, and no evidence that a majority exists.
    NoMajority,
    /// A majority has continued without it.
    Behind,
}

/// The server that answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestTarget {
    /// This server, from the state that it has.
    Local,
    /// This server, after it has applied everything that was acknowledged before the request.
    LocalLinearizable,
    Leader,
    /// The leader, after it has applied everything that was acknowledged before the request.
    LeaderLinearizable,
}

/// The `consistency` query parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Linearizable, or an error.
    Current,
    /// Linearizable if a leader answers soon, else stale.
    Known,
    /// The state of this server.
    Stale,
}

impl Data {
    /// The worst state in which a server serves this data to a token, in a response or in a stream.
    pub fn least_freshness(self) -> Freshness {
        match self {
            // An old state shows only what the token could read before its revocation.
            Self::Process | Self::State => Freshness::Behind,
            // Operators need it during an outage, and no token can be revoked without a majority.
            Self::Live => Freshness::NoMajority,
            // A database keeps working without the control plane, and relies on this server to check the token.
            Self::Stored => Freshness::Current,
        }
    }
}

impl Consistency {
    /// Whether a request without a response may have changed something.
    pub fn is_write(self) -> bool {
        matches!(self, Self::LocalWrite | Self::Write | Self::MembershipWrite)
    }

    /// Whether the caller can choose a [`ReadMode`].
    pub fn has_read_mode(self) -> bool {
        matches!(self, Self::Read | Self::LeaderRead | Self::LeaderReadIf(_))
    }

    pub fn target(self, query: &str) -> RequestTarget {
        match self {
            Self::LocalRead | Self::LocalWrite => RequestTarget::Local,
            Self::Write => RequestTarget::Leader,
            Self::MembershipWrite => RequestTarget::LeaderLinearizable,
            Self::LeaderReadIf(parameter) if query.contains(parameter) => RequestTarget::Leader,
            _ if ReadMode::from_query(query) == ReadMode::Stale => RequestTarget::Local,
            Self::LeaderRead => RequestTarget::LeaderLinearizable,
            Self::Read | Self::LeaderReadIf(_) => RequestTarget::LocalLinearizable,
        }
    }
}

impl ReadMode {
    pub fn from_query(query: &str) -> Self {
        match query.split('&').find_map(|pair| pair.strip_prefix("consistency=")) {
            Some("stale") => Self::Stale,
            Some("known") => Self::Known,
            _ => Self::Current,
        }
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
    fn only_a_read_can_be_made_stale() {
        use RequestTarget::{Leader, LeaderLinearizable, Local, LocalLinearizable};
        let conditional = Consistency::LeaderReadIf("autoscaler=true");
        for (consistency, query, usual, stale) in [
            (Consistency::LocalRead, "", Local, Local),
            (Consistency::LocalWrite, "", Local, Local),
            (Consistency::Read, "namespace=a", LocalLinearizable, Local),
            (Consistency::LeaderRead, "", LeaderLinearizable, Local),
            (conditional, "autoscaler=false", LocalLinearizable, Local),
            (conditional, "autoscaler=true", Leader, Leader),
            (Consistency::Write, "", Leader, Leader),
            (Consistency::MembershipWrite, "", LeaderLinearizable, LeaderLinearizable),
        ] {
            let targets = ["", "&consistency=known", "&consistency=stale"].map(|mode| consistency.target(&format!("{query}{mode}")));
            assert_eq!(targets, [usual, usual, stale], "{consistency:?} {query}");
        }
    }
}
