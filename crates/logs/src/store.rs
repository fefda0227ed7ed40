//! The entry to the logs of a node. Owns the writer thread from start to end; must never make a producer wait for it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashSet},
    io,
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{SyncSender, sync_channel},
    },
    thread::JoinHandle,
};

use api::v1::LogLine;
use model::id::ComponentId;
use tokio::sync::{Semaphore, oneshot};

use crate::{
    config::LogConfig,
    export_queue::ExportQueue,
    file_key::LogKind,
    filter::LogFilter,
    limits::{QUERIES_MAX, QUERY_SLOTS_MAX, TEXT_BYTES_MAX},
    shared::Shared,
    writer::{Command, Snapshot, Writer},
};

/// The logs of a node. Dropping it writes all queued lines and ends the thread.
#[derive(Debug)]
pub struct LogStore {
    node: String,
    commands: Option<SyncSender<Command>>,
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
    /// Limits the queries that hold lines in memory.
    pub(crate) query_slots: Arc<Semaphore>,
}

impl LogStore {
    /// Starts the writer thread. Fails when the directory cannot be created.
    pub fn start(config: LogConfig) -> io::Result<Self> {
        std::fs::create_dir_all(&config.directory)?;
        let (commands, commands_waiting) = sync_channel(QUERIES_MAX);
        let shared = Arc::new(Shared::new(&config));
        let node = config.node.clone();
        let writer = Writer::new(config, shared.clone(), commands_waiting);
        let writer = std::thread::Builder::new().name("logs".into()).spawn(move || writer.run())?;
        Ok(Self { node, commands: Some(commands), shared, writer: Some(writer), query_slots: Arc::new(Semaphore::new(QUERY_SLOTS_MAX)) })
    }

    /// Queues a guest line, or drops and counts it when its component exceeds the rate limit. Never waits.
    pub fn push_line(&self, mut line: LogLine) {
        truncate(&mut line.text);
        if !self.shared.guest_queues.push(line) {
            self.shared.lines_dropped.fetch_add(1, Ordering::Relaxed);
        }
        self.wake();
    }

    /// Queues a line of a task, without the rate limit: a task waits for [`Self::has_room`].
    pub fn push_task_line(&self, mut line: LogLine) {
        truncate(&mut line.text);
        if !self.shared.guest_queues.push_within(line, None) {
            self.shared.lines_dropped.fetch_add(1, Ordering::Relaxed);
        }
        self.wake();
    }

    /// Whether the writer keeps up with the tasks of `component`.
    pub fn has_room(&self, component: &ComponentId) -> bool {
        self.shared.guest_queues.has_room(component)
    }

    /// Queues an access line of `component`, which `write` appends as JSON; `write` receives the name of the node.
    /// Waits only for the lock of the queue.
    pub fn push_access(&self, component: Option<&ComponentId>, write: impl FnOnce(&str, &mut Vec<u8>)) {
        thread_local! {
            /// Lines are formatted here, outside the lock of the queue.
            static LINE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
        }
        let fits = LINE.with_borrow_mut(|line| {
            line.clear();
            write(&self.node, line);
            line.push(b'\n');
            self.shared.access_queue.push(component, line)
        });
        if !fits {
            self.shared.count_lost_access(component.cloned(), 1);
        }
        self.wake();
    }

    /// Guest lines dropped since the start.
    pub fn dropped(&self) -> u64 {
        self.shared.lines_dropped.load(Ordering::Relaxed)
    }

    /// Guest lines of `component` dropped since the start.
    pub fn dropped_of(&self, component: &ComponentId) -> u64 {
        self.shared.guest_queues.dropped(component)
    }

    /// Dropped guest lines of every component that has any.
    pub fn dropped_by_component(&self) -> Vec<(ComponentId, u64)> {
        self.shared.guest_queues.dropped_by_component()
    }

    /// Access lines dropped since the start.
    pub fn access_dropped(&self) -> u64 {
        self.shared.access_dropped.load(Ordering::Relaxed)
    }

    /// Removes the rate limits and counters of components that are not `assigned`; their files stay.
    pub fn retain(&self, assigned: &HashSet<&ComponentId>) {
        self.shared.guest_queues.retain(assigned);
    }

    /// The queues of the kinds in [`LogConfig::exported`].
    pub fn export_queues(&self) -> &BTreeMap<LogKind, Arc<ExportQueue>> {
        &self.shared.export_queues
    }

    /// Waits until all lines queued before the call are written.
    pub async fn flush(&self) {
        self.ask_writer(|reply| Command::Flush { reply }).await;
    }

    /// The files that `filter` selects, and a follower for later lines; `None` when too many queries wait or the writer
    /// ended.
    pub(crate) async fn snapshot(&self, filter: Arc<LogFilter>) -> Option<Snapshot> {
        self.ask_writer(|reply| Command::Snapshot { filter, reply }).await
    }

    async fn ask_writer<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.commands.as_ref()?.try_send(command(reply)).ok()?;
        if let Some(writer) = &self.writer {
            writer.thread().unpark();
        }
        answer.await.ok()
    }

    fn wake(&self) {
        if self.shared.writer_asleep.load(Ordering::Relaxed)
            && self.shared.writer_asleep.swap(false, Ordering::AcqRel)
            && let Some(writer) = &self.writer
        {
            writer.thread().unpark();
        }
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::SeqCst);
        self.commands = None;
        if let Some(writer) = self.writer.take() {
            writer.thread().unpark();
            if writer.join().is_err() {
                tracing::error!("the log writer panicked");
            }
        }
    }
}

/// Truncates `text` to its limit, and appends the number of missing bytes.
fn truncate(text: &mut String) {
    if text.len() > TEXT_BYTES_MAX {
        let end = text.floor_char_boundary(TEXT_BYTES_MAX);
        let missing = text.len() - end;
        text.truncate(end);
        text.push_str(&format!(" … {missing} bytes cut"));
    }
}
