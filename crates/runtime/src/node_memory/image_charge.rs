//! The memory of images. No booking covers it, so an image takes only what the node can spare.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use super::pool::{NodeMemory, Urgency};

/// Dropping it releases the memory.
pub(crate) struct ImageCharge {
    node: Arc<NodeMemory>,
    bytes: u64,
    is_built: bool,
}

impl ImageCharge {
    /// Takes `bytes` to build an image. Evicts idle sandboxes and other images for it, but never for more than half of the node.
    pub(crate) fn take(node: &Arc<NodeMemory>, bytes: u64) -> Option<Self> {
        while !node.try_take(&node.images, bytes, Urgency::Start) {
            if bytes > node.capacity.load(Relaxed) / 2 || !(node.evict_idle)() {
                return None;
            }
        }
        Some(Self { node: Arc::clone(node), bytes, is_built: false })
    }

    /// Keeps only the `bytes` of the finished image.
    pub(crate) fn into_built(mut self, bytes: u64) -> Self {
        self.node.release(&self.node.images, self.bytes - bytes);
        self.node.image_bytes.fetch_add(bytes, Relaxed);
        (self.bytes, self.is_built) = (bytes, true);
        self
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for ImageCharge {
    fn drop(&mut self) {
        if self.is_built {
            self.node.image_bytes.fetch_sub(self.bytes, Relaxed);
        }
        self.node.release(&self.node.images, self.bytes);
    }
}
