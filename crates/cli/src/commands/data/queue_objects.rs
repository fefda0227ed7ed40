//! Lists and describes queues for `shoal get` and `shoal describe`.

use std::fmt::Write as _;

use api::v1::QueueView;
use model::{
    id::{ObjectId, Timestamp},
    kinds::Kind,
    manifest,
    provider::Provider,
    queue::{Queue, QueueSpec, Topic},
};
use serde_json::{Value, json};

use crate::{
    commands::{
        cluster::resources::{self, parse_name},
        list_query::ListQuery,
    },
    failure::Failure,
    output::{age::age, format::Listing, queues as views, table::indented, views::TableShape},
    session::Session,
};

/// # Errors
/// E0402 when the named queue does not exist.
pub async fn list(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut queues = match &query.name {
        Some(name) => vec![find(name, session).await?],
        None => session.client().await?.queues(resources::namespace_filter(query, session).as_ref()).await?.items,
    };
    queues.retain(|queue| query.selects(&queue.about.labels));
    let names = queues.iter().map(|queue| format!("queue/{}", queue.name)).collect();
    Ok(Listing {
        table: views::queues(&queues, query.shape),
        objects: queues.iter().map(object).collect(),
        names,
        single: query.name.is_some(),
    })
}

pub async fn find(name: &str, session: &Session) -> Result<QueueView, Failure> {
    Ok(session.client().await?.queue(&ObjectId { namespace: session.namespace(), name: parse_name(Kind::Queue, name)? }).await?)
}

/// A Queue in the form in which it can be applied again.
fn object(queue: &QueueView) -> Value {
    let topics = queue.topics.iter().map(|topic| (topic.name.clone(), Topic { retention: topic.retention, max_bytes: topic.max_bytes }));
    let metadata = resources::metadata((&queue.namespace, &queue.name), &queue.about, queue.version);
    let provider = queue.provider.as_ref().map(|view| Provider { url: view.url.clone(), secret: view.secret.clone() });
    let mut object = manifest::queue_to_value(&Queue { metadata, spec: QueueSpec { topics: topics.collect(), provider } });
    object["status"] =
        json!({"topics": queue.topics, "storage": queue.storage, "createdAt": queue.created_at, "changedAt": queue.changed_at});
    if let Some(provider) = &queue.provider {
        object["status"]["provider"] = json!(provider);
    }
    object
}

pub async fn describe(name: &str, session: &Session, now: Timestamp) -> Result<String, Failure> {
    let queue = find(name, session).await?;
    let mut text = resources::header(&queue.name, &queue.namespace);
    let _ = writeln!(text, "Created:     {} ({} ago)", queue.created_at, age(queue.created_at.0, now));
    let _ = writeln!(text, "Copies:      {}", crate::output::stores::copies(queue.storage.as_ref(), queue.provider.as_ref()));
    let _ = write!(text, "\nTopics:\n{}", indented(&views::topics(&[queue], TableShape::plain(now)).render(None)));
    Ok(text)
}
