//! Lists that grow with the cluster, read in pages. Objects that change between two pages may be missing or outdated.

use std::num::NonZeroUsize;

use model::id::{AppId, Name};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{error::ClientError, public_api::Client, query};
use crate::v1::{AppView, InstanceQuery, InstanceView, List, NodeQuery, NodeView, Page};

/// Instances in one page: usually 3 MB.
const INSTANCES_PER_PAGE: usize = 10_000;

/// Nodes in one page: with 4 KiB of labels each they stay below the limit of a response.
const NODES_PER_PAGE: usize = 2_000;

impl Client {
    /// One page of [`Self::apps`], without the instances that are ready and serve the desired revision.
    pub async fn app_summaries(
        &self,
        namespace: Option<&Name>,
        selector: Option<&str>,
        after: Option<&AppId>,
    ) -> Result<List<AppView>, ClientError> {
        self.get(&query::append("/v1/apps?summary=true", &json!({"namespace": namespace, "selector": selector, "after": after}))).await
    }

    /// One page of [`Self::apps`].
    pub async fn apps_after(&self, namespace: Option<&Name>, after: Option<&AppId>) -> Result<List<AppView>, ClientError> {
        self.get(&query::append("/v1/apps", &json!({"namespace": namespace, "after": after}))).await
    }

    /// All instances, or those of one namespace.
    pub async fn instances(&self, namespace: Option<&Name>) -> Result<List<InstanceView>, ClientError> {
        self.instances_where(InstanceQuery { namespace: namespace.cloned(), ..InstanceQuery::default() }).await
    }

    /// The instances on the node with the name `node`.
    pub async fn instances_on(&self, node: &str) -> Result<Vec<InstanceView>, ClientError> {
        Ok(self.instances_where(InstanceQuery { node: Some(node.to_owned()), ..InstanceQuery::default() }).await?.items)
    }

    /// The number of all instances, or of those in one namespace.
    pub async fn instance_count(&self, namespace: Option<&Name>) -> Result<usize, ClientError> {
        let question = InstanceQuery { namespace: namespace.cloned(), limit: Some(NonZeroUsize::MIN), ..InstanceQuery::default() };
        let page: Page<InstanceView> = self.get(&query::append("/v1/instances", &question)).await?;
        Ok(page.total.unwrap_or(page.items.len()))
    }

    /// All nodes.
    pub async fn nodes(&self) -> Result<List<NodeView>, ClientError> {
        self.join_pages(&query::append("/v1/nodes", &NodeQuery { limit: NonZeroUsize::new(NODES_PER_PAGE), after: None })).await
    }

    async fn instances_where(&self, question: InstanceQuery) -> Result<List<InstanceView>, ClientError> {
        let question = InstanceQuery { limit: NonZeroUsize::new(INSTANCES_PER_PAGE), ..question };
        self.join_pages(&query::append("/v1/instances", &question)).await
    }

    async fn join_pages<T: DeserializeOwned>(&self, path: &str) -> Result<List<T>, ClientError> {
        let Page { resource_version, mut items, mut next, .. } = self.get(path).await?;
        while let Some(after) = next {
            let page: Page<T> = self.get(&query::append(path, &json!({"after": after}))).await?;
            items.extend(page.items);
            next = page.next;
        }
        Ok(List { resource_version, items, next: None })
    }
}
