//! What a slot needs of the rest of the worker: programs, the state of their links, and the log.

use std::sync::Arc;

use api::{store_client::StoreClient, v1::LogLine};
use logs::LogStore;
use model::id::ComponentId;
use runtime::Task;
use tokio::time::Instant;

use crate::{
    assignment::state::ProgramKey,
    programs::{
        ProgramLookup, Programs,
        engine::{Engine, RetryPolicy, TaskOutcome},
    },
};

/// The implementation is [`ProgramRunner`]; tests use a stub.
pub trait TaskRunner: Send + Sync + 'static {
    /// Runs one attempt.
    fn run_task(self: &Arc<Self>, key: &ProgramKey, task: Task) -> impl Future<Output = TaskOutcome> + Send;

    /// See [`StoreClient::outage_since`].
    fn outage_since(&self, component: &ComponentId, since: Instant) -> Option<String>;

    fn log(&self, line: LogLine);

    /// False while the disk is behind.
    fn has_log_room(&self, component: &ComponentId) -> bool;
}

pub struct ProgramRunner<E: Engine> {
    pub programs: Arc<Programs<E>>,
    pub stores: StoreClient,
    pub logs: Arc<LogStore>,
}

impl<E: Engine> TaskRunner for ProgramRunner<E> {
    async fn run_task(self: &Arc<Self>, key: &ProgramKey, task: Task) -> TaskOutcome {
        let program = match self.programs.find(key) {
            Some(ProgramLookup::Loaded(program)) => Ok(program),
            Some(ProgramLookup::Unloaded(slot)) => self.programs.open(key.clone(), slot).await,
            None => return TaskOutcome::NoRoom,
        };
        match program {
            Ok(program) => E::run_task(&program, task).await,
            Err(failure) if failure.retry == RetryPolicy::Never => TaskOutcome::Failed { how: format!("cannot start: {failure}") },
            Err(_) => TaskOutcome::NoRoom,
        }
    }

    fn outage_since(&self, component: &ComponentId, since: Instant) -> Option<String> {
        self.stores.outage_since(component, since)
    }

    fn log(&self, line: LogLine) {
        self.logs.push_task_line(line);
    }

    fn has_log_room(&self, component: &ComponentId) -> bool {
        self.logs.has_room(component)
    }
}
