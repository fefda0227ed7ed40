//! Decides which imports of a dependency reach the host. It is an allow list: an interface that is not named here never does.

use std::collections::BTreeSet;

use model::dependency::Group;

use crate::{host_interfaces, interface::Interface};

const DENIED_PREFIX: &str = "shoal-denied-x";

/// What a dependency needs to use an interface of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It reveals and reaches nothing of the component.
    Free,
    /// This group in `inherit`.
    Inherited(Group),
    /// A dependency may import it, as language runtimes do, but no group grants it.
    Trapped,
    /// No dependency may import it.
    Refused,
}

/// An import of a dependency that the host answers with stubs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denied {
    /// The key in `uses`.
    pub dependency: String,
    /// The name under which the dependency imports it.
    pub interface: String,
}

impl Access {
    /// For the import `name`.
    pub fn of(name: &str) -> Self {
        let Some(interface) = Interface::parse(name).filter(|_| host_interfaces::is_offered(name)) else { return Self::Refused };
        match (interface.package, interface.name) {
            ("wasi:io" | "wasi:clocks" | "wasi:random" | "wasi:logging", _) => Self::Free,
            ("wasi:http" | "wasi:filesystem" | "wasi:cli", "types") | ("wasi:cli", "stdin" | "stdout" | "stderr") => Self::Free,
            ("wasi:cli", name) if name.starts_with("terminal-") => Self::Free,
            ("wasi:cli", "exit") => Self::Trapped,
            ("wasi:cli", "environment") | ("wasi:config", _) | (_, "variables") => Self::Inherited(Group::Env),
            ("wasi:http", "outgoing-handler" | "client") | ("wasi:sockets", _) => Self::Inherited(Group::Egress),
            ("wasi:filesystem", "preopens") => Self::Inherited(Group::Files),
            ("wasi:keyvalue", _) | (_, "key-value") => Self::Inherited(Group::Stores),
            _ => Self::Refused,
        }
    }

    /// Whether a dependency with `inherit` has it.
    pub fn is_granted(self, inherit: &BTreeSet<Group>) -> bool {
        self == Self::Free || matches!(self, Self::Inherited(group) if inherit.contains(&group))
    }
}

impl Denied {
    /// The name of the import in the composed component. A WIT name cannot hold the punctuation of the key, so the key is in hexadecimal.
    pub(crate) fn import_name(&self) -> String {
        format!("{DENIED_PREFIX}{}-{}", data_encoding::HEXLOWER.encode(self.dependency.as_bytes()), self.interface)
    }

    /// `None` for any other import.
    pub fn from_import_name(name: &str) -> Option<Self> {
        let (key, interface) = name.strip_prefix(DENIED_PREFIX)?.split_once('-')?;
        let dependency = String::from_utf8(data_encoding::HEXLOWER.decode(key.as_bytes()).ok()?).ok()?;
        Some(Self { dependency, interface: interface.to_owned() })
    }

    /// Whether its functions return nothing instead of trapping. Language runtimes call them while they start.
    pub fn is_empty(&self) -> bool {
        let interface = Interface::parse(&self.interface).map(|one| (one.package, one.name));
        matches!(interface, Some(("wasi:cli", "environment") | ("wasi:filesystem", "preopens")))
    }

    /// The message of the trap in `function`.
    pub fn message(&self, function: &str) -> String {
        let Self { dependency, interface } = self;
        match Access::of(interface) {
            Access::Inherited(group) => format!(
                "the dependency `{dependency}` called `{function}` of `{interface}` without `inherit: [{group}]`, \
                 which would let it use the component's {}",
                group.access()
            ),
            Access::Trapped => {
                format!("the dependency `{dependency}` called `{function}` of `{interface}`, which only the component may do")
            }
            _ => format!("the dependency `{dependency}` called `{function}` of `{interface}`, which nothing provides"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_interfaces_are_free() {
        for (names, expected) in [
            ("wasi:io/streams@0.2.0 wasi:http/types@0.3.0 wasi:cli/terminal-stdout@0.2.6 wasi:filesystem/types@0.2.6", Access::Free),
            ("wasi:cli/environment@0.3.0 wasi:config/store@0.2.0-rc.1 spin:variables/variables@3.0.0", Access::Inherited(Group::Env)),
            ("wasi:http/client@0.3.0 wasi:http/outgoing-handler@0.2.0 wasi:sockets/types@0.3.0", Access::Inherited(Group::Egress)),
            ("wasi:filesystem/preopens@0.2.1 wasi:filesystem/preopens@0.3.0", Access::Inherited(Group::Files)),
            ("wasi:keyvalue/batch@0.2.0-draft2 fermyon:spin/key-value@2.0.0", Access::Inherited(Group::Stores)),
            ("wasi:cli/exit@0.2.6 wasi:cli/exit@0.3.0", Access::Trapped),
            ("wasi:http/handler@0.3.0 wasi:io/streams wasi:io/other@0.2.0 acme:geo/variables@1.0.0 shoal-shared-module0", Access::Refused),
        ] {
            names.split(' ').for_each(|name| assert_eq!(Access::of(name), expected, "{name}"));
        }
    }

    #[test]
    fn the_name_of_a_denied_import_has_its_dependency() {
        let denied = Denied { dependency: "acme:geo-data/lookup@1.0.0".to_owned(), interface: "wasi:http/client@0.3.0".to_owned() };
        assert_eq!(Denied::from_import_name(&denied.import_name()), Some(denied));
        assert_eq!(Denied::from_import_name("wasi:http/client@0.3.0"), None);
    }
}
