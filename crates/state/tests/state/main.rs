//! Tests of the replicated state through its public interface.

mod app_commands;
mod authority_rotation;
mod cluster_settings;
mod debug_redaction;
mod golden;
mod host_ownership;
mod idempotency_and_audit;
mod jobs;
mod log_replay;
mod logins;
mod nodes;
mod objects;
mod plausible_commands;
mod providers;
mod random_commands;
mod recovery;
mod revision_identity;
mod route_moves;
mod scaling;
mod snapshots;
mod starts;
mod stop_causes;
mod support;
mod timers;
mod typed_causes;
mod watch_cache;
