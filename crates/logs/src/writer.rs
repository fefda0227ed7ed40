//! The writer thread. Owns the log files and the order of lines; must never block a producer.
//!
//! It polls every 20 ms while lines arrive, so that producers need no system call to wake it. After a second without
//! lines it sleeps until it is woken, so that an idle node uses no CPU time.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering, mpsc::Receiver},
    thread,
    time::{Duration, Instant},
};

use api::v1::LogEntry;
use model::id::ComponentId;
use tokio::sync::oneshot;

use crate::{
    access_queue::TakenLines,
    config::LogConfig,
    directories::{Directories, components, directory_of},
    file_key::{FileKey, LogKind},
    filter::LogFilter,
    follow_buffer::{FollowBuffer, Follower},
    guest_queue::{GuestQueue, QueuedLines},
    limits::{COMPONENTS_MAX, FILES_OPEN_MAX, REPORT_DROPPED_INTERVAL, WRITER_POLL_INTERVAL},
    rotating_file::{self, FileSnapshot, RotatingFile},
    shared::Shared,
};

/// Polls without a line before the thread sleeps.
const IDLE_POLLS_MAX: u32 = 50;

/// The directory for requests without a component. Not a valid namespace, because names have no underscore.
const UNROUTED: &str = "_unrouted";

/// The files at one moment, and a follower for all later lines.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) files: Vec<FileSnapshot>,
    pub(crate) follower: Follower,
}

pub(crate) enum Command {
    Snapshot { filter: Arc<LogFilter>, reply: oneshot::Sender<Snapshot> },
    Flush { reply: oneshot::Sender<()> },
}

pub(super) struct Writer {
    config: LogConfig,
    shared: Arc<Shared>,
    commands: Receiver<Command>,
    /// The buffer of the last access lines, reused for the next ones.
    spare: TakenLines,
    open: HashMap<FileKey, OpenFile>,
    directories: Directories,
    followers: FollowBuffer,
    buffer: Vec<u8>,
    /// Components with unreported dropped lines, and since when.
    unreported: HashMap<ComponentId, (Arc<GuestQueue>, Instant)>,
    error_logged_at: Option<Instant>,
}

struct OpenFile {
    file: RotatingFile,
    written_at: Instant,
    dirty: bool,
}

impl Writer {
    pub(super) fn new(config: LogConfig, shared: Arc<Shared>, commands: Receiver<Command>) -> Self {
        Self {
            directories: Directories::new(config.directory.clone(), COMPONENTS_MAX),
            config,
            shared,
            commands,
            spare: TakenLines::default(),
            open: HashMap::new(),
            followers: FollowBuffer::default(),
            buffer: Vec::new(),
            unreported: HashMap::new(),
            error_logged_at: None,
        }
    }

    pub(super) fn run(mut self) {
        let mut idle_looks = 0;
        loop {
            let (found, ended) = self.write_pending();
            if ended {
                return;
            }
            idle_looks = if found { 0 } else { idle_looks + 1 };
            if idle_looks < IDLE_POLLS_MAX {
                thread::park_timeout(WRITER_POLL_INTERVAL);
                continue;
            }
            self.shared.writer_asleep.store(true, Ordering::SeqCst);
            // A line queued between the last poll and the flag did not wake the thread.
            if !self.write_pending().0 {
                thread::park_timeout(Duration::from_secs(1));
            }
            self.shared.writer_asleep.store(false, Ordering::SeqCst);
        }
    }

    /// Writes all queued lines. Returns whether there were any, and whether the store was dropped.
    fn write_pending(&mut self) -> (bool, bool) {
        // Read before the queues: no line is queued after the flag is set.
        let ended = self.shared.ended.load(Ordering::SeqCst);
        // Read before the queues as well: a query includes every line queued before it.
        let commands: Vec<Command> = self.commands.try_iter().collect();
        let mut found = self.write_access();
        for queue in self.shared.guest_queues.take_ready() {
            found = true;
            self.write_guest_queue(queue);
        }
        for (component, lines) in self.shared.take_access_unreported() {
            let dropped = LogEntry::Dropped { lines, component: component.clone(), access: true };
            self.write((component, LogKind::Access), dropped);
        }
        self.report_dropped(if ended { Duration::ZERO } else { REPORT_DROPPED_INTERVAL });
        self.flush();
        commands.into_iter().for_each(|command| self.handle_command(command));
        (found, ended)
    }

    /// Writes the queued access lines; returns whether there were any.
    fn write_access(&mut self) -> bool {
        let mut taken = std::mem::take(&mut self.spare);
        let lines = self.shared.access_queue.take(&mut taken);
        for (component, count, bytes) in lines.runs() {
            let key = (component.clone(), LogKind::Access);
            self.append(&key, count, |file| file.append_all(bytes));
            self.export(LogKind::Access, bytes);
            if self.followers.is_followed() {
                let entries = bytes.split(|byte| *byte == b'\n').filter_map(|line| Some((serde_json::from_slice(line).ok()?, line.len())));
                entries.for_each(|(entry, bytes)| self.followers.push(entry, bytes));
            }
        }
        let found = !lines.is_empty();
        // An idle node keeps no buffers.
        if found {
            self.spare = taken;
        }
        found
    }

    fn write_guest_queue(&mut self, queue: Arc<GuestQueue>) {
        let QueuedLines { lines, has_unreported } = self.shared.guest_queues.take(&queue);
        for mut line in lines {
            line.node.clone_from(&self.config.node);
            self.write((Some(queue.component.clone()), LogKind::Lines), LogEntry::Line(line));
        }
        if has_unreported {
            self.unreported.entry(queue.component.clone()).or_insert_with(|| (queue, Instant::now()));
        }
    }

    /// Writes the number of dropped lines for components whose first one is at least `wait` ago.
    fn report_dropped(&mut self, wait: Duration) {
        let due: Vec<_> = self.unreported.extract_if(|_, (_, since)| since.elapsed() >= wait).map(|(_, (queue, _))| queue).collect();
        for queue in due {
            let lines = queue.take_unreported();
            if lines > 0 {
                let dropped = LogEntry::Dropped { lines, component: Some(queue.component.clone()), access: false };
                self.write((Some(queue.component.clone()), LogKind::Lines), dropped);
            }
        }
    }

    fn write(&mut self, key: FileKey, entry: LogEntry) {
        self.buffer.clear();
        if serde_json::to_writer(&mut self.buffer, &entry).is_err() {
            return;
        }
        let line = std::mem::take(&mut self.buffer);
        self.append(&key, 1, |file| file.append(&line));
        self.export(key.1, &line);
        if self.followers.is_followed() {
            self.followers.push(entry, line.len());
        }
        self.buffer = line;
    }

    fn export(&self, kind: LogKind, lines: &[u8]) {
        if let Some(queue) = self.shared.export_queues.get(&kind) {
            queue.append(lines);
        }
    }

    /// Appends `lines` lines to a file, or counts them as dropped.
    fn append(&mut self, key: &FileKey, lines: u64, append: impl FnOnce(&mut RotatingFile) -> std::io::Result<()>) {
        if let Err(error) = self.open_file(key).and_then(append) {
            // The next line opens the file again: the disk may have space by then.
            self.open.remove(key);
            self.log_write_error(&error);
            self.shared.count_lost(key, lines);
        }
    }

    fn open_file(&mut self, key: &FileKey) -> std::io::Result<&mut RotatingFile> {
        if !self.open.contains_key(key) {
            self.close_oldest_file();
            key.0.iter().for_each(|component| self.directories.make_room_for(component));
            let path = path_of(&self.config.directory, key);
            let file = RotatingFile::open(&path, self.config.file_bytes_max)?;
            self.open.insert(key.clone(), OpenFile { file, written_at: Instant::now(), dirty: false });
        }
        let open = self.open.get_mut(key).expect("it was opened above");
        open.dirty = true;
        Ok(&mut open.file)
    }

    fn flush(&mut self) {
        self.shared.export_queues.values().for_each(|queue| queue.flush());
        let now = Instant::now();
        let mut failed = Vec::new();
        for (key, open) in self.open.iter_mut().filter(|(_, open)| open.dirty) {
            open.dirty = false;
            open.written_at = now;
            key.0.iter().for_each(|component| self.directories.touch(component));
            if let Err(error) = open.file.flush() {
                failed.push((key.clone(), error));
            }
        }
        for (key, error) in failed {
            self.open.remove(&key);
            self.log_write_error(&error);
        }
    }

    fn close_oldest_file(&mut self) {
        if self.open.len() >= FILES_OPEN_MAX
            && let Some(oldest) = self.open.iter().min_by_key(|(_, open)| open.written_at).map(|(key, _)| key.clone())
            && let Some(mut open) = self.open.remove(&oldest)
            && let Err(error) = open.file.flush()
        {
            self.log_write_error(&error);
        }
    }

    fn handle_command(&mut self, command: Command) {
        self.report_dropped(Duration::ZERO);
        self.flush();
        // The caller may have stopped waiting for the reply.
        match command {
            Command::Flush { reply } => _ = reply.send(()),
            Command::Snapshot { filter, reply } => {
                let files = self.paths(&filter).iter().flat_map(|path| rotating_file::snapshot(path)).collect();
                let _ = reply.send(Snapshot { files, follower: self.followers.follow() });
            }
        }
    }

    /// The files that may contain selected lines.
    fn paths(&self, filter: &LogFilter) -> Vec<PathBuf> {
        let mut keys = Vec::new();
        for component in components(&self.config.directory).filter(|component| filter.selects_component(Some(component))) {
            keys.extend(filter.kinds().map(|kind| (Some(component.clone()), kind)));
        }
        if filter.selects_component(None) {
            keys.push((None, LogKind::Access));
        }
        keys.iter().map(|key| path_of(&self.config.directory, key)).collect()
    }

    fn log_write_error(&mut self, error: &std::io::Error) {
        let due = self.error_logged_at.is_none_or(|at| at.elapsed() > Duration::from_secs(10));
        if due {
            self.error_logged_at = Some(Instant::now());
            tracing::error!(error = %error, directory = %self.config.directory.display(), "guest logs cannot be written");
        }
    }
}

fn path_of(root: &Path, (component, kind): &FileKey) -> PathBuf {
    let file = format!("{}.ndjson", kind.as_str());
    match component {
        Some(component) => directory_of(root, component).join(file),
        None => root.join(UNROUTED).join(file),
    }
}
