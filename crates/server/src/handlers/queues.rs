//! Queues and their messages in the API.

use std::sync::Arc;

use api::v1::{
    DeadLetterView, DeleteStoreQuery, List, MessageCount, MessageList, MessageQuery, MessageView, PublishAnswer, PublishRequest, QueueView,
    RetryRequest, WriteAnswer,
};
use axum::{
    Extension,
    extract::{Path, State},
};
use control::{
    admission::{caller::Caller, principal, store_access},
    views::{object_views, subscriptions},
};
use data_encoding::BASE64;
use model::{Code, data_parts::DataKind, queue::TopicId};
use state::QueueRecord;
use storage::{
    command::{FAILED_MESSAGES_SCHEMA, Written},
    limits::{PAGE_BYTES, PAGE_ITEMS_MAX},
    queue::{Message, NewMessage},
    wire::{Change, Target},
};

use super::{
    apps::Selection,
    stores::{delete_object, views_of},
    values::object_id,
};
use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{Json, JsonResponse, Query},
    limits::READ_BARRIER_MAX,
    stores::databases::patiently,
};

/// The namespace, the Queue and the topic.
type TopicPath = Path<(String, String, String)>;

pub(crate) async fn list(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> Result<JsonResponse<List<QueueView>>, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, selection.namespace)?;
    let state = context.state();
    let records = state.queues().filter(|record| namespace.as_ref().is_none_or(|namespace| record.id.namespace == *namespace));
    Ok(JsonResponse(List { resource_version: state.index(), items: views(&context, records.collect()).await, next: None }))
}

pub(crate) async fn read(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
) -> Result<JsonResponse<QueueView>, ApiError> {
    let id = object_id(&caller, names)?;
    let state = context.state();
    let view = views(&context, state.queue(&id).into_iter().collect()).await.pop();
    view.map(JsonResponse).ok_or_else(|| ApiError::not_found(&format!("queue `{id}`")))
}

async fn views(context: &ServerContext, records: Vec<&QueueRecord>) -> Vec<QueueView> {
    let provided = records.iter().map(|record| record.provided()).collect();
    views_of(context, provided, |position, stored| object_views::queue(records[position], stored)).await
}

pub(crate) async fn delete(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(query): Query<DeleteStoreQuery>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    delete_object(&context, &caller, (DataKind::Queue, object_id(&caller, names)?), query).await
}

pub(crate) async fn peek(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    path: TopicPath,
    Query(query): Query<MessageQuery>,
) -> Result<JsonResponse<MessageList>, ApiError> {
    let topic = topic_id(&caller, path)?;
    crate::current_state::wait(&context.replica, Some(&caller)).await?;
    let state = context.state();
    let settings = store_access::topic_settings(&state, &topic)?;
    let limit = query.limit.map_or(PAGE_ITEMS_MAX, |limit| PAGE_ITEMS_MAX.min(limit as usize));
    let (after, is_failed) = (query.after.unwrap_or(0), query.failed == Some(true));
    if let Some(located) = context.stores.member.databases.of_part(&state, settings.id).transpose()? {
        let (database, part) = (&located.open.database, located.part(settings.id));
        let (messages, more) = if is_failed {
            patiently(|| database.failed_messages(part, after, limit)).await?
        } else {
            patiently(|| database.messages(part, after, limit)).await?
        };
        let items = messages.iter().map(|(id, message)| message_view(*id, message, state.queue(&topic.queue))).collect();
        return Ok(JsonResponse(MessageList { items, more }));
    }
    let stored = context.stores.member.current_within(READ_BARRIER_MAX).await?.state();
    let mut page = MessageList { items: Vec::new(), more: false };
    let mut bytes = 0;
    let messages: Box<dyn Iterator<Item = _>> =
        if is_failed { Box::new(stored.0.failed_messages(settings.id, after)) } else { Box::new(stored.0.messages(settings.id, after)) };
    for (id, message) in messages {
        page.more = page.items.len() >= limit || bytes >= PAGE_BYTES as u64;
        if page.more {
            break;
        }
        bytes += message.bytes();
        page.items.push(message_view(id, message, state.queue(&topic.queue)));
    }
    Ok(JsonResponse(page))
}

fn message_view(id: u64, message: &Message, queue: Option<&QueueRecord>) -> MessageView {
    let text = str::from_utf8(&message.body).ok();
    MessageView {
        id,
        published_at: message.at.into(),
        due_at: message.due.map(Into::into),
        headers: message.published_headers().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        size: message.body.len() as u64,
        body: text.map(str::to_owned),
        body_base64: text.is_none().then(|| BASE64.encode(&message.body)),
        dead_letter: message.dead_letter.as_ref().map(|origin| DeadLetterView {
            topic: queue
                .into_iter()
                .flat_map(|queue| &queue.topics)
                .find(|(_, topic)| topic.id == origin.topic)
                .map(|(name, _)| name.clone()),
            id: origin.id,
            consumer: origin.consumer.clone(),
            attempts: origin.attempts,
            reason: origin.reason.clone(),
        }),
    }
}

pub(crate) async fn publish(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    path: TopicPath,
    Json(request): Json<PublishRequest>,
) -> Result<JsonResponse<PublishAnswer>, ApiError> {
    let topic = context.store_client.target(Target::Topic(topic_id(&caller, path)?));
    let body = match (request.body, request.body_base64) {
        (Some(_), Some(_)) => return Err(ApiError::new(Code::E0408, "a message has `body` or `bodyBase64`, not both", "")),
        (None, Some(text)) => {
            BASE64.decode(text.as_bytes()).map_err(|error| ApiError::new(Code::E0408, format!("`bodyBase64`: {error}"), ""))?
        }
        (text, None) => text.unwrap_or_default().into_bytes(),
    };
    let key = request.key.filter(|key| !key.is_empty());
    let key = key.or_else(|| caller.idempotency_key.as_ref().map(|key| format!("{:?} {key:?}", caller.principal.name)));
    let message = NewMessage {
        headers: NewMessage::stored_headers(request.headers.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value))),
        body: body.into(),
        delay_ms: request.delay_ms,
        key: key.map(|key| NewMessage::hash_key(key.as_bytes())),
    };
    let (id, duplicate) = topic.publish(message).await?;
    Ok(JsonResponse(PublishAnswer { id, duplicate }))
}

pub(crate) async fn retry(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    path: TopicPath,
    Json(RetryRequest { ids, to }): Json<RetryRequest>,
) -> Result<JsonResponse<MessageCount>, ApiError> {
    let (topic, state) = (topic_id(&caller, path)?, context.state());
    let leaving = subscriptions::leaving_consumers(&state, &topic.queue, &|revision| context.apps.get(revision));
    if let Some(consumer) = leaving.iter().find(|consumer| to.as_ref().is_none_or(|to| to == *consumer)) {
        let message = format!("a release removes the consumer `{consumer}`, which would never handle its messages");
        return Err(ApiError::new(Code::E0408, message, "retry when the release has ended, or name another consumer with --to"));
    }
    let change = match to {
        None => Change::Redrive { ids },
        Some(consumer) if state.has_schema(FAILED_MESSAGES_SCHEMA) => Change::RedriveTo { ids, consumer },
        Some(_) => {
            return Err(ApiError::new(Code::E0414, "a retry for another consumer needs 0.6 on every server", "upgrade every server"));
        }
    };
    change_messages(&context, topic, change).await
}

pub(crate) async fn purge(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    path: TopicPath,
) -> Result<JsonResponse<MessageCount>, ApiError> {
    change_messages(&context, topic_id(&caller, path)?, Change::Purge).await
}

pub(crate) async fn purge_failed(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    path: TopicPath,
) -> Result<JsonResponse<MessageCount>, ApiError> {
    let topic = topic_id(&caller, path)?;
    // Below that schema no topic keeps any.
    if !context.state().has_schema(FAILED_MESSAGES_SCHEMA) {
        return Ok(JsonResponse(MessageCount { messages: 0 }));
    }
    change_messages(&context, topic, Change::PurgeFailed).await
}

async fn change_messages(context: &ServerContext, topic: TopicId, change: Change) -> Result<JsonResponse<MessageCount>, ApiError> {
    let written = context.store_client.target(Target::Topic(topic)).change(change).await?;
    Ok(JsonResponse(MessageCount { messages: if let [Written::Messages { count }] = written[..] { count } else { 0 } }))
}

fn topic_id(caller: &Caller, Path((namespace, queue, topic)): TopicPath) -> Result<TopicId, ApiError> {
    let topic = topic.parse().map_err(|error: model::id::InvalidId| ApiError::new(Code::E0408, error.to_string(), ""))?;
    Ok(TopicId { queue: object_id(caller, (namespace, queue))?, topic })
}
