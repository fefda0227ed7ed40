//! Clients that publish to a topic without consumers, and the check that every server has each acknowledged message exactly once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use http::Method;
use serde_json::{Value, json};
use tokio::{
    sync::{OwnedRwLockWriteGuard, RwLock, watch},
    task::JoinSet,
};

use crate::{clients::PAUSE, eventually, queue::MESSAGES, session::Session};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The ID of a message, and its unique body.
type Message = (u64, String);

/// One publisher per server, for the topic `orders` of [`crate::queue::QUEUE`].
pub struct Publishers {
    servers: Vec<String>,
    acknowledged: watch::Sender<Vec<Message>>,
    /// Each call holds a read lock.
    activity: Arc<RwLock<()>>,
    running: JoinSet<()>,
}

impl Publishers {
    /// `servers` has the API addresses.
    pub fn start(servers: Vec<String>) -> Self {
        let acknowledged = watch::Sender::new(Vec::new());
        let activity = Arc::new(RwLock::new(()));
        let mut running = JoinSet::new();
        for (publisher, server) in servers.iter().enumerate() {
            let (mut session, acknowledged, activity) = (Session::new(server), acknowledged.clone(), activity.clone());
            running.spawn(async move {
                for number in 0..u64::MAX {
                    tokio::time::sleep(2 * PAUSE).await;
                    let _active = activity.read().await;
                    let body = format!("{publisher}-{number}");
                    if let Some(id) = publish(&mut session, &body).await {
                        acknowledged.send_modify(|messages| messages.push((id, body)));
                    }
                }
            });
        }
        Self { servers, acknowledged, activity, running }
    }

    /// Waits until `more` further messages are acknowledged.
    pub async fn acknowledged(&self, more: usize) {
        let goal = self.acknowledged.borrow().len() + more;
        eventually("more acknowledged messages", || async { (self.acknowledged.borrow().len() >= goal).then_some(()) }).await;
    }

    /// Waits for the calls in flight. No call starts until the guard is dropped.
    pub async fn suspend(&self) -> OwnedRwLockWriteGuard<()> {
        self.activity.clone().write_owned().await
    }

    /// Stops the publishers, and panics if any server has lost or duplicated a message.
    pub async fn finish(mut self) {
        self.running.shutdown().await;
        let acknowledged = self.acknowledged.borrow().clone();
        for server in &self.servers {
            let stored = eventually("the messages of the topic", || stored_messages(server)).await;
            check(&acknowledged, &stored).unwrap_or_else(|violation| panic!("the Queue on {server}: {violation}"));
        }
        println!("{} messages acknowledged: none lost or duplicated", acknowledged.len());
    }
}

/// Returns the ID if the message is acknowledged.
async fn publish(session: &mut Session, body: &str) -> Option<u64> {
    let (_, response) = session.call(Method::POST, MESSAGES, Some(json!({"body": body})), "", CALL_TIMEOUT).await.ok()?;
    serde_json::from_slice::<Value>(&response).ok()?["id"].as_u64()
}

/// A server lists messages from its own copy, after it has caught up with the leader.
async fn stored_messages(server: &str) -> Option<BTreeMap<u64, String>> {
    let mut session = Session::new(server);
    let mut messages = BTreeMap::new();
    loop {
        let after = messages.last_key_value().map_or(0, |(id, _)| *id);
        let page = session.get_json(&format!("{MESSAGES}?after={after}"), CALL_TIMEOUT).await?;
        for item in page["items"].as_array()? {
            messages.insert(item["id"].as_u64()?, item["body"].as_str()?.to_owned());
        }
        if page["more"] != true {
            return Some(messages);
        }
    }
}

/// A message without an acknowledgment may be stored or missing.
fn check(acknowledged: &[Message], stored: &BTreeMap<u64, String>) -> Result<(), String> {
    if let Some((id, body)) = acknowledged.iter().find(|(id, body)| stored.get(id) != Some(body)) {
        return Err(format!("message {id} (`{body}`) is lost"));
    }
    let mut seen = BTreeSet::new();
    stored.values().find(|body| !seen.insert(*body)).map_or(Ok(()), |body| Err(format!("`{body}` is stored twice")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_missing_overwritten_and_duplicated_messages() {
        let messages = |bodies: &'static str| (1..).zip(bodies.chars().map(String::from));
        let acknowledged: Vec<Message> = messages("ab").collect();
        for (stored, expected) in [
            ("ab", None),
            ("abc", None),
            ("a", Some("message 2 (`b`) is lost")),
            ("ac", Some("message 2 (`b`) is lost")),
            ("aba", Some("`a` is stored twice")),
        ] {
            assert_eq!(check(&acknowledged, &messages(stored).collect()).err().as_deref(), expected, "{stored}");
        }
    }
}
