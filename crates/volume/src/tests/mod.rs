//! Tests of the whole crate. They are inside it, because the simulation plants bugs.

mod bucket;
mod differential;
mod simulation;

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use storage::{
    KeyValue as _,
    command::{Condition, Write},
};

use self::bucket::TestBucket;
use crate::{Contents, FileError, Grant, Handle, Limits, Loss, OpenOptions, Output, Position, Snapshot, Volume, format::HEAD_KEY};

const CREATE: OpenOptions = OpenOptions { create: true, exclusive: false, truncate: false, directory: false, write: true };

/// Files of a few blocks cross all of these limits.
const SMALL: Limits = Limits { batch_keys: 5, write_blocks: 3, pending_batches: 4, cache_blocks: 4, inodes: 1_000 };

async fn attach(bucket: &Arc<TestBucket>, number: u64, limits: Limits) -> Result<Volume, Loss> {
    Volume::attach(bucket.clone(), Grant { number, max_bytes: bucket.max_bytes(), is_initialized: number > 1 }, limits).await
}

async fn read_all(file: &Handle) -> Result<Vec<u8>, FileError> {
    let mut data = Vec::new();
    loop {
        let part = file.read(data.len() as u64, u64::MAX).await?;
        if part.is_empty() {
            return Ok(data);
        }
        data.extend(part);
    }
}

fn names(directory: &Handle) -> Vec<String> {
    let next = |name: &String| directory.entry_after(name).unwrap().map(|entry| entry.name);
    std::iter::successors(next(&String::new()), next).collect()
}

#[tokio::test(start_paused = true)]
async fn a_full_volume_refuses_growth_stays_readable_and_can_be_enlarged() {
    let bucket = TestBucket::new(1 << 20);
    let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
    let file = volume.root().open("file", CREATE).await.unwrap();
    while file.write(Position::End, &[7; 1_000]).await.is_ok() {}
    assert_eq!(file.write(Position::End, &[7; 1_000]).await, Err(FileError::NoSpace));
    assert_eq!(file.set_size(1 << 20).await, Err(FileError::NoSpace));
    file.write_all(Position::At(0), b"overwritten").await.unwrap();
    let mut created = 0;
    while volume.root().open(&format!("empty-{created}"), CREATE).await.is_ok() {
        created += 1;
    }
    assert!(created > 50, "empty files have a reserve");
    volume.commit().await.unwrap();
    let head_bytes = 384 + 4 + 44;
    assert_eq!(bucket.used_bytes(), volume.usage().unwrap().used_bytes + head_bytes, "the formula is the bucket's");
    assert!(read_all(&file).await.unwrap().starts_with(b"overwritten\x07"));

    bucket.set_max_bytes(2 << 20);
    volume.set_max_bytes(2 << 20);
    file.write_all(Position::End, &[7; 500_000]).await.unwrap();
    volume.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_deleted_file_counts_while_it_is_open_and_the_next_owner_frees_it() {
    let bucket = TestBucket::new(8 << 20);
    let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
    let file = volume.root().open("file", CREATE).await.unwrap();
    file.write_all(Position::End, &vec![1; 3 << 20]).await.unwrap();
    volume.root().remove_file("file").await.unwrap();
    volume.commit().await.unwrap();
    assert!(volume.usage().unwrap().used_bytes > 3 << 20);
    assert_eq!(read_all(&file).await.unwrap().len(), 3 << 20);

    let _successor = attach(&bucket, 2, Limits::default()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(bucket.keys(), ["head"]);
}

#[tokio::test(start_paused = true)]
async fn output_does_not_wait_for_the_blocks_of_a_large_file_and_their_space_is_free_at_once() {
    for is_truncated in [false, true] {
        let bucket = TestBucket::new(1 << 20);
        let volume = attach(&bucket, 1, SMALL).await.unwrap();
        let root = volume.root();
        let fill = async |name| root.open(name, CREATE).await.unwrap().write_all(Position::End, &vec![1; 800 << 10]).await.unwrap();
        fill("old").await;
        volume.commit().await.unwrap();
        bucket.add_faults(1);
        if is_truncated {
            root.open("old", OpenOptions { truncate: true, ..CREATE }).await.unwrap();
        } else {
            root.remove_file("old").await.unwrap();
        }
        assert!(volume.usage().unwrap().used_bytes < 1 << 10);
        volume.commit().await.unwrap();
        assert!(bucket.keys().len() > 190, "few blocks are deleted so far");

        fill("new").await;
        volume.commit().await.unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(bucket.keys().len(), 202 + usize::from(is_truncated));
    }
}

#[tokio::test(start_paused = true)]
async fn above_a_lowered_limit_data_can_be_overwritten_and_holes_cannot_be_filled() {
    let bucket = TestBucket::new(8 << 20);
    let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
    let file = volume.root().open("sparse", CREATE).await.unwrap();
    file.write_all(Position::At(4 << 20), &vec![1; 1 << 20]).await.unwrap();
    volume.commit().await.unwrap();
    bucket.set_max_bytes(1 << 20);
    volume.set_max_bytes(1 << 20);
    assert_eq!(file.write(Position::At(0), &[2; 4_096]).await, Err(FileError::NoSpace));
    file.write_all(Position::At(4 << 20), &[2; 4_096]).await.unwrap();
    volume.commit().await.unwrap();
    file.set_size(1).await.unwrap();
    file.write_all(Position::At(0), &[2; 4_096]).await.unwrap();
    volume.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn concurrent_output_shares_a_round_and_a_short_lived_file_costs_no_key() {
    let bucket = TestBucket::new(1 << 20);
    let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
    let root = volume.root();
    let before = bucket.calls();
    let mut tickets = Vec::new();
    for _ in 0..10 {
        root.open("db-journal", CREATE).await.unwrap().write_all(Position::At(0), &[1; 9_000]).await.unwrap();
        root.open("db", CREATE).await.unwrap().write_all(Position::At(0), &[2; 4_096]).await.unwrap();
        root.remove_file("db-journal").await.unwrap();
        tickets.push(volume.ticket(Output::Message).unwrap());
    }
    for ticket in tickets {
        volume.pass(ticket).await.unwrap();
    }
    assert_eq!(bucket.calls() - before, 1);
    assert_eq!(bucket.last_batch_keys(), 3, "`head`, an inode and a block");
}

#[tokio::test(start_paused = true)]
async fn changes_are_committed_without_any_output() {
    let bucket = TestBucket::new(1 << 20);
    let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
    volume.root().create_directory("data").await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(bucket.keys().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_outage_holds_output_and_writes_and_then_ends_the_attachment() {
    for (outage, expected) in [(9, None), (11, Some(Loss::Unavailable("the store is unavailable: an outage".to_owned())))] {
        let bucket = TestBucket::new(64 << 20);
        let volume = attach(&bucket, 1, SMALL).await.unwrap();
        let file = volume.root().open("file", CREATE).await.unwrap();
        bucket.set_down(true);
        assert!(file.write_all(Position::End, &vec![1; 1 << 20]).now_or_never().is_none(), "uncommitted changes are bounded");
        let ticket = volume.ticket(Output::Message).unwrap();
        tokio::time::sleep(Duration::from_secs(outage)).await;
        assert!(!volume.has_passed(ticket));
        bucket.set_down(false);
        assert_eq!(volume.pass(ticket).await.err(), expected);
        assert_eq!(file.read(0, 1).await.err(), expected.map(FileError::Lost));
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_stream_of_a_replaced_owner_ends() {
    let bucket = TestBucket::new(1 << 20);
    let volume = attach(&bucket, 1, SMALL).await.unwrap();
    volume.commit().await.unwrap();
    assert!(volume.has_passed(volume.ticket(Output::Continuation).unwrap()), "the head's confirmation covers its body");
    let _successor = attach(&bucket, 2, SMALL).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(volume.pass(volume.ticket(Output::Continuation).unwrap()).await, Err(Loss::TakenOver));
    assert_eq!(volume.lost().await, Loss::TakenOver);
}

#[tokio::test(start_paused = true)]
async fn a_grant_from_the_future_does_not_lock_the_volume() {
    let now = u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    for (stored, is_locked) in [(now, true), (now + 86_400_000, false)] {
        let bucket = TestBucket::new(1 << 20);
        attach(&bucket, 1, SMALL).await.unwrap();
        attach(&bucket, stored, SMALL).await.unwrap();
        assert_eq!(attach(&bucket, now - 1, SMALL).await.err(), is_locked.then_some(Loss::TakenOver));
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_reports_a_storage_that_has_lost_its_changes() {
    let bucket = TestBucket::new(1 << 20);
    let volume = attach(&bucket, 1, SMALL).await.unwrap();
    let earlier = bucket.get(HEAD_KEY.to_owned()).await.unwrap().unwrap().value;
    volume.root().create_directory("committed").await.unwrap();
    volume.commit().await.unwrap();
    bucket.write(vec![Write::Set { key: HEAD_KEY.to_owned(), value: earlier, ttl_ms: None, condition: Condition::Always }]).await.unwrap();
    volume.root().create_directory("later").await.unwrap();
    assert_eq!(volume.commit().await, Err(Loss::Reverted));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_many_files_takes_few_calls() {
    let bucket = TestBucket::new(8 << 20);
    let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
    volume.root().create_directory("data").await.unwrap();
    for name in (0..600).map(|number| format!("data/{number}")) {
        volume.root().open(&name, CREATE).await.unwrap().write_all(Position::End, name.as_bytes()).await.unwrap();
    }
    volume.commit().await.unwrap();
    let before = bucket.calls();
    let snapshot =
        Snapshot::take(&*bucket, true, Contents::Paths(&["data".to_owned()]), tempfile::tempfile().unwrap(), drop).await.unwrap();
    assert_eq!(std::io::read_to_string(snapshot.read(snapshot.metadata("data/599").unwrap())).unwrap(), "data/599");
    assert!(bucket.calls() - before < 20);
}

#[tokio::test(start_paused = true)]
async fn renames_are_published_together_or_not_at_all() {
    for (last, expected) in [("b", ["c", "d"]), ("missing", ["a", "b"])] {
        let bucket = TestBucket::new(1 << 20);
        let volume = attach(&bucket, 1, Limits::default()).await.unwrap();
        for name in ["a", "b"] {
            volume.root().create_directory(name).await.unwrap();
        }
        volume.commit().await.unwrap();
        let moves = [("a", "c"), (last, "d")].map(|(from, to)| (from.to_owned(), to.to_owned()));
        assert_eq!(volume.root().rename_together(&moves).await.is_ok(), volume.release().await.is_ok());
        assert_eq!(names(&attach(&bucket, 2, SMALL).await.unwrap().root()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn paths_stay_below_their_handle() {
    let volume = attach(&TestBucket::new(1 << 20), 1, SMALL).await.unwrap();
    for directory in ["data", "data/inner", "other"] {
        volume.root().create_directory(directory).await.unwrap();
    }
    let data = volume.root().open("data", OpenOptions::default()).await.unwrap();
    for path in ["..", "../other", "inner/../..", "./../data", "/other"] {
        assert_eq!(data.metadata_at(path), Err(FileError::Escapes), "{path}");
        assert_eq!(data.rename("inner", &data, path).await, Err(FileError::Escapes), "{path}");
    }
    assert_eq!(data.metadata_at("inner/.././/"), data.metadata());
    assert_eq!(data.metadata_at(""), Err(FileError::NotFound));
    assert_eq!(data.remove_directory("inner/.").await, Err(FileError::Invalid));
    assert_eq!(data.create_directory(&"n".repeat(256)).await, Err(FileError::NameTooLong));
}

#[tokio::test(start_paused = true)]
async fn removes_only_empty_lock_directories_beside_a_file() {
    let volume = attach(&TestBucket::new(1 << 20), 1, SMALL).await.unwrap();
    let root = volume.root();
    for directory in ["db.lock", "alone.lock", "used.lock"] {
        root.create_directory(directory).await.unwrap();
    }
    for file in ["db", "used", "used.lock/pid", "Cargo", "Cargo.lock"] {
        root.open(file, CREATE).await.unwrap();
    }
    volume.remove_lock_directories().unwrap();
    assert_eq!(names(&root), ["Cargo", "Cargo.lock", "alone.lock", "db", "used", "used.lock"]);
}

#[tokio::test(start_paused = true)]
async fn a_guest_does_not_find_an_empty_lock_directory_beside_a_journal() {
    let volume = attach(&TestBucket::new(1 << 20), 1, SMALL).await.unwrap();
    let root = volume.root();
    for directory in ["db.lock", "clean.lock", "used.lock"] {
        root.create_directory(directory).await.unwrap();
    }
    for file in ["db-journal", "used-journal", "used.lock/pid", "file-journal", "file.lock"] {
        root.open(file, CREATE).await.unwrap();
    }
    for (path, is_found) in [("db.lock", false), ("clean.lock", true), ("used.lock", true), ("file.lock", true)] {
        assert_eq!(root.metadata_for_guest(path).is_ok(), is_found, "{path}");
    }
    assert!(matches!(root.create_directory("db.lock").await, Err(crate::FileError::Exists)), "the lock still excludes a second writer");
}
