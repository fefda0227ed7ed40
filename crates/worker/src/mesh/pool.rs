//! The connections to one other node, and which of them carries a request. Owns the count of their streams, because
//! hyper queues requests on a full connection without an error, and the memory that unread responses may take.
//!
//! HTTP/2 sets the stream window per connection. So a bounded number of responses use connections with a large window, and all
//! others share connections with a small one.
//!
//! One task, and therefore one core, encrypts all streams of a connection. A machine with many cores spreads its requests over several
//! connections, called lanes, but only under load, because requests on one connection share their writes.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use antidote::Mutex;
use gateway::Target;
use http::{HeaderMap, header};
use model::id::ComponentId;

use crate::limits::{
    HOP_CONNECTIONS_MAX, HOP_CORES_PER_LANE, HOP_LANES_MAX, HOP_LARGE_WINDOW_BYTES, HOP_LARGE_WINDOWS_MAX,
    HOP_LARGE_WINDOWS_PER_COMPONENT_MAX, HOP_SMALL_WINDOW_BYTES, HOP_STREAMS_MAX, HOP_STREAMS_PER_LANE,
};

/// The connections to one node, each opened by its first request.
#[derive(Debug)]
pub struct NodePool<C> {
    connections: Mutex<Connections<C>>,
    lanes: usize,
}

/// Each [`Stream`] holds one reference to its connection, and the pool another.
#[derive(Debug)]
struct Connections<C> {
    large: Vec<Arc<C>>,
    small: Vec<Arc<C>>,
    /// Only their tunnels keep these connections open.
    tunnels: Vec<Weak<C>>,
}

/// Room for one request on a connection. Keeps the connection open, also when its node leaves the cluster.
#[derive(Debug)]
pub struct Stream<C> {
    connection: Arc<C>,
    _window: Option<LargeWindow>,
}

/// The large windows in use, towards all nodes together.
#[derive(Debug, Default)]
pub struct WindowBudget(Mutex<WindowCounts>);

#[derive(Debug, Default)]
struct WindowCounts {
    total: u32,
    by_component: HashMap<ComponentId, u32>,
}

/// The right of one response to a large window.
#[derive(Debug)]
pub struct LargeWindow {
    budget: Arc<WindowBudget>,
    target: Arc<Target>,
}

impl<C> NodePool<C> {
    /// For a machine with this number of cores.
    pub fn new(cores: usize) -> Self {
        let connections = Mutex::new(Connections { large: Vec::new(), small: Vec::new(), tunnels: Vec::new() });
        Self { connections, lanes: (cores / HOP_CORES_PER_LANE).clamp(1, HOP_LANES_MAX) }
    }

    /// Room on the first connection that has some, so that later ones become idle and close. `open` makes a connection
    /// with a stream window of so many bytes. `None` when all connections are full.
    pub fn stream(&self, window: Option<LargeWindow>, open: impl FnOnce(u32) -> C) -> Option<Stream<C>> {
        let mut connections = self.connections.lock();
        let (group, window_bytes) = if window.is_some() {
            (&mut connections.large, HOP_LARGE_WINDOW_BYTES)
        } else {
            (&mut connections.small, HOP_SMALL_WINDOW_BYTES)
        };
        let place = choose(group.iter().map(|connection| Arc::strong_count(connection) - 1), self.lanes)?;
        if place == group.len() {
            group.push(Arc::new(open(window_bytes)));
        }
        Some(Stream { connection: group[place].clone(), _window: window })
    }

    /// Room for a tunnel, on a connection that carries no requests. The gateway limits the number of tunnels.
    pub fn tunnel_stream(&self, open: impl FnOnce() -> C) -> Stream<C> {
        let mut connections = self.connections.lock();
        connections.tunnels.retain(|connection| connection.strong_count() > 0);
        let free =
            connections.tunnels.iter().filter(|connection| connection.strong_count() < HOP_STREAMS_MAX as usize).find_map(Weak::upgrade);
        let connection = free.unwrap_or_else(|| {
            let connection = Arc::new(open());
            connections.tunnels.push(Arc::downgrade(&connection));
            connection
        });
        Stream { connection, _window: None }
    }
}

/// The connection for a request, from the open streams of each. The place behind the last connection stands for a new one.
fn choose(streams: impl Iterator<Item = usize> + Clone, lanes: usize) -> Option<usize> {
    let all = streams.chain([0]).take(HOP_CONNECTIONS_MAX).enumerate().filter(|(_, streams)| *streams < HOP_STREAMS_MAX as usize);
    let within_lanes = all.clone().take_while(|(place, _)| *place < lanes);
    within_lanes.min_by_key(|(_, streams)| streams / HOP_STREAMS_PER_LANE).or_else(|| all.clone().next()).map(|(place, _)| place)
}

// A connection with the large window is never full.
const _: () = assert!(HOP_LARGE_WINDOWS_MAX <= HOP_STREAMS_MAX);

impl<C> Stream<C> {
    pub fn connection(&self) -> &C {
        &self.connection
    }
}

impl WindowBudget {
    /// A large window for a request with `headers`, if one is left. An event stream gets none: it would hold it for
    /// long, and sends little.
    pub fn take(self: &Arc<Self>, target: &Arc<Target>, headers: &HeaderMap) -> Option<LargeWindow> {
        if headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/event-stream")) {
            return None;
        }
        let mut counts = self.0.lock();
        if counts.total >= HOP_LARGE_WINDOWS_MAX {
            return None;
        }
        match counts.by_component.get_mut(&target.component) {
            Some(count) if *count >= HOP_LARGE_WINDOWS_PER_COMPONENT_MAX => return None,
            Some(count) => *count += 1,
            None => _ = counts.by_component.insert(target.component.clone(), 1),
        }
        counts.total += 1;
        Some(LargeWindow { budget: self.clone(), target: target.clone() })
    }
}

impl Drop for LargeWindow {
    fn drop(&mut self) {
        let mut counts = self.budget.0.lock();
        counts.total -= 1;
        match counts.by_component.get_mut(&self.target.component) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.by_component.remove(&self.target.component),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use gateway::EndpointLocation;
    use model::id::{NodeId, RevisionNumber};

    use super::*;

    fn target(app: u32) -> Arc<Target> {
        let component = format!("app{app}/web").parse().unwrap();
        Arc::new(Target { component, revision: RevisionNumber(1), location: EndpointLocation::Node(NodeId(2)) })
    }

    #[test]
    fn opens_another_connection_when_one_is_full_and_refuses_after_the_last() {
        let pool = NodePool::new(2);
        let opened = Cell::new(0);
        let next = || pool.stream(None, |_| opened.replace(opened.get() + 1));
        let per_connection = HOP_STREAMS_MAX as usize;
        let mut streams: Vec<_> = std::iter::from_fn(next).collect();
        assert_eq!(streams.len(), HOP_CONNECTIONS_MAX * per_connection);
        assert!(streams.iter().enumerate().all(|(at, stream)| *stream.connection() == at / per_connection));
        let window = Arc::<WindowBudget>::default().take(&target(1), &HeaderMap::new());
        assert!(pool.stream(window, |_| usize::MAX).is_some(), "another component still has room");
        streams.pop();
        streams.swap_remove(0);
        assert_eq!(next().map(|stream| *stream.connection()), Some(0));
    }

    #[test]
    fn a_machine_with_many_cores_uses_more_connections_only_under_load() {
        for (cores, requests, expected) in
            [(2, 200, &[200][..]), (16, 16, &[16]), (16, 40, &[16, 16, 8]), (16, 128, &[32; 4]), (128, 256, &[32; HOP_LANES_MAX])]
        {
            let (pool, opened) = (NodePool::new(cores), Cell::new(0));
            let streams: Vec<_> = (0..requests).filter_map(|_| pool.stream(None, |_| opened.replace(opened.get() + 1))).collect();
            let on = |connection| streams.iter().filter(|stream| *stream.connection() == connection).count();
            assert_eq!((0..opened.get()).map(on).collect::<Vec<_>>(), expected, "{cores} cores");
        }
    }

    #[test]
    fn bounds_large_windows_per_component_and_in_all() {
        let budget = Arc::<WindowBudget>::default();
        let pool = NodePool::new(2);
        let stream = |app, headers: &HeaderMap| pool.stream(budget.take(&target(app), headers), |window| window).unwrap();
        let large = |streams: &[Stream<u32>]| streams.iter().filter(|stream| *stream.connection() == HOP_LARGE_WINDOW_BYTES).count();
        let plain = HeaderMap::new();
        let events = HeaderMap::from_iter([(header::ACCEPT, "text/event-stream".parse().unwrap())]);
        assert_eq!(*stream(0, &events).connection(), HOP_SMALL_WINDOW_BYTES);
        let mut streams: Vec<_> = (0..1_000).map(|_| stream(0, &plain)).collect();
        assert_eq!(large(&streams), HOP_LARGE_WINDOWS_PER_COMPONENT_MAX as usize);
        streams.extend((1..1_000).map(|app| stream(app, &plain)));
        assert_eq!(large(&streams), HOP_LARGE_WINDOWS_MAX as usize);
        drop(streams);
        assert!(budget.0.lock().by_component.is_empty());
        assert_eq!(*stream(0, &plain).connection(), HOP_LARGE_WINDOW_BYTES);
    }
}
