//! The requests that match a route, but that its manifest has not made public.

use serde::{Deserialize, Serialize};

use crate::{
    app::{App, Component, Route},
    kinds::shape::is_empty,
    routing::trigger_paths,
};

/// What a gateway keeps away from the component of a route. The default keeps nothing away.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Privacy {
    /// Clients on other machines.
    #[serde(skip_serializing_if = "is_empty")]
    pub is_local: bool,
    /// Plain HTTP, also without a certificate or an HTTPS port.
    #[serde(skip_serializing_if = "is_empty")]
    pub is_tls_only: bool,
    /// See [`trigger_paths::hidden`].
    #[serde(skip_serializing_if = "is_empty")]
    pub trigger_paths: Vec<String>,
}

impl Privacy {
    /// For `route` of `component` in `app`.
    pub fn of(app: &App, component: &Component, route: &Route) -> Self {
        Self { is_local: route.is_local(), is_tls_only: route.is_tls_only(), trigger_paths: trigger_paths::hidden(app, component, route) }
    }

    /// Whether it keeps nothing away.
    pub fn is_empty(&self) -> bool {
        is_empty(self)
    }
}
