//! What `shoal snapshot restore` reads: a file, which may be encrypted, or an object in S3, which must be.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use bootstrap::backup::{Decryptor, ENCRYPTED_MAGIC};
use cli::{
    failure::{Exit, Failure},
    progress_bar::ProgressBar,
    s3::{self, Object},
};
use model::{Code, problem::Problem};
use supervisor::{CredentialChoice, RestoreInput, RestoreOptions, RestoreTarget, Restored};
use transport::ClusterKey;

use super::{bucket::SETTINGS_HELP, bucket_artifacts::is_artifact, cluster_key};

const KEY_HELP: &str = "use   --key-file FILE   with the file that `shoal snapshot export-key` wrote for the saved cluster";

/// How many objects are suggested for a prefix.
const LISTED_MAX: usize = 10;

/// Keeps the first read error, which the parsers would report as a damaged snapshot even if the network caused it.
struct Source {
    from: Box<dyn Read>,
    error: Option<io::Error>,
}

/// Asks for what is not in the snapshot.
struct Input<'a> {
    name: &'a Path,
    object: Option<Object>,
    key_file: Option<&'a Path>,
    decide: &'a dyn Fn(&[String]) -> Result<CredentialChoice, Failure>,
    undecided: Option<Failure>,
    progress: ProgressBar,
}

impl RestoreInput for Input<'_> {
    fn open_artifact(&mut self, path: &str) -> io::Result<Box<dyn Read>> {
        let key_file = self.key_file.ok_or_else(|| io::Error::other("it is encrypted, and no key was given"))?;
        let key = ClusterKey::read(key_file).map_err(io::Error::other)?;
        let encrypted: Box<dyn Read> = match &self.object {
            Some(object) => Box::new(object.beside(path)?.download()?.with_progress(&self.progress)),
            None => Box::new(File::open(self.name.with_file_name(path))?),
        };
        Ok(Box::new(Decryptor::open(encrypted, &key)?))
    }

    fn decide(&mut self, credentials: &[String]) -> Option<CredentialChoice> {
        (self.decide)(credentials).map_err(|failure| self.undecided = Some(failure)).ok()
    }
}

/// `decide` is called with the credentials of the snapshot, if it has any.
pub(super) fn restore(
    name: &Path,
    data: &Path,
    options: &RestoreOptions<'_>,
    progress: ProgressBar,
    decide: &dyn Fn(&[String]) -> Result<CredentialChoice, Failure>,
) -> Result<Restored, Failure> {
    let failed = |error: io::Error| failure(name, &error);
    let object = s3::url(name).map(Object::open).transpose()?;
    match s3::url(name).zip(object.as_ref()) {
        Some((url, object)) if object.is_prefix() => {
            return Err(prefix_failure(url, &object.newest(LISTED_MAX, |key| !is_artifact(key)).map_err(failed)?));
        }
        Some(_) => {}
        // A mistyped name leaves the directory untouched.
        None => _ = name.metadata().map_err(failed)?,
    }
    // Before the first read, because the restore may be killed while it waits for the network or a pipe.
    let target = RestoreTarget::open(name, data)?;
    let mut source = Source { from: open(name, object.clone(), options.key, &progress)?, error: None };
    let mut input = Input { name, object, key_file: options.key, decide, undecided: None, progress };
    let restored = target.restore(&mut source, options, &mut input);
    restored.map_err(|error| input.undecided.or(source.error.map(|cause| failure(name, &cause))).unwrap_or_else(|| error.into()))
}

fn open(name: &Path, object: Option<Object>, key_file: Option<&Path>, progress: &ProgressBar) -> Result<Box<dyn Read>, Failure> {
    let failed = |error: io::Error| failure(name, &error);
    let encrypted: Box<dyn Read> = if let Some(object) = object {
        Box::new(object.download().map_err(failed)?.with_progress(progress))
    } else {
        // The file may be a pipe, which cannot seek.
        let (file, mut magic) = (File::open(name).map_err(failed)?, Vec::new());
        (&file).take(ENCRYPTED_MAGIC.len() as u64).read_to_end(&mut magic).map_err(failed)?;
        let is_encrypted = magic == ENCRYPTED_MAGIC;
        let size = file.metadata().ok().filter(|found| found.is_file()).map(|found| found.len());
        let file = Box::new(progress.reader(io::Cursor::new(magic).chain(file), size));
        if !is_encrypted {
            return Ok(file);
        }
        file
    };
    let no_key = || failed(io::Error::new(io::ErrorKind::InvalidInput, "the snapshot is encrypted, and no key was given"));
    let key = cluster_key::read(key_file.ok_or_else(no_key)?, KEY_HELP)?;
    Ok(Box::new(Decryptor::open(encrypted, &key).map_err(failed)?))
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.error.is_none() {
            match self.from.read(buffer) {
                Ok(count) => return Ok(count),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => self.error = Some(error),
            }
        }
        Err(io::ErrorKind::Other.into())
    }
}

fn prefix_failure(url: &str, newest: &[String]) -> Failure {
    if newest.is_empty() {
        return Failure::new(Exit::Error, format!("there are no objects below {url}"), "check the bucket and the prefix");
    }
    Failure::usage(format!("{url} does not name an object"), format!("choose a snapshot; newest first:\n    {}", newest.join("\n    ")))
}

fn failure(name: &Path, error: &io::Error) -> Failure {
    let help = match error.kind() {
        io::ErrorKind::InvalidInput => KEY_HELP,
        io::ErrorKind::InvalidData => "use another snapshot; nothing was restored",
        io::ErrorKind::ConnectionAborted => "nothing was restored",
        _ if s3::url(name).is_none() => "name a file that `shoal snapshot save` wrote",
        io::ErrorKind::NotFound => "to list the newest snapshots, run   shoal snapshot restore s3://BUCKET/PREFIX/ --data-dir DIR",
        _ => SETTINGS_HELP,
    };
    Failure::from_problem(Problem::new(Code::E0612, format!("cannot restore {}: {error}", name.display())).help(help))
}
