//! Saves a snapshot to S3: encrypted, under a new name, and successfully only after it was read back.

use std::io::{self, BufWriter};

use bootstrap::backup::{BackupError, BackupInfo, BackupReader, BackupWriter, CHUNK_BYTES_MAX, Decryptor, Encryptor, PartKind};
use cli::{
    failure::{Exit, Failure},
    progress_bar::ProgressBar,
    s3::{Object, Upload},
    session::error_chain,
    terminal::Terminal,
};
use model::{Code, problem::Problem};
use transport::ClusterKey;

use super::{
    bucket_artifacts::BucketArtifacts,
    destination::{self, Piece, SavedSnapshot},
};

pub(super) const SETTINGS_HELP: &str = "check the bucket, its permissions, AWS_REGION, AWS_ENDPOINT_URL, AWS_CA_BUNDLE and the credentials";

pub(super) struct BucketDestination<'a> {
    url: &'a str,
    object: Object,
    key: ClusterKey,
}

impl<'a> BucketDestination<'a> {
    pub(super) fn open(url: &'a str, key: ClusterKey) -> Result<Self, Failure> {
        let object = Object::open(url)?;
        if object.is_prefix() {
            let help = format!("add a name, such as {}/$(date -u +%Y%m%dT%H%M%SZ).backup", url.trim_end_matches('/'));
            return Err(Failure::usage(format!("{url} does not name an object"), help));
        }
        Ok(Self { url, object, key })
    }

    /// Uploads the pieces of `next`, which receives the size so far.
    pub(super) fn save(self, terminal: &Terminal, next: impl FnMut(u64) -> Piece) -> Result<SavedSnapshot, Failure> {
        let url = self.url;
        let mut artifacts = BucketArtifacts::new(&self.object, &self.key);
        let saved = self.upload(next, &mut artifacts)?;
        let reason = match self.read_back(&artifacts, &ProgressBar::new(terminal, "reading the snapshot back")) {
            Ok(about) if about == saved.about => return Ok(saved),
            Ok(_) => "it contains another snapshot".to_owned(),
            Err(BackupError::Read(error)) => error.to_string(),
            Err(error) => error_chain(&error),
        };
        let problem = Problem::new(Code::E0612, format!("{url} was uploaded, but reading it back failed: {reason}"));
        // The timer does not retry after this exit code.
        Err(Failure {
            exit: Exit::Failed,
            ..Failure::from_problem(problem.help("do not rely on this object; save again under a new name"))
        })
    }

    fn upload(&self, next: impl FnMut(u64) -> Piece, artifacts: &mut BucketArtifacts<'_>) -> Result<SavedSnapshot, Failure> {
        let failed = |error: io::Error| {
            let help = match error.kind() {
                io::ErrorKind::AlreadyExists => "choose a new name: a backup in S3 is never overwritten, even with --yes".to_owned(),
                io::ErrorKind::ConnectionAborted => "earlier backups are unchanged".to_owned(),
                // The stream from the server has ended.
                io::ErrorKind::UnexpectedEof => return destination::incomplete(&error.into()),
                _ => format!("earlier backups are unchanged; {SETTINGS_HELP}"),
            };
            Failure::new(Exit::Error, format!("cannot upload {}: {error}", self.url), help)
        };
        let encryptor = self.object.upload().and_then(|upload| Encryptor::begin(upload, &self.key)).map_err(failed)?;
        let mut out = BufWriter::with_capacity(CHUNK_BYTES_MAX, encryptor);
        let saved = destination::read_pieces(next, |from| {
            let mut reader = BackupReader::open(from).map_err(|error| destination::incomplete(&error))?;
            let mut writer = BackupWriter::begin(&mut out, reader.about()).map_err(failed)?;
            while let Some(part) = reader.next_part().map_err(|error| destination::incomplete(&error))? {
                let written = match part.kind.clone() {
                    PartKind::Artifact(digest) => {
                        artifacts.store(digest, part).and_then(|path| writer.part(&PartKind::ArtifactReference(digest), path.as_bytes()))
                    }
                    kind => writer.part(&kind, part),
                };
                written.map_err(failed)?;
            }
            writer.finish().map_err(failed)?;
            Ok(reader.about().clone())
        })?;
        out.into_inner().map_err(io::Error::from).and_then(Encryptor::finish).and_then(Upload::complete).map_err(failed)?;
        Ok(saved)
    }

    fn read_back(&self, artifacts: &BucketArtifacts<'_>, progress: &ProgressBar) -> Result<BackupInfo, BackupError> {
        let snapshot = self.object.clone().download()?.with_progress(progress);
        artifacts.read_back(progress)?;
        destination::read_to_end(Decryptor::open(snapshot, &self.key)?)
    }
}
