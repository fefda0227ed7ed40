//! Client methods for the cluster: members, tokens, configs, secrets, the audit log.

use http::Method;
use model::{
    Code,
    id::{Index, Name},
};

use super::{
    error::ClientError,
    public_api::{Client, in_namespace},
    query,
};
use crate::v1::{
    ApiTokenRequest, ApiTokenView, AuditQuery, AuditView, AuthorityView, AvailabilityRequest, CapacityView, ClusterView, ConfigRequest,
    ConfigView, JoinTokenRequest, JoinTokenView, List, MemberAnswer, NamespaceView, NewApiToken, NewJoinToken, Principal, SecretPatch,
    SecretRequest, SecretView, TransferRequest, WriteAnswer,
};

impl Client {
    /// The Raft group of servers.
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        self.get("/v1/cluster").await
    }

    /// How many nodes are missing, and which ones are not needed.
    /// For the node autoscaler: commands then wait for its machines.
    pub async fn capacity(&self) -> Result<CapacityView, ClientError> {
        self.get("/v1/capacity?autoscaler=true").await
    }

    /// The exposed and unreadable revisions, and the nodes that are too old.
    pub async fn findings(&self) -> Result<crate::v1::List<crate::v1::Finding>, ClientError> {
        self.get("/v1/findings").await
    }

    /// For a client of the `mesh.sock` of a worker.
    pub async fn worker_status(&self) -> Result<crate::mesh::WorkerStatus, ClientError> {
        self.get(crate::mesh::STATUS_PATH).await
    }

    /// Promotes the learner `node` to a voter.
    pub async fn promote_member(&self, node: &str) -> Result<MemberAnswer, ClientError> {
        self.call(Method::POST, &format!("/v1/members/{}/promote", query::escape(node)), None).await
    }

    /// Takes the vote of `node`, which stays a member.
    pub async fn demote_member(&self, node: &str) -> Result<MemberAnswer, ClientError> {
        self.call(Method::POST, &format!("/v1/members/{}/demote", query::escape(node)), None).await
    }

    /// Moves votes so that the cluster survives the loss of a region or a zone. The answer names the leader.
    pub async fn spread_votes(&self) -> Result<MemberAnswer, ClientError> {
        self.call(Method::POST, "/v1/cluster/spread", None).await
    }

    /// Removes the server `node` and its instances. `lost`: it will not return.
    pub async fn remove_member(&self, node: &str, lost: bool) -> Result<MemberAnswer, ClientError> {
        self.remove("members", node, lost).await
    }

    /// Removes the node and its instances. `lost`: it will not return.
    pub async fn remove_node(&self, node: &str, lost: bool) -> Result<MemberAnswer, ClientError> {
        self.remove("nodes", node, lost).await
    }

    /// Sets whether the scheduler may use the node.
    pub async fn set_availability(&self, node: &str, request: &AvailabilityRequest) -> Result<MemberAnswer, ClientError> {
        self.put(&format!("/v1/nodes/{}/availability", query::escape(node)), request).await
    }

    async fn remove(&self, list: &str, node: &str, lost: bool) -> Result<MemberAnswer, ClientError> {
        let lost = if lost { "?lost=true" } else { "" };
        self.call(Method::DELETE, &format!("/v1/{list}/{}{lost}", query::escape(node)), None).await
    }

    /// Transfers leadership to another member.
    pub async fn transfer_leadership(&self, request: &TransferRequest) -> Result<MemberAnswer, ClientError> {
        self.post("/v1/leader", request).await
    }

    /// The certificate authority of the nodes and the progress of its rotation.
    pub async fn authority(&self) -> Result<AuthorityView, ClientError> {
        self.get("/v1/authority").await
    }

    /// Starts a rotation of the authority.
    pub async fn rotate_authority(&self) -> Result<AuthorityView, ClientError> {
        self.call(Method::POST, "/v1/authority/rotate", None).await
    }

    /// Creates a join token.
    pub async fn create_join_token(&self, request: &JoinTokenRequest) -> Result<NewJoinToken, ClientError> {
        self.post("/v1/join-tokens", request).await
    }

    /// All valid join tokens.
    pub async fn join_tokens(&self) -> Result<List<JoinTokenView>, ClientError> {
        self.get("/v1/join-tokens").await
    }

    /// Revokes a join token.
    pub async fn revoke_join_token(&self, id: &str) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &format!("/v1/join-tokens/{}", query::escape(id)), None).await
    }

    /// Creates an API token.
    pub async fn create_token(&self, request: &ApiTokenRequest) -> Result<NewApiToken, ClientError> {
        self.post("/v1/tokens", request).await
    }

    /// All valid API tokens.
    pub async fn tokens(&self) -> Result<List<ApiTokenView>, ClientError> {
        self.get("/v1/tokens").await
    }

    /// Revokes an API token.
    pub async fn revoke_token(&self, id: &str) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &format!("/v1/tokens/{}", query::escape(id)), None).await
    }

    /// The caller as the server identifies it.
    pub async fn whoami(&self) -> Result<Principal, ClientError> {
        self.get("/v1/whoami").await
    }

    /// The audit log, oldest entry first.
    pub async fn audit(&self, question: &AuditQuery) -> Result<List<AuditView>, ClientError> {
        self.get(&query::append("/v1/audit", question)).await
    }

    /// All configs, or those of one namespace.
    pub async fn configs(&self, namespace: Option<&Name>) -> Result<List<ConfigView>, ClientError> {
        self.get(&in_namespace("/v1/configs", namespace)).await
    }

    /// One config.
    pub async fn config(&self, namespace: &Name, name: &Name) -> Result<ConfigView, ClientError> {
        self.get(&object_path(namespace, "configs", name)).await
    }

    /// Replaces all values of a config.
    pub async fn put_config(&self, namespace: &Name, name: &Name, request: &ConfigRequest) -> Result<WriteAnswer, ClientError> {
        self.put(&object_path(namespace, "configs", name), request).await
    }

    /// Deletes a config.
    pub async fn delete_config(&self, namespace: &Name, name: &Name, expect: Option<Index>) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &expecting(&object_path(namespace, "configs", name), expect), None).await
    }

    /// The Cluster object.
    pub async fn settings(&self) -> Result<crate::v1::SettingsView, ClientError> {
        self.get("/v1/settings").await
    }

    /// All namespaces with settings.
    pub async fn namespaces(&self) -> Result<List<NamespaceView>, ClientError> {
        self.get("/v1/namespaces").await
    }

    /// The settings of a namespace. `None` if it has none.
    pub async fn namespace(&self, name: &Name) -> Result<Option<NamespaceView>, ClientError> {
        match self.get(&format!("/v1/namespaces/{name}")).await {
            Err(error) if error.code() == Code::E0402 => Ok(None),
            other => other.map(Some),
        }
    }

    /// Deletes the settings of a namespace.
    pub async fn delete_namespace(&self, name: &Name, expect: Option<Index>) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &expecting(&format!("/v1/namespaces/{name}"), expect), None).await
    }

    /// All secrets without their values, or those of one namespace.
    pub async fn secrets(&self, namespace: Option<&Name>) -> Result<List<SecretView>, ClientError> {
        self.get(&in_namespace("/v1/secrets", namespace)).await
    }

    /// Replaces all values of a secret, as a new version.
    pub async fn put_secret(&self, namespace: &Name, name: &Name, request: &SecretRequest) -> Result<WriteAnswer, ClientError> {
        self.put(&object_path(namespace, "secrets", name), request).await
    }

    /// Sets and removes some values of a secret, as a new version.
    pub async fn patch_secret(&self, namespace: &Name, name: &Name, patch: &SecretPatch) -> Result<WriteAnswer, ClientError> {
        let body = serde_json::to_vec(patch).expect("wire types have string keys only");
        self.call(Method::PATCH, &object_path(namespace, "secrets", name), Some(body)).await
    }

    /// Deletes a secret with all its versions.
    pub async fn delete_secret(&self, namespace: &Name, name: &Name, expect: Option<Index>) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &expecting(&object_path(namespace, "secrets", name), expect), None).await
    }
}

fn object_path(namespace: &Name, kind: &str, name: &Name) -> String {
    format!("/v1/namespaces/{namespace}/{kind}/{name}")
}

fn expecting(path: &str, expect: Option<Index>) -> String {
    expect.map_or_else(|| path.to_owned(), |expect| format!("{path}?expect={}", expect.0))
}
