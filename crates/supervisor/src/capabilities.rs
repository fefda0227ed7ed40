//! The capabilities (capabilities(7)) with which a supervisor that is not root gives its worker another user. Children
//! inherit them, and drop them before they handle input.

use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

/// To change the user, and to use the files and signal the processes of the other one.
const FOR_WORKER_USER: CapabilitySet = CapabilitySet::SETUID
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::CHOWN)
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::KILL);

/// Whether this process can run a worker under another user.
pub fn can_change_user() -> bool {
    rustix::process::geteuid().is_root() || capabilities(None).is_ok_and(|held| held.effective.contains(FOR_WORKER_USER))
}

/// Drops all capabilities of the calling thread and of threads that it starts later. Root keeps them: it may use a data
/// directory of any owner.
pub fn drop_all() -> rustix::io::Result<()> {
    if rustix::process::geteuid().is_root() || capabilities(None).is_ok_and(|held| held.permitted.is_empty()) {
        return Ok(());
    }
    let none = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
}
