//! The error body of all responses.

use model::{Code, problem::Problem};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::effect::Effect;

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorDetail,
}

/// An error with its remedy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErrorDetail {
    /// The error code, such as `E0401`. `shoal explain CODE` describes it.
    pub code: String,
    /// One sentence with the operation and the object.
    pub message: String,
    /// The remedy; may be empty.
    #[serde(default)]
    pub help: String,
    /// All problems, if there is more than one.
    #[serde(default)]
    pub details: Details,
}

impl ErrorDetail {
    /// An error with a code, a message and a remedy.
    pub fn new(code: Code, message: impl Into<String>, help: impl Into<String>) -> Self {
        Self { code: code.into(), message: message.into(), help: help.into(), details: Details::default() }
    }

    /// `E0402`: the object does not exist. `what` is its kind and name.
    pub fn not_found(what: &str) -> Self {
        let kind = what.split(' ').next().filter(|kind| ["app", "config", "secret", "store", "queue", "node", "namespace"].contains(kind));
        let help = kind.map(|kind| format!("`shoal get {kind}s -A` lists the existing objects")).unwrap_or_default();
        Self::new(Code::E0402, format!("{what} does not exist"), help)
    }

    /// The problems of the documents of a request; not empty.
    pub fn problems(problems: Vec<(usize, Problem)>) -> Self {
        let (_, first) = problems.first().expect("a refusal has a reason");
        let message = match problems.len() {
            1 => first.message.clone(),
            count => format!("{} (and {} more)", first.message, count - 1),
        };
        let (code, help) = (first.code.clone(), first.help.clone());
        let problems = problems.into_iter().map(|(document, problem)| DocumentProblem { document, problem }).collect();
        Self { code, message, help, details: Details { problems, effects: Box::default() } }
    }
}

/// Details of an error.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Details {
    /// The problems of all documents, in request order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<DocumentProblem>,
    /// With `refuseEffects`: what the change would remove.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    #[schema(value_type = Vec<Effect>)]
    pub effects: Box<[Effect]>,
}

/// A problem in a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DocumentProblem {
    /// The index of the document in the request.
    pub document: usize,
    /// The problem. `path` is relative to the document.
    #[schema(schema_with = crate::schema::problem)]
    pub problem: Problem,
}
