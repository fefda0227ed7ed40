//! The newest lines, for followers of a log. Owns the limit in lines and bytes, and the count of lines that a lagging
//! follower missed; must never make the writer wait.

use std::{collections::VecDeque, sync::Arc};

use antidote::Mutex;
use api::v1::LogEntry;
use tokio::sync::watch;

use crate::limits::{FOLLOW_BYTES_MAX, FOLLOW_LINES_MAX};

/// The sending side, owned by the writer.
#[derive(Debug, Default)]
pub(super) struct FollowBuffer {
    recent: Arc<Mutex<RecentLines>>,
    /// Changes with every line.
    written: watch::Sender<()>,
}

/// A subscription. It buffers no lines itself.
#[derive(Debug)]
pub(super) struct Follower {
    recent: Arc<Mutex<RecentLines>>,
    written: watch::Receiver<()>,
    /// The number of the next line.
    next: u64,
}

#[derive(Debug)]
pub(super) enum FollowEvent {
    Entry(Arc<LogEntry>),
    /// This many lines were evicted before the follower read them.
    Missed(u64),
}

#[derive(Debug, Default)]
struct RecentLines {
    /// Each with its size in the log file.
    lines: VecDeque<(Arc<LogEntry>, usize)>,
    bytes: usize,
    /// The number of the first line in the buffer.
    first: u64,
}

impl FollowBuffer {
    /// Whether there are followers. Without any, the buffer is cleared.
    pub(super) fn is_followed(&self) -> bool {
        let is_followed = self.written.receiver_count() > 0;
        if !is_followed {
            let mut recent = self.recent.lock();
            recent.evict_until(|recent| recent.lines.is_empty());
        }
        is_followed
    }

    /// Sends `entry`, which takes `bytes` in the log file, to every follower.
    pub(super) fn push(&self, entry: LogEntry, bytes: usize) {
        let mut recent = self.recent.lock();
        recent.lines.push_back((Arc::new(entry), bytes));
        recent.bytes += bytes;
        recent.evict_until(|recent| recent.lines.len() <= FOLLOW_LINES_MAX && recent.bytes <= FOLLOW_BYTES_MAX);
        drop(recent);
        self.written.send_replace(());
    }

    /// Subscribes from the next line on.
    pub(super) fn follow(&self) -> Follower {
        let written = self.written.subscribe();
        let recent = self.recent.lock();
        Follower { next: recent.first + recent.lines.len() as u64, recent: self.recent.clone(), written }
    }
}

impl Follower {
    /// The next event; `None` after the writer ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<FollowEvent> {
        loop {
            // Marked before the check, so that a line written after it counts as a change.
            self.written.mark_unchanged();
            if let Some(found) = self.take() {
                return Some(found);
            }
            self.written.changed().await.ok()?;
        }
    }

    fn take(&mut self) -> Option<FollowEvent> {
        let recent = self.recent.lock();
        let missed = recent.first.saturating_sub(self.next);
        if missed > 0 {
            self.next = recent.first;
            return Some(FollowEvent::Missed(missed));
        }
        let at = usize::try_from(self.next - recent.first).ok()?;
        let (entry, _) = recent.lines.get(at)?;
        self.next += 1;
        Some(FollowEvent::Entry(entry.clone()))
    }
}

impl RecentLines {
    fn evict_until(&mut self, is_enough: impl Fn(&Self) -> bool) {
        while !is_enough(self)
            && let Some((_, bytes)) = self.lines.pop_front()
        {
            self.bytes -= bytes;
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::line;

    fn push(feed: &FollowBuffer, number: u64, bytes: usize) {
        feed.push(LogEntry::Line(line("hello/web", number, None, "x")), bytes);
    }

    async fn next(follower: &mut Follower) -> String {
        match follower.next().await {
            Some(FollowEvent::Entry(entry)) => match &*entry {
                LogEntry::Line(line) => format!("line {}", line.at.0.0),
                other => panic!("{other:?}"),
            },
            Some(FollowEvent::Missed(lines)) => format!("missed {lines}"),
            None => "end".to_owned(),
        }
    }

    #[tokio::test]
    async fn a_follower_receives_every_line_since_it_subscribed() {
        let feed = FollowBuffer::default();
        assert!(!feed.is_followed());
        let mut first = feed.follow();
        push(&feed, 1, 1);
        let mut second = feed.follow();
        push(&feed, 2, 1);
        assert!(feed.is_followed());
        assert_eq!([next(&mut first).await, next(&mut first).await, next(&mut second).await], ["line 1", "line 2", "line 2"]);
        let (waited, ()) = tokio::join!(next(&mut first), async { push(&feed, 3, 1) });
        assert_eq!(waited, "line 3");
        drop(first);
        push(&feed, 4, 1);
        drop(feed);
        assert_eq!([next(&mut second).await, next(&mut second).await, next(&mut second).await], ["line 3", "line 4", "end"]);
    }

    #[tokio::test]
    async fn a_lagging_follower_misses_lines_beyond_the_limit() {
        let feed = FollowBuffer::default();
        let mut follower = feed.follow();
        let most = FOLLOW_LINES_MAX as u64;
        (0..most + 5).for_each(|number| push(&feed, number, 1));
        assert_eq!([next(&mut follower).await, next(&mut follower).await], ["missed 5", "line 5"]);
        (0..10).for_each(|number| push(&feed, number, FOLLOW_BYTES_MAX / 4));
        assert_eq!([next(&mut follower).await, next(&mut follower).await], [format!("missed {}", most - 1 + 6), "line 6".to_owned()]);
        drop(follower);
        assert!(!feed.is_followed());
        let recent = feed.recent.lock();
        assert_eq!((recent.lines.len(), recent.bytes), (0, 0));
    }
}
