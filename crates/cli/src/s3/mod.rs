//! Objects in S3 as blocking streams, with one part in memory at a time. Must never replace or delete an object.
//!
//! Use it inside `tokio::task::block_in_place`.

mod connector;
mod responses;
mod settings;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, Read, Write},
    ops::Range,
    time::Duration,
};

use futures_util::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Shared},
};
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, aws::AmazonS3, path::Path};
use tokio::runtime::Handle;

use crate::{
    failure::{Exit, Failure},
    interrupt,
    progress_bar::ProgressBar,
    session::error_chain,
};

/// The smallest part that S3 accepts; with at most 10,000 parts, an object has up to 48 GiB. Downloads use ranges of the same size, so
/// that the timeout and the retries of a request do not depend on the size of the object.
const PART_BYTES: usize = 5 << 20;

/// An upload is often aborted because the endpoint does not respond.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A proxy may respond with a whole page.
const ERROR_CHARS_MAX: usize = 500;

/// An object, which need not exist, or a prefix.
#[derive(Clone)]
pub struct Object {
    store: AmazonS3,
    bucket: String,
    key: Path,
    is_prefix: bool,
    interrupt: Shared<BoxFuture<'static, ()>>,
}

/// The object appears only with [`Upload::complete`]. Dropping the upload earlier discards its parts.
pub struct Upload<'a> {
    object: &'a Object,
    parts: Box<dyn MultipartUpload>,
    part: Vec<u8>,
    is_complete: bool,
}

pub struct Download {
    object: Object,
    remaining: Range<u64>,
    unread: VecDeque<u8>,
}

/// `name`, if it is an `s3://` URL and not a file.
pub fn url(name: &std::path::Path) -> Option<&str> {
    name.to_str().filter(|name| name.starts_with(settings::SCHEME))
}

impl Object {
    /// Uses the `AWS_*` variables. From here on, Ctrl-C and SIGTERM fail the current request instead of ending the process.
    ///
    /// # Errors
    /// The URL or a variable is invalid, or there are no credentials.
    pub fn open(url: &str) -> Result<Self, Failure> {
        let (bucket, key) = settings::parse_url(url)?;
        let builder = settings::builder(&settings::environment())?.with_bucket_name(bucket);
        let invalid = |error: object_store::Error| {
            Failure::usage(format!("cannot create the S3 client: {}", describe(&error)), "check the AWS_* variables")
        };
        // With the short default retries, so that missing credentials are reported quickly.
        let credentials = builder.clone().build().map_err(invalid)?.credentials().clone();
        Handle::current().block_on(credentials.get_credential()).map_err(|error| {
            Failure::new(Exit::Error, format!("no AWS credentials were found: {}", describe(&error)), settings::CREDENTIALS_HELP)
        })?;
        let store = builder.with_credentials(credentials).with_retry(settings::RETRIES).build().map_err(invalid)?;
        let is_prefix = url.ends_with('/') || key == Path::default();
        Ok(Self { store, bucket: bucket.to_owned(), key, is_prefix, interrupt: interrupt::requested().boxed().shared() })
    }

    /// Whether the URL names a bucket, or ends with a slash.
    pub fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    /// The last segment of its key.
    pub fn name(&self) -> &str {
        self.key.filename().unwrap_or_default()
    }

    /// The object at `path`, relative to the directory of this one.
    pub fn beside(&self, path: &str) -> io::Result<Self> {
        let directory = self.key.as_ref().rsplit_once('/').map_or("", |(directory, _)| directory);
        Ok(Self { key: Path::parse(format!("{directory}/{path}")).map_err(io::Error::other)?, ..self.clone() })
    }

    /// For each name among the objects below this prefix, the newest object with that name.
    pub fn newest_by_name(&self) -> io::Result<BTreeMap<String, Self>> {
        let mut objects = self.store.list(Some(&self.key));
        let mut newest = BTreeMap::new();
        while let Some(object) = self.wait(objects.try_next())? {
            let found = (object.last_modified, object.location);
            let known = newest.entry(found.1.filename().unwrap_or_default().to_owned()).or_insert_with(|| found.clone());
            if found > *known {
                *known = found;
            }
        }
        Ok(newest.into_iter().map(|(name, (_, key))| (name, Self { key, ..self.clone() })).collect())
    }

    /// Creates this object as a copy of `source`, without transferring its content. Does nothing if it is `source`.
    ///
    /// # Errors
    /// `AlreadyExists`, or a request fails.
    pub fn copy_from(&self, source: &Self) -> io::Result<()> {
        if self.key == source.key {
            return Ok(());
        }
        self.ensure_absent()?;
        self.wait(self.store.copy(&source.key, &self.key))
    }

    /// The URLs of the newest objects below this prefix whose key `is_listed`, newest first.
    pub fn newest(&self, count: usize, is_listed: impl Fn(&str) -> bool) -> io::Result<Vec<String>> {
        let mut objects = self.store.list(Some(&self.key));
        let mut newest = BTreeSet::new();
        while let Some(object) = self.wait(objects.try_next())? {
            newest.extend(is_listed(object.location.as_ref()).then_some((object.last_modified, object.location)));
            if newest.len() > count {
                newest.pop_first();
            }
        }
        Ok(newest.iter().rev().map(|(_, key)| format!("{}{}/{key}", settings::SCHEME, self.bucket)).collect())
    }

    /// # Errors
    /// `AlreadyExists`, or a request fails.
    pub fn upload(&self) -> io::Result<Upload<'_>> {
        // First, because its error has a reason, unlike the response to HEAD.
        let parts = self.wait(self.store.put_multipart(&self.key))?;
        let upload = Upload { object: self, parts, part: Vec::new(), is_complete: false };
        self.ensure_absent()?;
        Ok(upload)
    }

    pub fn download(self) -> io::Result<Download> {
        // Not HEAD, whose errors have no reason.
        let size = self.wait(self.store.get(&self.key))?.meta.size;
        Ok(Download { object: self, remaining: 0..size, unread: VecDeque::new() })
    }

    fn ensure_absent(&self) -> io::Result<()> {
        match self.wait(self.store.head(&self.key)) {
            Ok(_) => Err(io::Error::new(io::ErrorKind::AlreadyExists, "the object already exists")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        Handle::current().block_on(async {
            tokio::select! {
                biased;
                // Not `Interrupted`, which readers and writers retry.
                () = self.interrupt.clone() => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the command was interrupted")),
                result = request => result.map_err(|error| io::Error::new(error_kind(&error), describe(&error))),
            }
        })
    }
}

impl Download {
    /// Counts what is read from it in `progress`.
    pub fn with_progress(self, progress: &ProgressBar) -> impl Read + use<> {
        let size = self.remaining.end;
        progress.reader(self, Some(size))
    }
}

impl Upload<'_> {
    /// The caller must read the object back: after a lost response, this only checks that the object exists.
    pub fn complete(mut self) -> io::Result<()> {
        self.send_part()?;
        // `object_store` has no conditional multipart upload, and another client may have used the name in the meantime.
        self.object.ensure_absent()?;
        if let Err(error) = self.object.wait(self.parts.complete()) {
            self.object.wait(self.object.store.head(&self.object.key)).map_err(|_| error)?;
        }
        self.is_complete = true;
        Ok(())
    }

    fn send_part(&mut self) -> io::Result<()> {
        self.object.wait(self.parts.put_part(std::mem::take(&mut self.part).into()))
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES {
            self.send_part()?;
        }
        let free = PART_BYTES - self.part.len();
        let taken = bytes.len().min(free);
        self.part.reserve_exact(free);
        self.part.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    /// Only the last part may be short.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            // If this fails, the parts stay invisible until a lifecycle rule removes them.
            let _ = Handle::current().block_on(tokio::time::timeout(ABORT_TIMEOUT, self.parts.abort()));
        }
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && !self.remaining.is_empty() {
            let end = self.remaining.end.min(self.remaining.start + PART_BYTES as u64);
            let part = self.object.wait(self.object.store.get_range(&self.object.key, self.remaining.start..end))?;
            self.unread = Vec::<u8>::from(part).into();
            self.remaining.start = end;
        }
        self.unread.read(buffer)
    }
}

fn error_kind(error: &object_store::Error) -> io::ErrorKind {
    if matches!(error, object_store::Error::NotFound { .. }) { io::ErrorKind::NotFound } else { io::ErrorKind::Other }
}

/// The code and message of an S3 error document; its other elements may repeat the session token. Otherwise the error and its root cause.
fn describe(error: &dyn std::error::Error) -> String {
    let chain = error_chain(error);
    let element = |name: &str| Some(chain.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let summary = error.to_string();
    let text = match (element("Code"), chain.rsplit(": ").next().filter(|cause| !summary.contains(cause))) {
        (Some(code), _) => format!("{code}: {}", element("Message").unwrap_or("the request was rejected")),
        (None, Some(cause)) => format!("{summary}: {cause}"),
        (None, None) => summary,
    };
    text.trim_start_matches("Generic S3 error: ").chars().filter(|letter| !letter.is_control()).take(ERROR_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_document_is_reduced_to_code_and_message() {
        let document = "400: <Error><Code>ExpiredToken</Code><Message>It has expired.</Message><Token-0>secret</Token-0></Error>";
        assert_eq!(describe(&io::Error::other(document)), "ExpiredToken: It has expired.");
        assert_eq!(describe(&io::Error::other("Generic S3 error: timed out\n")), "timed out");
    }
}
