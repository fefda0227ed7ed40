//! Random file operations have the same results in a Volume as in a real directory, also for each later owner.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
    path::Path,
};

use super::{
    SMALL, attach,
    bucket::{Dice, TestBucket},
    names, read_all,
};
use crate::{FileError, Handle, OpenOptions, Position};

/// By path. `None` is a directory.
type Contents = BTreeMap<String, Option<Vec<u8>>>;

struct Pair<'a> {
    root: Handle,
    real_root: &'a Path,
    open: Vec<(Handle, File)>,
}

#[tokio::test(start_paused = true)]
async fn random_operations_agree_with_a_real_directory() {
    for seed in 0..12 {
        let mut dice = Dice::new(seed);
        let directory = tempfile::tempdir().unwrap();
        let bucket = TestBucket::new(64 << 20);
        bucket.add_faults(seed);
        for owner in 1..=4 {
            let volume = attach(&bucket, owner, SMALL).await.unwrap();
            let mut pair = Pair { root: volume.root(), real_root: directory.path(), open: Vec::new() };
            assert!(contents(&pair.root).await == real_contents(pair.real_root, ""), "seed {seed}, owner {owner}");
            for step in 0..150 {
                let at = format!("seed {seed}, owner {owner}, step {step}");
                if pair.open.is_empty() || dice.below(2) == 0 {
                    pair.change_path(&mut dice, &at).await;
                } else {
                    pair.use_open_file(&mut dice, &at).await;
                }
            }
            volume.release().await.unwrap();
        }
    }
}

impl Pair<'_> {
    async fn change_path(&mut self, dice: &mut Dice, at: &str) {
        let (path, other) = (random_path(dice), random_path(dice));
        let real = self.real_root.join(&path);
        let operation = dice.pick(&["open", "open", "open", "mkdir", "unlink", "rmdir", "rename", "stat"]);
        let (result, expected) = match operation {
            "open" => {
                let (create, exclusive, truncate) = (dice.below(4) > 0, dice.below(6) == 0, dice.below(6) == 0);
                let opened = self.root.open(&path, OpenOptions { create, exclusive, truncate, directory: false, write: true }).await;
                let real =
                    File::options().read(true).write(true).create(create).create_new(create && exclusive).truncate(truncate).open(real);
                let results =
                    (opened.as_ref().map(drop).map_err(Clone::clone), real.as_ref().map(drop).map_err(|error| error.kind().into()));
                self.open.extend(opened.ok().zip(real.ok()));
                results
            }
            "mkdir" => (self.root.create_directory(&path).await, fs::create_dir(real)),
            "unlink" => (self.root.remove_file(&path).await, fs::remove_file(real)),
            "rmdir" => (self.root.remove_directory(&path).await, fs::remove_dir(real)),
            "rename" => (self.root.rename(&path, &self.root, &other).await, fs::rename(real, self.real_root.join(&other))),
            _ => (self.root.metadata_at(&path).map(drop), fs::metadata(real).map(drop)),
        };
        let (result, expected) = (result.map_err(kind), expected.map_err(|error: io::Error| error.kind()));
        // If both paths are wrong, file systems differ in which error they report.
        let agrees = result == expected || (operation == "rename" && result.is_err() && expected.is_err());
        assert!(agrees, "{at}: {operation} {path} {other}: {result:?} instead of {expected:?}");
    }

    async fn use_open_file(&mut self, dice: &mut Dice, at: &str) {
        let chosen = dice.below(self.open.len() as u64) as usize;
        let (file, real) = &self.open[chosen];
        let offset = dice.size(12);
        match dice.below(9) {
            0..=2 => {
                let data = dice.data(6);
                file.write_all(Position::At(offset), &data).await.unwrap();
                real.write_all_at(&data, offset).unwrap();
            }
            3 => {
                let data = dice.data(2);
                file.write_all(Position::End, &data).await.unwrap();
                real.write_all_at(&data, real.metadata().unwrap().len()).unwrap();
            }
            4 => {
                file.set_size(offset).await.unwrap();
                real.set_len(offset).unwrap();
            }
            5 | 6 => {
                let mut expected = vec![0; dice.size(12) as usize];
                let data = file.read(offset, expected.len() as u64).await.unwrap();
                let length = real.read_at(&mut expected, offset).unwrap();
                assert!(data == expected[..length], "{at}: read at {offset}");
            }
            _ => return drop(self.open.swap_remove(chosen)),
        }
        assert_eq!(file.metadata().unwrap().size, real.metadata().unwrap().len(), "{at}");
    }
}

fn random_path(dice: &mut Dice) -> String {
    (0..dice.pick(&[1, 1, 1, 2, 2, 3])).map(|_| dice.pick(&["a", "b", "c", "é"])).collect::<Vec<_>>().join("/")
}

fn kind(error: FileError) -> ErrorKind {
    match error {
        FileError::NotFound => ErrorKind::NotFound,
        FileError::Exists => ErrorKind::AlreadyExists,
        FileError::NotDirectory => ErrorKind::NotADirectory,
        FileError::IsDirectory => ErrorKind::IsADirectory,
        FileError::NotEmpty => ErrorKind::DirectoryNotEmpty,
        FileError::Invalid => ErrorKind::InvalidInput,
        other => panic!("{other}"),
    }
}

async fn contents(root: &Handle) -> Contents {
    let mut contents = Contents::new();
    let mut paths = names(root);
    while let Some(path) = paths.pop() {
        let handle = root.open(&path, OpenOptions::default()).await.unwrap();
        paths.extend(names(&handle).into_iter().map(|name| format!("{path}/{name}")));
        contents.insert(path, if handle.metadata().unwrap().is_directory { None } else { Some(read_all(&handle).await.unwrap()) });
    }
    contents
}

fn real_contents(directory: &Path, prefix: &str) -> Contents {
    let mut contents = Contents::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = format!("{prefix}{}", entry.file_name().display());
        if entry.path().is_dir() {
            contents.extend(real_contents(&entry.path(), &format!("{path}/")));
        }
        contents.insert(path, fs::read(entry.path()).ok());
    }
    contents
}
