//! Calls about Queues and their messages.

use http::Method;
use model::{
    id::{Name, ObjectId},
    queue::TopicId,
};

use super::{
    error::ClientError,
    public_api::{Client, in_namespace},
    query,
};
use crate::v1::{
    DeleteStoreQuery, List, MessageCount, MessageList, MessageQuery, PublishAnswer, PublishRequest, QueueView, RetryRequest, WriteAnswer,
};

impl Client {
    /// All Queues, or those of one namespace.
    pub async fn queues(&self, namespace: Option<&Name>) -> Result<List<QueueView>, ClientError> {
        self.get(&in_namespace("/v1/queues", namespace)).await
    }

    /// One Queue.
    pub async fn queue(&self, id: &ObjectId) -> Result<QueueView, ClientError> {
        self.get(&queue_path(id)).await
    }

    /// Deletes a Queue.
    pub async fn delete_queue(&self, id: &ObjectId, how: &DeleteStoreQuery) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &query::append(&queue_path(id), how), None).await
    }

    /// A page of the messages of a topic. They stay in it.
    pub async fn topic_messages(&self, topic: &TopicId, question: &MessageQuery) -> Result<MessageList, ClientError> {
        self.get(&query::append(&messages_path(topic), question)).await
    }

    /// Publishes a message.
    pub async fn publish(&self, topic: &TopicId, message: &PublishRequest) -> Result<PublishAnswer, ClientError> {
        self.post(&messages_path(topic), message).await
    }

    /// Gives failed messages or dead letters back to the consumers that failed on them.
    pub async fn retry_messages(&self, topic: &TopicId, request: &RetryRequest) -> Result<MessageCount, ClientError> {
        self.post(&format!("{}/retry", messages_path(topic)), request).await
    }

    /// Deletes the failed messages of a topic.
    pub async fn purge_failed_messages(&self, topic: &TopicId) -> Result<MessageCount, ClientError> {
        self.call(Method::DELETE, &format!("{}/failed", messages_path(topic)), None).await
    }

    /// Deletes all messages of a topic.
    pub async fn purge_topic(&self, topic: &TopicId) -> Result<MessageCount, ClientError> {
        self.call(Method::DELETE, &messages_path(topic), None).await
    }
}

fn queue_path(id: &ObjectId) -> String {
    format!("/v1/namespaces/{}/queues/{}", id.namespace, id.name)
}

fn messages_path(topic: &TopicId) -> String {
    format!("{}/topics/{}/messages", queue_path(&topic.queue), topic.topic)
}
