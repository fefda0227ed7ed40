//! Routes: their fields, path matching, and conflicts between routes.

pub mod header_name;
pub mod path;
pub mod path_pattern;
pub mod privacy;
pub mod protection;
pub mod replacement;
pub mod route;
pub mod route_collision;
pub mod route_overlap;
pub mod script;
pub mod trigger_paths;
