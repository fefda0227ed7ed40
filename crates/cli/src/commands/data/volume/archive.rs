//! Tar archives of Volumes, and the local files of an upload.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Seek as _, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, bail, ensure};
use tar::{EntryType, Header};
use volume::{Metadata, Snapshot};

use super::{
    STAGING, location,
    sqlite_files::{self, JOURNAL_SUFFIXES, Neighbors, with_suffix},
};
use crate::output::sanitize::sanitize_line;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The first bytes of the archives that are not supported.
const OTHER_FORMATS: [(&[u8], &str); 4] =
    [(b"PK\x03\x04", "ZIP"), (b"\xfd7zXZ\0", "xz"), (b"\x28\xb5\x2f\xfd", "Zstandard"), (b"BZh91AY&SY", "bzip2")];

/// A file or a directory to upload.
pub(super) struct Entry {
    /// Normalized, and relative to the destination.
    pub(super) path: String,
    pub(super) modified: SystemTime,
    /// `None` for a directory.
    pub(super) contents: Option<Extent>,
}

/// The bytes of a file within a local file.
pub(super) struct Extent {
    pub(super) file: PathBuf,
    pub(super) offset: u64,
    pub(super) bytes: u64,
}

impl Extent {
    /// The bytes that tell what kind of file it is.
    pub(super) fn start(&self) -> io::Result<Vec<u8>> {
        let mut file = File::open(&self.file)?;
        file.seek(io::SeekFrom::Start(self.offset))?;
        sqlite_files::start_of(file.take(self.bytes))
    }
}

/// The checked entries of an archive.
pub(super) struct Archive {
    pub(super) entries: Vec<Entry>,
    _unpacked: Option<tempfile::NamedTempFile>,
}

pub(super) fn write<W: Write>(snapshot: &Snapshot, entries: &[(String, Metadata)], output: W) -> io::Result<W> {
    let mut archive = tar::Builder::new(output);
    for (path, file) in entries {
        let mut header = Header::new_gnu();
        header.set_entry_type(if file.is_directory { EntryType::Directory } else { EntryType::Regular });
        header.set_mode(if file.is_directory { 0o755 } else { 0o644 });
        header.set_size(file.size);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(file.modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs());
        archive.append_data(&mut header, path, snapshot.read(*file))?;
    }
    archive.into_inner()
}

impl Archive {
    /// Checks the whole archive, so that a bad archive never stops an app. `-` is standard input.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let is_regular = path != Path::new("-") && fs::metadata(path)?.is_file();
        let mut unpacked = match is_regular {
            true => None,
            false if path == Path::new("-") => Some(spool(io::stdin().lock())?),
            false => Some(spool(File::open(path)?)?),
        };
        let mut raw = BufReader::new(File::open(unpacked.as_ref().map_or(path, |file| file.path()))?);
        let start = raw.fill_buf()?;
        if let Some((_, format)) = OTHER_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)) {
            bail!("its format is {format}; create a tar archive, which may be compressed with gzip");
        }
        if start.starts_with(&GZIP_MAGIC) {
            unpacked = Some(decompress(raw)?);
        }
        let entries = entries_of(unpacked.as_ref().map_or(path, |file| file.path()))?;
        Ok(Self { entries, _unpacked: unpacked })
    }
}

/// Reads all members of a gzip file. bsdtar pads the last member with zeros when it writes to a pipe.
fn decompress(mut input: impl BufRead) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::NamedTempFile::new()?;
    while input.fill_buf()?.first().is_some_and(|byte| *byte != 0) {
        io::copy(&mut flate2::bufread::GzDecoder::new(&mut input), &mut file)?;
    }
    Ok(file)
}

fn spool(mut input: impl Read) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::NamedTempFile::new()?;
    io::copy(&mut input, &mut file)?;
    Ok(file)
}

fn entries_of(file: &Path) -> Result<Vec<Entry>> {
    let mut archive = tar::Archive::new(BufReader::new(File::open(file)?));
    let mut entries = Vec::new();
    let mut end = 0;
    for entry in archive.entries_with_seek()? {
        let mut entry = entry.context("it is not a complete tar archive")?;
        end = entry.raw_file_position() + entry.size().next_multiple_of(512);
        let name = String::from_utf8(entry.path_bytes().into_owned()).context("it has a file name that is not UTF-8")?;
        let shown = sanitize_line(&name);
        let path = location::normalize(&name).filter(|_| !name.starts_with('/'));
        let path = path.with_context(|| format!("`{shown}` leads outside the Volume"))?;
        // The PAX format stores a sparse file as a regular file with another name and a map of its holes.
        let mut extensions = entry.pax_extensions().context("it is not a complete tar archive")?.into_iter().flatten().flatten();
        let is_sparse = extensions.any(|extension| extension.key_bytes().starts_with(b"GNU.sparse."));
        ensure!(!is_sparse, "`{shown}` is a sparse file; create the archive with `tar --format=ustar`, or use `shoal volume cp`");
        let contents = match entry.header().entry_type() {
            EntryType::XGlobalHeader => continue,
            EntryType::Directory if path.is_empty() => continue,
            EntryType::Directory => None,
            // macOS adds such files with the attributes of each entry and of each directory.
            EntryType::Regular if (path.starts_with("._") || path == ".DS_Store") && !path.contains('/') => continue,
            EntryType::Regular | EntryType::Continuous => {
                ensure!(
                    path.contains('/'),
                    "`{shown}` is not inside a directory, and an app mounts only the top-level directories of a Volume"
                );
                Some(Extent { file: file.to_owned(), offset: entry.raw_file_position(), bytes: entry.size() })
            }
            _ => bail!(
                "`{shown}` is a link, a sparse file or a special file; create the archive with `tar --dereference --hard-dereference`"
            ),
        };
        ensure!(path.split('/').next() != Some(STAGING), "the directory `{STAGING}` is reserved");
        let modified = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(entry.header().mtime().unwrap_or_default()));
        entries.push(Entry { path, modified: modified.unwrap_or(SystemTime::UNIX_EPOCH), contents });
    }
    // Without its end marker, an archive that was cut between two files would look complete.
    ensure!(archive.into_inner().seek(io::SeekFrom::End(0))? >= end + 512, "it is not a complete tar archive");
    // tar writes a valid empty archive when its argument does not exist.
    ensure!(!entries.is_empty(), "the archive is empty");
    Ok(entries)
}

/// Like [`add_local`], with the journal and the WAL of a database. They are beside the target of a link, so `local` must be canonical.
/// Returns the neighbors of `local`, and whether it is a database.
pub(super) fn add_with_companions(local: &Path, path: &str, entries: &mut Vec<Entry>) -> Result<(Neighbors, bool)> {
    let examined = local.is_file().then(|| sqlite_files::examine_local(local)).transpose();
    let (neighbors, is_database) = examined.with_context(|| format!("cannot read {}", local.display()))?.unwrap_or_default();
    for suffix in [""].into_iter().chain(neighbors.suffixes().filter(|_| is_database)) {
        add_local(&with_suffix(local, suffix), format!("{path}{suffix}"), entries)?;
    }
    Ok((neighbors, is_database))
}

/// Adds the local file or directory `local` as `path`, with everything below it.
fn add_local(local: &Path, path: String, entries: &mut Vec<Entry>) -> Result<()> {
    let read = || format!("cannot read {}", local.display());
    let metadata = fs::metadata(local).with_context(read)?;
    ensure!(metadata.is_file() || metadata.is_dir(), "{} is neither a file nor a directory", local.display());
    let contents = metadata.is_file().then(|| Extent { file: local.to_owned(), offset: 0, bytes: metadata.len() });
    entries.push(Entry { path: path.clone(), modified: metadata.modified().with_context(read)?, contents });
    if metadata.is_file() {
        return File::open(local).map(drop).with_context(read);
    }
    for child in fs::read_dir(local).with_context(read)? {
        let child = child.with_context(read)?.path();
        ensure!(!(child.is_symlink() && child.is_dir()), "{} is a link to a directory, and a Volume has no links", child.display());
        let name =
            child.file_name().and_then(|name| name.to_str()).with_context(|| format!("the name of {} is not UTF-8", child.display()))?;
        let path = location::join(&path, name);
        if is_beside_linked_database(local, name) {
            continue;
        }
        if child.is_symlink() && child.is_file() {
            add_with_companions(&child.canonicalize().with_context(read)?, &path, entries)?;
        } else {
            add_local(&child, path, entries)?;
        }
    }
    Ok(())
}

/// Whether `name` is a journal or a WAL beside a link to a database. SQLite uses the files beside the target instead.
fn is_beside_linked_database(directory: &Path, name: &str) -> bool {
    let stems = JOURNAL_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix));
    let mut links = stems.map(|stem| directory.join(stem)).filter(|link| link.is_symlink() && link.is_file());
    links.any(|link| link.canonicalize().and_then(|target| sqlite_files::examine_local(&target)).is_ok_and(|(_, is_database)| is_database))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the names unchecked, as a hostile archive has them.
    fn tar_of(entries: &[(&str, EntryType)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, kind) in entries {
            let mut header = Header::new_old();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            let data = if kind.is_file() { &b"data"[..] } else { b"" };
            header.set_size(data.len() as u64);
            header.set_cksum();
            archive.append(&header, data).unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
        let archive = Archive::read(spool(bytes).unwrap().path()).map_err(|error| error.to_string())?;
        Ok(archive.entries.into_iter().map(|entry| entry.path).collect())
    }

    #[test]
    fn accepts_only_complete_archives_that_stay_inside_the_volume() {
        let ordinary = tar_of(&[("./", EntryType::Directory), ("./data/", EntryType::Directory), ("./data/é", EntryType::Regular)]);
        assert_eq!(read(&ordinary).unwrap(), ["data", "data/é"]);
        for cut in [0, 700, 1_024, 1_540, 2_048] {
            assert_eq!(read(&ordinary[..cut]).unwrap_err(), "it is not a complete tar archive", "{cut}");
        }
        assert_eq!(read(&tar_of(&[])).unwrap_err(), "the archive is empty");
        for (name, kind, expected) in [
            ("data/../../file", EntryType::Regular, "leads outside"),
            ("/etc/passwd", EntryType::Regular, "leads outside"),
            ("data/link", EntryType::Symlink, "is a link"),
            ("data/link", EntryType::Link, "is a link"),
            ("db.sqlite3", EntryType::Regular, "not inside a directory"),
            (".import/old", EntryType::Directory, "is reserved"),
        ] {
            assert!(read(&tar_of(&[(name, kind)])).unwrap_err().contains(expected), "{name}");
        }
    }

    #[test]
    fn reads_every_gzip_member_and_names_other_formats() {
        let compress = |bytes: &[u8]| {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        };
        let plain = tar_of(&[("data/a", EntryType::Regular), ("data/b", EntryType::Regular)]);
        let (first, second) = (compress(&plain[..1_024]), compress(&plain[1_024..]));
        for padding in [0, 10_240] {
            assert_eq!(read(&[&first[..], &second, &vec![0; padding]].concat()).unwrap(), ["data/a", "data/b"]);
        }
        assert_eq!(read(&[&first[..], &[0; 8], &second].concat()).unwrap_err(), "it is not a complete tar archive");
        assert!(read(b"PK\x03\x04data").unwrap_err().starts_with("its format is ZIP"));
    }

    #[test]
    fn a_linked_database_brings_its_wal() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("real"), sqlite_files::DATABASE_MAGIC).unwrap();
        fs::write(at("real-wal"), "committed").unwrap();
        fs::create_dir(at("data")).unwrap();
        std::os::unix::fs::symlink("../real", at("data/db")).unwrap();
        fs::write(at("data/db-wal"), "stale").unwrap();
        let mut entries = Vec::new();
        add_local(&at("data"), "data".to_owned(), &mut entries).unwrap();
        assert_eq!(entries.iter().map(|entry| &entry.path).collect::<Vec<_>>(), ["data", "data/db", "data/db-wal"]);
        assert!(entries[2].contents.as_ref().unwrap().file.ends_with("real-wal"));
    }

    #[test]
    fn refuses_a_sparse_file_in_the_pax_format() {
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_pax_extensions([("GNU.sparse.major", &b"1"[..])]).unwrap();
        let mut header = Header::new_ustar();
        header.set_size(0);
        archive.append_data(&mut header, "data/GNUSparseFile.0/db", io::empty()).unwrap();
        assert!(read(&archive.into_inner().unwrap()).unwrap_err().contains("is a sparse file"));
    }
}
