//! Errors of the API. Converts the errors of other modules; must not contain texts that are only for the log.

use api::v1::ErrorDetail;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use consensus::ProposeError;
use model::{
    Code,
    problem::{Problem, chain},
};
use state::Refused;

use crate::{artifacts::UploadError, listener::error_response};

/// The code of requests that need a leader.
pub(crate) const NO_LEADER: Code = Code::E0422;

#[derive(Debug, Clone)]
pub(crate) struct ApiError {
    status: StatusCode,
    detail: ErrorDetail,
}

impl ApiError {
    /// The code determines the HTTP status.
    pub(crate) fn new(code: Code, message: impl Into<String>, help: impl Into<String>) -> Self {
        ErrorDetail::new(code, message, help).into()
    }

    /// The code, the message and the remedy of `problem`, without its place.
    pub(crate) fn of_problem(Problem { code, message, help, .. }: Problem) -> Self {
        ErrorDetail { code, message, help, details: Default::default() }.into()
    }

    /// Overrides the status.
    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    pub(crate) fn code(&self) -> &str {
        &self.detail.code
    }

    pub(crate) fn detail(&self) -> &ErrorDetail {
        &self.detail
    }

    pub(crate) fn message(&self) -> &str {
        &self.detail.message
    }

    pub(crate) fn not_found(what: &str) -> Self {
        ErrorDetail::not_found(what).into()
    }

    /// The cluster cannot write or read at the moment.
    pub(crate) fn no_leader(why: &str) -> Self {
        let help = "try again in a moment; `shoal member list` on a server shows which members answer";
        Self::new(NO_LEADER, format!("the cluster has no leader that answers: {why}"), help).status(StatusCode::SERVICE_UNAVAILABLE)
    }

    /// `E0431`: it is unknown whether the change was done.
    pub(crate) fn in_doubt(why: &str) -> Self {
        let help = "check whether the change was applied, or send it again with the same Idempotency-Key";
        Self::new(Code::E0431, format!("the change may or may not have been applied: {why}"), help)
    }

    /// `problems` must not be empty.
    pub(crate) fn problems(problems: Vec<(usize, Problem)>) -> Self {
        ErrorDetail::problems(problems).into()
    }
}

impl From<ErrorDetail> for ApiError {
    fn from(detail: ErrorDetail) -> Self {
        Self { status: error_response::status_of(&detail.code), detail }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        let message = format!("cannot write to the log of the control plane: {}", chain(&error));
        match error {
            ProposeError::NotLeader { .. } => Self::no_leader(&chain(&error)),
            ProposeError::Unknown => Self::in_doubt("leadership changed, or a majority was unreachable, during the write"),
            // The last entry may be kept or truncated when the log is read again.
            ProposeError::Failed { .. } => Self::in_doubt(&chain(&error)),
            ProposeError::Storage { .. } => {
                Self::new(Code::E0406, message, "free disk space under the data directory; nothing was changed")
            }
            ProposeError::TooLarge { .. } | ProposeError::Encode { .. } => Self::new(Code::E0405, message, "split the app"),
            ProposeError::Stopped => Self::new(Code::E0407, message, "try again in a moment"),
        }
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> Self {
        Self::of_problem(refused.problem())
    }
}

impl From<storage::StoreError> for ApiError {
    fn from(error: storage::StoreError) -> Self {
        Self::new(error.code(), error.to_string(), error.help()).status(error.status())
    }
}

impl From<UploadError> for ApiError {
    fn from(error: UploadError) -> Self {
        Self::new(error.code(), chain(&error), error.help())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut answer = error_response::json_error(self.status, self.detail.clone());
        // For middleware, which logs and counts it.
        answer.extensions_mut().insert(self);
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::{io, sync::Arc};

    use super::*;

    #[test]
    fn write_with_unknown_outcome_is_e0431() {
        let check = |error: ProposeError, code: &str, status: u16| {
            let converted = ApiError::from(error);
            assert_eq!((converted.code(), converted.status.as_u16()), (code, status), "{}", converted.message());
        };
        check(ProposeError::Unknown, "E0431", 503);
        check(ProposeError::Failed { message: "the disk is gone".to_owned() }, "E0431", 503);
        check(ProposeError::NotLeader { leader: None }, "E0422", 503);
        check(ProposeError::Stopped, "E0407", 503);
        check(ProposeError::Storage { source: Arc::new(io::ErrorKind::StorageFull.into()) }, "E0406", 507);
        check(ProposeError::TooLarge { bytes: 2, limit: 1 }, "E0405", 422);
    }
}
