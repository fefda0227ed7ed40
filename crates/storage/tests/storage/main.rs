//! Tests of the stored data through its public interface.

mod dead_letters;
mod failed_messages;
mod format;
mod http_form;
mod leases;
mod log_replay;
mod machine;
mod queue;
mod support;
