//! Calls about Jobs and their runs.

use model::id::{AppId, Name};

use super::{error::ClientError, public_api::Client};
use crate::v1::{AppView, CancelRequest, List, OutputRequest, RunOutput, RunRequest, RunView};

impl Client {
    /// All Jobs, or those of one namespace.
    pub async fn jobs(&self, namespace: Option<&Name>) -> Result<List<AppView>, ClientError> {
        self.all_pages("/v1/jobs", namespace).await
    }

    /// All Apps and Jobs, or those of one namespace.
    pub async fn workloads(&self, namespace: Option<&Name>) -> Result<Vec<AppView>, ClientError> {
        let mut all = self.apps(namespace).await?.items;
        all.extend(self.jobs(namespace).await?.items);
        Ok(all)
    }

    /// One Job with its runs.
    pub async fn job(&self, job: &AppId) -> Result<AppView, ClientError> {
        self.get(&job_path(job, "")).await
    }

    /// Starts a run.
    pub async fn start_run(&self, job: &AppId, request: &RunRequest) -> Result<RunView, ClientError> {
        self.post(&job_path(job, "/runs"), request).await
    }

    /// Starts a run whose tasks wait for [`Self::run_output`], if all nodes can do that.
    pub async fn start_attached_run(&self, job: &AppId, request: &RunRequest) -> Result<RunView, ClientError> {
        self.post(&job_path(job, "/runs?attach=true"), request).await
    }

    /// Acknowledges output of such a run, and reads on.
    pub async fn run_output(&self, job: &AppId, request: &OutputRequest) -> Result<RunOutput, ClientError> {
        self.post(&job_path(job, "/output"), request).await
    }

    /// Lets such a run go on without its reader.
    pub async fn detach_run(&self, job: &AppId, request: &CancelRequest) -> Result<RunView, ClientError> {
        self.post(&job_path(job, "/detach"), request).await
    }

    /// Cancels a run. Its tasks may take a moment to end.
    pub async fn cancel_run(&self, job: &AppId, request: &CancelRequest) -> Result<RunView, ClientError> {
        self.post(&job_path(job, "/cancel"), request).await
    }
}

fn job_path(job: &AppId, rest: &str) -> String {
    format!("/v1/namespaces/{}/jobs/{}{rest}", job.namespace, job.name)
}
