//! An S3 server for tests.

pub use harness::seaweedfs::{ACCESS_KEY, BUCKET, REGION, SECRET_KEY, SeaweedFs};

/// `None`, and the test counts as skipped, if SeaweedFS is not installed.
pub async fn start() -> Option<SeaweedFs> {
    if !harness::seaweedfs::is_installed() {
        test_support::skip(harness::seaweedfs::NEEDS);
        return None;
    }
    // On the thread of the test, because the server ends with the thread that started it.
    Some(SeaweedFs::start().expect("SeaweedFS starts"))
}
