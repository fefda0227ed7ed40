//! What limits an instance of this process besides `maxInFlight`, an input of the gateway. Must never know what takes the
//! room.

use std::{fmt::Debug, task::Waker};

/// The room of one instance. Requests beyond it wait in the queue of the gateway, from which any instance may take them.
/// No method may block or wake: they are called under the lock of the queue.
pub trait Room: Debug + Send + Sync {
    /// How many requests the instance can work on now, including those that it has. Called for every request.
    fn requests_max(&self) -> u32;

    /// How many of its requests continue without a client, and count neither toward [`Room::requests_max`] nor toward its capacity.
    fn unattended(&self) -> u32 {
        0
    }

    /// How many requests the instance can work on without starting or sharing a sandbox, including those that it has.
    fn warm_sandboxes(&self) -> u32 {
        0
    }

    /// How many cores the instance can use on a node of any size.
    fn cores(&self) -> u32 {
        u32::MAX
    }

    /// Whether its requests compute for much longer than a hop takes.
    fn is_cpu_heavy(&self) -> bool {
        false
    }

    /// Wakes `waker` once, when [`Room::requests_max`] or [`Room::unattended`] may have grown. Replaces the waker of an earlier call.
    fn wake_on_growth(&self, waker: &Waker);
}
