//! Tables of queues and of their messages.

use api::v1::{MessageView, QueueView};
use model::{
    id::{AppId, Timestamp},
    quantity::Bytes,
};

use super::{
    age::age,
    sanitize::sanitize_line,
    stores::{count, servers, size, status},
    table::Table,
    views::TableShape,
};

/// Characters of a body in a table.
const BODY_CHARACTERS: usize = 60;

/// One row per queue.
pub fn queues(queues: &[QueueView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "status", "topics", "messages", "size", "age"], &["leader", "voters"]);
    for queue in queues {
        let names: Vec<&str> = queue.topics.iter().map(|topic| topic.name.as_str()).collect();
        let usual = [
            queue.name.to_string(),
            status(queue.storage.as_ref(), queue.provider.as_ref()),
            names.join(","),
            count(queue.topics.iter().map(|topic| topic.messages).sum()),
            size(queue.topics.iter().map(|topic| topic.bytes).sum(), Bytes(queue.topics.iter().map(|topic| topic.max_bytes.0).sum())),
            age(queue.created_at.0, shape.now),
        ];
        shape.row(&mut table, Some(&id(queue)), usual, servers(queue.storage.as_ref()));
    }
    table
}

/// One row per consumer of a topic, or one for a topic without any.
pub fn topics(queues: &[QueueView], shape: TableShape) -> Table {
    let wide = ["retention", "published", "handled", "retried", "dead-lettered", "dropped", "expired", "purged", "redriven", "replayed"];
    let mut table = shape.table(&["topic", "status", "messages", "size", "failed", "consumer", "lag", "delayed"], &wide);
    for (queue, topic) in queues.iter().flat_map(|queue| queue.topics.iter().map(move |topic| (queue, topic))) {
        for consumer in topic.consumers.iter().map(Some).chain(topic.consumers.is_empty().then_some(None)) {
            let usual = [
                format!("{}/{}", queue.name, topic.name),
                status(queue.storage.as_ref(), queue.provider.as_ref()),
                count(topic.messages),
                size(topic.bytes, topic.max_bytes),
                count(topic.failed_messages()),
                consumer.map_or_else(|| "-".to_owned(), |consumer| sanitize_line(&consumer.component)),
                count(consumer.map(|consumer| consumer.lag)),
                count(consumer.map(|consumer| consumer.delayed)),
            ];
            let total = |name: &str| count(topic.messages.map(|_| topic.totals.get(name).copied().unwrap_or(0)));
            let retention = topic.retention.map_or_else(|| "-".to_owned(), |retention| retention.to_string());
            let wide = [
                retention,
                total("published"),
                total("handled"),
                total("retried"),
                total("deadLettered"),
                total("dropped"),
                total("expired"),
                total("purged"),
                total("redriven"),
                total("replayed"),
            ];
            shape.row(&mut table, Some(&id(queue)), usual, wide);
        }
    }
    table
}

/// With the columns of dead letters if there is one.
pub fn messages(messages: &[MessageView], now: Timestamp) -> Table {
    let has_dead_letters = messages.iter().any(|message| message.dead_letter.is_some());
    let failure: &[&str] = if has_dead_letters { &["consumer", "attempts", "reason"] } else { &[] };
    let mut table = Table::new(["id", "age", "size"].iter().chain(failure).chain(&["body"]).copied());
    for message in messages {
        let failure = match &message.dead_letter {
            Some(origin) => vec![sanitize_line(&origin.consumer), origin.attempts.to_string(), shortened(&origin.reason)],
            None => vec!["-".to_owned(); failure.len()],
        };
        let body = message.body.as_deref().map_or_else(|| "(binary)".to_owned(), shortened);
        table.row(
            [message.id.to_string(), age(message.published_at.0, now), message.size.to_string()].into_iter().chain(failure).chain([body]),
        );
    }
    table
}

fn shortened(text: &str) -> String {
    let start: String = text.trim_end().chars().take(BODY_CHARACTERS).collect();
    format!("{}{}", sanitize_line(&start), if start.len() < text.trim_end().len() { "…" } else { "" })
}

fn id(queue: &QueueView) -> AppId {
    AppId { namespace: queue.namespace.clone(), name: queue.name.clone() }
}
