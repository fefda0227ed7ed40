//! A [`StateMachine`] behind a trait object, so that openraft is compiled once and not for each state machine.

use std::{any::Any, io, sync::Arc};

use crate::{
    entry,
    frame::FrameError,
    machine::{RestoreError, StateMachine},
};

/// A [`StateMachine::Response`].
pub(crate) type AnyResponse = Box<dyn Any + Send>;

/// [`StateMachine::restore`].
pub(crate) type Restore<T = Box<dyn AnyMachine>> = fn(&mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<T, RestoreError>;

pub(crate) trait AnyMachine: Any + Send + Sync {
    /// Decodes and applies the command of an entry.
    fn apply_encoded(&mut self, index: u64, payload: &[u8]) -> Result<AnyResponse, FrameError>;

    fn share(&self) -> Arc<dyn AnyMachine>;

    fn snapshot_records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_>;

    /// The function that restores a state of the same type.
    fn restorer(&self) -> Restore;

    fn state_hash(&self) -> [u8; 32];

    fn estimated_bytes(&self) -> u64;
}

impl<M: StateMachine> AnyMachine for M {
    fn apply_encoded(&mut self, index: u64, payload: &[u8]) -> Result<AnyResponse, FrameError> {
        Ok(Box::new(self.apply(index, &entry::decode_command(payload)?)))
    }

    fn share(&self) -> Arc<dyn AnyMachine> {
        Arc::new(self.clone())
    }

    fn snapshot_records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        self.records()
    }

    fn restorer(&self) -> Restore {
        |records| Ok(Box::new(M::restore(records)?))
    }

    fn state_hash(&self) -> [u8; 32] {
        self.hash()
    }

    fn estimated_bytes(&self) -> u64 {
        self.size_bytes()
    }
}

pub(crate) fn downcast_machine<M: StateMachine>(machine: Arc<dyn AnyMachine>) -> Arc<M> {
    let machine: Arc<dyn Any + Send + Sync> = machine;
    machine.downcast().expect("a member keeps the type of its state machine")
}

pub(crate) fn downcast_response<M: StateMachine>(response: AnyResponse) -> M::Response {
    *response.downcast().expect("a member keeps the type of its state machine")
}
