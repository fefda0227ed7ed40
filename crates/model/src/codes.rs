//! The error codes. Each has a page in docs/reference/errors/. Must never know where a code is raised.
//!
//! In the log and on the wire a code is text, so that the codes of a newer release pass through.

use std::fmt;

macro_rules! codes {
    ($($code:ident $title:literal)+) => {
        /// An error code of this release.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $(#[doc = $title] $code,)+
        }

        impl Code {
            /// All codes in order.
            pub const ALL: &[Self] = &[$(Self::$code),+];

            /// The code written as `text`; `None` for one that this release does not know.
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $(stringify!($code) => Some(Self::$code),)+
                    _ => None,
                }
            }

            /// `E0204`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => stringify!($code),)+
                }
            }

            /// What is wrong, in a few words.
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$code => $title,)+
                }
            }
        }
    };
}

codes! {
    E0101 "not YAML"
    E0102 "unknown field"
    E0103 "wrong type"
    E0104 "duplicate key"
    E0105 "missing field"
    E0106 "invalid value"
    E0107 "not supported yet"
    E0108 "manifest too large"
    E0109 "a Kubernetes kind"
    E0110 "unknown kind or apiVersion"
    E0111 "undefined variable"
    E0112 "mutually exclusive fields"
    E0113 "a secret value in a manifest"
    E0114 "a schedule that may not mean what it says"
    E0115 "data in a temporary directory"
    E0201 "not a WebAssembly component"
    E0202 "a core module, not a component"
    E0203 "a release candidate of WASI 0.3"
    E0204 "an import nothing provides"
    E0205 "a needed export is missing"
    E0206 "artifact unknown"
    E0207 "file not readable"
    E0208 "artifact too large"
    E0209 "digest does not match"
    E0210 "a reuse mode the component cannot have"
    E0211 "permissions not accepted"
    E0212 "a file for the guest cannot be used"
    E0213 "a site that cannot be served"
    E0214 "a transfer with a registry or web server has failed"
    E0215 "a Spin app needs what Shoal lacks"
    E0216 "a component is older than its sources"
    E0217 "a dependency does not fit"
    E0301 "compilation failed"
    E0302 "code cannot be opened"
    E0303 "sandbox does not start"
    E0304 "trap"
    E0305 "memory limit reached"
    E0306 "timeout"
    E0307 "the guest sent no response"
    E0308 "no free sandbox"
    E0309 "too expensive to compile"
    E0310 "CPU time used up"
    E0311 "instance memory full"
    E0312 "host limit reached"
    E0313 "egress denied"
    E0314 "the sandbox ended"
    E0315 "node memory full"
    E0316 "outgoing requests wait"
    E0317 "event streams occupy every sandbox"
    E0318 "Django has development settings on a public host"
    E0319 "the program does not serve HTTP on its port"
    E0320 "a write to a read-only path"
    E0401 "routes collide"
    E0402 "not found"
    E0403 "changed in the meantime"
    E0404 "protected"
    E0405 "limit reached"
    E0406 "storage not writable"
    E0407 "unavailable"
    E0408 "bad request"
    E0409 "upload too large"
    E0410 "Host header not allowed"
    E0411 "node name or key already in use"
    E0412 "not admitted"
    E0413 "cannot remove a required server"
    E0414 "program too old"
    E0415 "cluster is missing or already exists"
    E0416 "idempotency key used for something else"
    E0417 "still in use"
    E0418 "namespace limit exceeded"
    E0419 "host of another namespace"
    E0420 "two certificates for one host"
    E0421 "not allowed"
    E0422 "no leader"
    E0423 "token not valid"
    E0428 "watch too far behind"
    E0430 "a rotation is under way"
    E0431 "outcome unknown"
    E0432 "bucket or topic full"
    E0433 "a change affects stored data, hosts or runs"
    E0435 "the release failed its gate"
    E0436 "the release was aborted"
    E0437 "release is not in the required stage"
    E0438 "check the authentication of a route"
    E0439 "a run has not ended"
    E0440 "a component is not signed"
    E0441 "the database cannot be used"
    E0442 "the data belongs to another cluster"
    E0443 "an App and a Job have the same name"
    E0444 "a Volume was taken over or lost its storage"
    E0445 "the data of a Volume is missing or damaged"
    E0446 "a Volume is borrowed by someone else"
    E0501 "no route"
    E0502 "method not allowed"
    E0503 "no instance ready in time"
    E0504 "queue full"
    E0505 "no response headers in time"
    E0506 "request body too large"
    E0507 "malformed request"
    E0508 "upgrade not supported"
    E0509 "request headers too large"
    E0510 "component failed"
    E0511 "idle timeout"
    E0512 "shutting down"
    E0513 "TLS certificate problem"
    E0514 "answered over HTTPS only"
    E0515 "node not reachable"
    E0516 "no certificate from the issuer"
    E0517 "not authenticated"
    E0518 "rate limit reached"
    E0519 "keys of a route not available"
    E0520 "WebSocket refused"
    E0521 "target not reachable"
    E0522 "TLS with a target failed"
    E0523 "no valid response from a target"
    E0524 "target timed out"
    E0525 "target not allowed"
    E0526 "request loop"
    E0527 "server error of gRPC"
    E0601 "address in use"
    E0602 "data directory in use"
    E0603 "data directory of another format"
    E0605 "server unreachable"
    E0606 "system limit too low"
    E0607 "disk full"
    E0608 "certificate directory not usable"
    E0609 "cannot join"
    E0610 "server not trusted"
    E0611 "node cannot rejoin the cluster"
    E0612 "snapshot not usable"
    E0613 "nothing to recover from"
    E0617 "part of a node down"
    E0618 "members disagree"
    E0619 "formation token not valid"
    E0620 "peers disagree"
    E0621 "cluster exists already"
    E0622 "cluster not formed yet"
    E0623 "the snapshot cannot restore the cluster"
}

impl Code {
    /// Whether it is in the group about running components.
    pub fn is_of_guest(self) -> bool {
        (Self::E0301..Self::E0401).contains(&self) && self != Self::E0315
    }

    /// Whether it is a failure of an upstream, which counts against its revision and never against a node.
    pub fn is_of_upstream(self) -> bool {
        (Self::E0521..=Self::E0526).contains(&self)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.as_str())
    }
}

impl From<Code> for String {
    fn from(code: Code) -> Self {
        code.as_str().to_owned()
    }
}

impl PartialEq<Code> for String {
    fn eq(&self, code: &Code) -> bool {
        self == code.as_str()
    }
}

impl PartialEq<Code> for &str {
    fn eq(&self, code: &Code) -> bool {
        *self == code.as_str()
    }
}

impl PartialEq<&str> for Code {
    fn eq(&self, text: &&str) -> bool {
        self.as_str() == *text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_in_order_and_parse_back() {
        assert!(Code::ALL.is_sorted_by_key(|code| code.as_str()));
        for code in Code::ALL {
            assert_eq!(Code::parse(&code.to_string()), Some(*code));
        }
        assert_eq!(Code::parse("E9999"), None);
    }
}
