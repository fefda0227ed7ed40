//! Decides whether a server may change its peer address. A clone asks for the same change as a server that has moved, so the decision
//! depends on who answers with the server's certificate at both addresses.

/// Who answers with the certificate of a server at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Responder {
    Nobody,
    /// A process that is starting.
    Unidentified,
    Process(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressChange {
    Allowed,
    /// The server answers at its current address, and nothing shows that the new address leads to the same process.
    Unconfirmed,
    /// Two processes have the same identity. The process at the current address is the member.
    Clone,
}

pub fn judge(at_current: Responder, at_new: Responder) -> AddressChange {
    match (at_current, at_new) {
        (Responder::Nobody, _) => AddressChange::Allowed,
        _ if at_current == at_new => AddressChange::Allowed,
        (Responder::Process(_), Responder::Process(_)) => AddressChange::Clone,
        _ => AddressChange::Unconfirmed,
    }
}

#[cfg(test)]
mod tests {
    use super::{AddressChange::*, Responder::*, judge};

    #[test]
    fn reachable_server_keeps_its_address_unless_both_addresses_lead_to_it() {
        for (at_current, at_new, expected) in [
            (Nobody, Process(2), Allowed),
            (Nobody, Nobody, Allowed),
            (Process(1), Process(1), Allowed),
            (Unidentified, Unidentified, Allowed),
            (Process(1), Process(2), Clone),
            (Process(1), Nobody, Unconfirmed),
            (Process(1), Unidentified, Unconfirmed),
            (Unidentified, Process(2), Unconfirmed),
        ] {
            assert_eq!(judge(at_current, at_new), expected, "{at_current:?} {at_new:?}");
        }
    }
}
