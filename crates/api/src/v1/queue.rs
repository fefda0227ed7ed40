//! Views and requests for Queues and their messages.

use std::collections::BTreeMap;

use model::{
    id::{Index, Name},
    quantity::{Bytes, Millis},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    objects::About,
    store::{ProviderView, StorageStatus},
};
use crate::time::Time;

/// Topics of messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueView {
    /// Its namespace.
    #[schema(value_type = String)]
    pub namespace: Name,
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its metadata.
    #[serde(flatten)]
    pub about: About,
    /// Its topics, in order of name.
    pub topics: Vec<TopicView>,
    /// The servers that hold the messages. Missing while no majority of them answers, with a `provider`, and in watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// The database that holds the data in place of the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderView>,
    /// Its version, for conditional writes.
    #[schema(value_type = u64)]
    pub version: Index,
    /// When it was first written.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When it last changed.
    #[schema(value_type = String, format = DateTime)]
    pub changed_at: Time,
}

/// A topic of a Queue. Its counts are missing when `storage` is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// The age at which a message is deleted, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub retention: Option<Millis>,
    /// The size limit in bytes.
    #[schema(value_type = u64)]
    pub max_bytes: Bytes,
    /// The messages it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// Their bytes, as counted against `maxBytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The failed messages that it keeps beside them. Missing if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<FailedView>,
    /// Messages since it was created: `published`, `handled`, `retried`, `deadLettered`, `dropped` and `expired`; `purged`, `redriven`
    /// and `replayed` if there are any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub totals: BTreeMap<String, u64>,
    /// The components that get its messages.
    #[serde(default)]
    pub consumers: Vec<ConsumerView>,
}

impl TopicView {
    /// Its failed messages. None if the counts are missing.
    pub fn failed_messages(&self) -> Option<u64> {
        self.messages.map(|_| self.failed.as_ref().map_or(0, |failed| failed.messages))
    }

    /// Its messages, including the failed ones. None if the counts are missing.
    pub fn all_messages(&self) -> Option<u64> {
        Some(self.messages? + self.failed_messages()?)
    }
}

/// The failed messages of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailedView {
    /// Their number.
    pub messages: u64,
    /// Their bytes. Above `maxBytes` of the topic, the oldest are deleted.
    pub bytes: u64,
    /// When the oldest expires.
    #[schema(value_type = String, format = DateTime)]
    pub next_expiry_at: Time,
}

/// A component that consumes a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerView {
    /// `APP/COMPONENT`.
    pub component: String,
    /// Messages that are due and that it has not handled, also those in flight.
    pub lag: u64,
    /// Messages that wait for their delay or for a retry.
    pub delayed: u64,
}

/// Which messages of a topic are listed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MessageQuery {
    /// Only messages with a higher id.
    pub after: Option<u64>,
    /// Messages per page, at most 1,000.
    pub limit: Option<u32>,
    /// List the failed messages in place of the others.
    pub failed: Option<bool>,
}

/// A page of messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageList {
    /// The oldest first.
    pub items: Vec<MessageView>,
    /// Whether the topic has later ones.
    pub more: bool,
}

/// A message that a topic holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MessageView {
    /// Grows within its topic.
    pub id: u64,
    /// When the topic got it.
    #[schema(value_type = String, format = DateTime)]
    pub published_at: Time,
    /// The end of its delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub due_at: Option<Time>,
    /// The headers that its consumers get from its publisher.
    pub headers: BTreeMap<String, String>,
    /// Bytes of its body.
    pub size: u64,
    /// A body that is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// Any other body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// Present for a message that failed, here or in another topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<DeadLetterView>,
}

/// Where and why a message failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterView {
    /// Its topic; missing if that was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub topic: Option<Name>,
    /// Its id there.
    pub id: u64,
    /// `APP/COMPONENT`.
    pub consumer: String,
    /// How often it was delivered.
    pub attempts: u32,
    /// The last status, and the start of its body.
    pub reason: String,
}

/// A message to publish.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PublishRequest {
    /// The body as text.
    pub body: Option<String>,
    /// Or as bytes.
    pub body_base64: Option<String>,
    /// `content-type`, `content-encoding`, `traceparent`, `tracestate`, and CloudEvents attributes such as `ce-type` and `ce-id`.
    pub headers: BTreeMap<String, String>,
    /// Milliseconds until it is delivered.
    pub delay_ms: u64,
    /// A message with the same key is dropped for two minutes. If omitted, the `Idempotency-Key` of the request is used.
    pub key: Option<String>,
}

/// A published message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishAnswer {
    /// Its id.
    pub id: u64,
    /// The topic had a message with this key; `id` identifies that message.
    pub duplicate: bool,
}

/// Which failed messages or dead letters go back to their consumers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetryRequest {
    /// At most 256 ids.
    pub ids: Vec<u64>,
    /// The consumer that gets them, as `APP/COMPONENT`. By default, each message goes to the consumer that failed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// How many messages a request has moved or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageCount {
    /// The number.
    pub messages: u64,
}
