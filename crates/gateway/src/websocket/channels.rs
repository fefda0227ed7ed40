//! The sockets of this node and the channels that they have subscribed to. Owns broadcasts and their form between nodes; must never
//! wait or touch a socket.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use antidote::{Mutex, MutexGuard};
use bytes::Bytes;
use data_encoding::BASE64;
use model::id::AppId;
use serde::{Deserialize, Serialize};

use super::{
    outbox::{Outbox, Payload},
    tunnel_counts::TunnelCounts,
};
use crate::limits::{CHANNEL_NAME_BYTES_MAX, Limits, SOCKET_CHANNELS_MAX, SOCKETS_MAX};

/// A message for all sockets of an app that have subscribed to a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broadcast {
    /// Channels of different apps have nothing in common.
    pub app: AppId,
    /// See [`is_channel`].
    pub channel: String,
    /// The message.
    pub payload: Payload,
}

/// A [`Broadcast`] between nodes.
#[derive(Serialize, Deserialize)]
struct WireBroadcast {
    app: AppId,
    channel: String,
    text: bool,
    /// In base64.
    data: String,
}

#[derive(Debug, Default)]
pub(crate) struct Sockets {
    registry: Mutex<Registry>,
    /// Of all messages that wait; one for many sockets counts once.
    unsent_bytes: Arc<AtomicUsize>,
    /// The limit for each direction; 0 until it is set.
    buffer_bytes_max: AtomicUsize,
    /// Of the large messages of all clients.
    pub(crate) received_bytes: Arc<AtomicUsize>,
    pub(crate) counts: SocketCounts,
    pub(crate) tunnels: TunnelCounts,
}

/// For the metrics.
#[derive(Debug, Default)]
pub(crate) struct SocketCounts {
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
    pub(crate) broadcasts: AtomicU64,
    /// By close code.
    pub(crate) closed: Mutex<std::collections::BTreeMap<u16, u64>>,
}

#[derive(Debug, Default)]
struct Registry {
    sockets: Subscribers,
    next_number: u64,
    apps: HashMap<AppId, HashMap<Box<str>, Subscribers>>,
}

/// By the number of the socket.
type Subscribers = HashMap<u64, Arc<Outbox>>;

/// The place of one socket, with its subscriptions. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct Subscriber {
    sockets: Arc<Sockets>,
    number: u64,
    pub(crate) app: AppId,
    pub(crate) outbox: Arc<Outbox>,
    /// The first is its id.
    channels: Vec<Box<str>>,
}

/// Counts a payload until the last socket has sent it.
struct Counted(Bytes, Arc<AtomicUsize>);

/// Whether `name` can name a channel: it fits into a path and into a list in a header.
pub fn is_channel(name: &str) -> bool {
    (1..=CHANNEL_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@/%~".contains(&byte))
}

/// The body of a request that carries `broadcasts` to another node.
pub fn encode_broadcasts<'a>(broadcasts: impl Iterator<Item = &'a Broadcast>) -> Vec<u8> {
    let wire = |one: &Broadcast| WireBroadcast {
        app: one.app.clone(),
        channel: one.channel.clone(),
        text: one.payload.is_text,
        data: BASE64.encode(&one.payload.bytes),
    };
    serde_json::to_vec(&broadcasts.map(wire).collect::<Vec<_>>()).expect("broadcasts have string keys only")
}

pub(crate) fn decode_broadcasts(body: &[u8]) -> Option<Vec<Broadcast>> {
    let broadcast = |WireBroadcast { app, channel, text, data }| {
        let bytes = Bytes::from(BASE64.decode(data.as_bytes()).ok()?);
        Some(Broadcast { app, channel, payload: Payload { is_text: text && std::str::from_utf8(&bytes).is_ok(), bytes } })
    };
    serde_json::from_slice::<Vec<WireBroadcast>>(body).ok()?.into_iter().map(broadcast).collect()
}

impl Sockets {
    /// Adds a socket of `app`, which gets the channel `id`; `None` when this node has the most.
    pub(crate) fn add(self: &Arc<Self>, app: AppId, id: &str) -> Option<Subscriber> {
        let mut registry = self.lock();
        if registry.sockets.len() >= SOCKETS_MAX {
            return None;
        }
        let (number, outbox) = (registry.next_number, Arc::<Outbox>::default());
        registry.next_number += 1;
        registry.sockets.insert(number, outbox.clone());
        drop(registry);
        let mut subscriber = Subscriber { sockets: self.clone(), number, app, outbox, channels: Vec::new() };
        subscriber.subscribe(id);
        Some(subscriber)
    }

    /// The open sockets of this node.
    pub(crate) fn count(&self) -> usize {
        self.lock().sockets.len()
    }

    /// Queues a message for the subscribers on this node. Under one lock, so that all get concurrent broadcasts in the same order.
    pub(crate) fn broadcast(&self, broadcast: &Broadcast) {
        self.counts.broadcasts.fetch_add(1, Relaxed);
        let registry = self.lock();
        let Some(subscribers) = registry.apps.get(&broadcast.app).and_then(|channels| channels.get(broadcast.channel.as_str())) else {
            return;
        };
        let payload = self.counted(&registry, &broadcast.payload);
        subscribers.values().for_each(|outbox| outbox.push(payload.clone()));
    }

    pub(crate) fn set_buffer_bytes_max(&self, bytes: usize) {
        self.buffer_bytes_max.store(bytes, Relaxed);
    }

    pub(crate) fn buffer_bytes_max(&self) -> usize {
        match self.buffer_bytes_max.load(Relaxed) {
            0 => Limits::standard().buffer_bytes_max,
            bytes => bytes,
        }
    }

    /// `payload`, counted as unsent. Beyond the limit of the node the slowest sockets make room.
    fn counted(&self, registry: &Registry, payload: &Payload) -> Payload {
        let bytes = payload.bytes.len();
        let bytes_max = self.buffer_bytes_max();
        if self.unsent_bytes.fetch_add(bytes, Relaxed) + bytes > bytes_max {
            let mut slowest: Vec<_> =
                registry.sockets.values().map(|outbox| (outbox.bytes(), outbox)).filter(|(bytes, _)| *bytes > 0).collect();
            slowest.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
            let is_over = |_: &_| self.unsent_bytes.load(Relaxed) > bytes_max;
            slowest.into_iter().take_while(is_over).for_each(|(_, outbox)| outbox.overflow());
        }
        Payload { bytes: Bytes::from_owner(Counted(payload.bytes.clone(), self.unsent_bytes.clone())), is_text: payload.is_text }
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }
}

impl Subscriber {
    /// Queues a message for this socket alone.
    pub(crate) fn send(&self, payload: &Payload) {
        self.outbox.push(self.sockets.counted(&self.sockets.lock(), payload));
    }

    /// Returns false when it has the most channels.
    pub(crate) fn subscribe(&mut self, channel: &str) -> bool {
        if self.channels.iter().any(|known| **known == *channel) {
            return true;
        }
        if self.channels.len() > SOCKET_CHANNELS_MAX {
            return false;
        }
        self.channels.push(channel.into());
        let mut registry = self.sockets.lock();
        registry.apps.entry(self.app.clone()).or_default().entry(channel.into()).or_default().insert(self.number, self.outbox.clone());
        true
    }

    /// Its id stays.
    pub(crate) fn unsubscribe(&mut self, channel: &str) {
        if let Some(at) = self.channels.iter().position(|known| **known == *channel).filter(|at| *at > 0) {
            self.sockets.lock().leave(&self.app, &self.channels.swap_remove(at), self.number);
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let mut registry = self.sockets.lock();
        registry.sockets.remove(&self.number);
        self.channels.iter().for_each(|channel| registry.leave(&self.app, channel, self.number));
    }
}

impl Registry {
    fn leave(&mut self, app: &AppId, channel: &str, number: u64) {
        let Some(channels) = self.apps.get_mut(app) else { return };
        if channels.get_mut(channel).is_some_and(|subscribers| subscribers.remove(&number).is_some() && subscribers.is_empty()) {
            channels.remove(channel);
        }
        if channels.is_empty() {
            self.apps.remove(app);
        }
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broadcast(app: &str, channel: &str, bytes: Bytes) -> Broadcast {
        Broadcast { app: app.parse().expect("an app"), channel: channel.to_owned(), payload: Payload { bytes, is_text: false } }
    }

    #[test]
    fn delivers_within_one_app_and_forgets_closed_sockets() {
        let sockets = Arc::<Sockets>::default();
        let add = |app: &str, id: &str| sockets.add(app.parse().expect("an app"), id).expect("room");
        let mut all = [add("chat", "1"), add("chat", "2"), add("other", "3")];
        assert!(all.iter_mut().all(|socket| socket.subscribe("room")));
        all[1].unsubscribe("room");
        all[1].unsubscribe("2");
        let sent = [broadcast("chat", "room", vec![0xff; 36].into()), broadcast("chat", "2", vec![0; 136].into())];
        decode_broadcasts(&encode_broadcasts(sent.iter())).expect("its own form").iter().for_each(|one| sockets.broadcast(one));
        assert_eq!(all.each_ref().map(|socket| socket.outbox.bytes()), [100, 200, 0]);
        drop(all);
        assert!(sockets.lock().apps.is_empty() && sockets.count() == 0 && sockets.unsent_bytes.load(Relaxed) == 0);
    }

    #[test]
    fn the_slowest_sockets_make_room_on_a_full_node() {
        let (sockets, megabyte) = (Arc::<Sockets>::default(), Bytes::from(vec![0; 1 << 20]));
        let add = |id: usize| sockets.add("chat".parse().expect("an app"), &id.to_string()).expect("room");
        let all: Vec<Subscriber> = (0..300).map(add).collect();
        sockets.broadcast(&broadcast("chat", "0", "small".into()));
        (1..300).for_each(|id| sockets.broadcast(&broadcast("chat", &id.to_string(), megabyte.clone())));
        assert!(sockets.unsent_bytes.load(Relaxed) <= Limits::standard().buffer_bytes_max);
        assert_eq!((all[0].outbox.bytes(), all.iter().filter(|socket| socket.outbox.bytes() > 0).count()), (69, 256));
    }
}
