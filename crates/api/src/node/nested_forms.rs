//! Reads the nested forms in which release 0.5 sends and saves guarded routes, and the placements of a program with a Volume.
//! That release also reads the plain forms, so nothing writes the nested forms.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{AssignedApp, AssignedProgram, AssignedRelease, AssignedRoute};

/// The routes and the release of an app with `auth` or an upstream.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GuardedRoutes {
    routes: Vec<AssignedRoute>,
    release: Option<AssignedRelease>,
    with_upstream: Option<Box<GuardedRoutes>>,
}

impl GuardedRoutes {
    /// Replaces the routes and the release of `app`.
    pub fn move_to(self, app: &mut AssignedApp) {
        match self.with_upstream {
            Some(inner) => inner.move_to(app),
            None => (app.routes, app.release) = (self.routes, self.release),
        }
    }
}

impl<'de> Deserialize<'de> for AssignedApp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut app = Self::deserialize(deserializer)?;
        if let Some(guarded) = app.guarded.take() {
            guarded.move_to(&mut app);
        }
        Ok(app)
    }
}

impl<'de> Deserialize<'de> for AssignedProgram {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut program = Self::deserialize(deserializer)?;
        if let Some(volume) = &mut program.volume {
            program.placements.append(&mut volume.placements);
            program.placements.sort_by_key(|placement| placement.placement);
        }
        Ok(program)
    }
}

// `remote = "Self"` turns both derived implementations into inherent functions.
impl Serialize for AssignedApp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl Serialize for AssignedProgram {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}
