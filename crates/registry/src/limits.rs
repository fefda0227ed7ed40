//! Limits of transfers, each with its reason.

use std::time::Duration;

/// Until a connection stands.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Without a byte of a download. A registry that works answers within a second or two.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Of a transfer, beyond the time that its size takes at [`BYTES_PER_SECOND_MIN`].
pub(crate) const TRANSFER_MAX: Duration = Duration::from_secs(30);

/// Below this a transfer counts as hanging.
pub(crate) const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;

/// A download must bring [`PACE_BYTES_MIN`] in each span of this length: a large file must not have hours to drip.
pub(crate) const PACE_SPAN: Duration = Duration::from_secs(15);

/// 1 KiB a second, which the slowest working link exceeds.
pub(crate) const PACE_BYTES_MIN: usize = 15 * 1024;

/// A manifest, a token or the description of a Spin app: what the distribution specification asks registries to take.
pub(crate) const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// One signature. Larger bundles are attestations.
pub(crate) const SIGNATURE_BYTES_MAX: u64 = 64 * 1024;

/// Signatures and other referrers of one manifest that are read.
pub(crate) const REFERRERS_MAX: usize = 32;

pub(crate) const REDIRECTS_MAX: usize = 10;

/// A credential helper may ask its user to unlock a key chain. After longer than this, people take the command for dead.
pub(crate) const HELPER_MAX: Duration = Duration::from_secs(20);

/// How long a cached file stays without being used.
pub(crate) const CACHE_AGE_MAX: Duration = Duration::from_secs(30 * 86_400);
