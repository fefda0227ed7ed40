//! Limits of the artifact store, each with its reason. Limits that clients need as well are in `api::limits`.

use std::time::Duration;

/// Longest pause within an upload. A stalled upload must not hold a slot.
pub const BODY_IDLE_MAX: Duration = Duration::from_secs(20);

/// One upload: the largest artifact at 256 KiB/s. A slower one would hold a slot that others wait for.
pub const UPLOAD_MAX: Duration =
    Duration::from_secs(api::limits::CALL_MAX.as_secs() + api::limits::ARTIFACT_BYTES_MAX / api::limits::UPLOAD_BYTES_PER_SECOND_MIN);

/// Concurrent uploads: together up to 4 GiB before they are checked. One token gets at most half of them, which leaves slots for other
/// servers.
pub const UPLOADS_MAX: usize = 16;

/// Artifacts above which unreferenced ones are deleted: a directory of this size is still read in 0.1 s.
pub const ARTIFACTS_MAX: usize = 65_536;

/// How long an artifact is kept after its last use: an apply uploads first and writes afterwards, and people wait between plan and apply.
pub const ARTIFACT_GRACE: Duration = Duration::from_secs(3600);

/// Cached inspections; reading an artifact again takes 15 µs.
pub const INSPECTIONS_CACHED_MAX: usize = 128;

/// Bytes of an upload between two flushes, so that a slow disk shows progress and the log never waits behind a whole artifact.
pub const FLUSH_EVERY_BYTES: usize = 2 << 20;

/// One write or flush: [`FLUSH_EVERY_BYTES`] at 200 KiB/s, which is slower than the slowest upload.
pub const DISK_OPERATION_MAX: Duration = Duration::from_secs(10);

/// Wait for a file to be touched or deleted. Neither needs a flush, so only a frozen file system takes longer.
pub const METADATA_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a server leaves artifacts to the other servers after a failed write: enough for the client to upload again and apply.
pub const WRITE_FAULT_KEPT_FOR: Duration = Duration::from_secs(30);
