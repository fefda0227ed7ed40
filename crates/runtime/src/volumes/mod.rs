//! What a Volume adds to a program: only one sandbox uses it at a time, and all output waits at its gate.
//!
//! [`gated_body`] holds responses and the bodies of outgoing requests, and [`task_output`] holds the lines of a task. The other channels
//! are gated in their capabilities: `http`, `keyvalue`, `io` for TCP of WASI 0.2, and `sockets` for TCP of WASI 0.3.

pub(crate) mod absence;
pub(crate) mod client_buffers;
pub(crate) mod gated_body;
pub(crate) mod task_output;
pub(crate) mod turn;

use std::{collections::BTreeMap, sync::Arc};

use model::id::Name;
use tokio::sync::Semaphore;
use volume::{Loss, Volume};

use self::turn::Turns;
use crate::{error::SandboxError, limits::CLIENT_BUFFERS_BYTES_MAX};

/// An attached Volume. All programs of a node that use it must share this value, such as a program and its reloaded successor.
pub struct SharedVolume {
    pub(crate) name: Name,
    pub(crate) volume: Volume,
    turns: Arc<Turns>,
    /// The free bytes for [`client_buffers`].
    pub(crate) client_room: Arc<Semaphore>,
}

/// The Volume of a program.
#[derive(Clone)]
pub struct VolumeMounts {
    /// The attachment.
    pub shared: Arc<SharedVolume>,
    /// The path in the guest for each top-level directory.
    pub paths: BTreeMap<Name, String>,
}

impl SharedVolume {
    /// `name` appears in messages.
    pub fn new(name: Name, volume: Volume) -> Arc<Self> {
        Arc::new(Self { name, volume, turns: Arc::default(), client_room: Arc::new(Semaphore::new(CLIENT_BUFFERS_BYTES_MAX)) })
    }

    /// The name of the Volume.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The attachment.
    pub fn volume(&self) -> &Volume {
        &self.volume
    }
}

impl From<Loss> for SandboxError {
    fn from(loss: Loss) -> Self {
        Self::VolumeLost { reason: loss.to_string(), has_begun: true }
    }
}
