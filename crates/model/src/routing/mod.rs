//! Routes: their fields, path matching, and conflicts between routes.

pub mod path;
pub mod path_pattern;
pub mod route;
pub mod route_collision;
pub mod route_overlap;
pub mod script;
