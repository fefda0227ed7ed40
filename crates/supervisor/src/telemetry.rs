//! Logging of a node's processes: to stderr, as text or as JSON. Logs of guests are elsewhere.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;

use super::options::{LogFormat, LogOptions};

/// The environment variable with the log filter.
pub const FILTER_VARIABLE: &str = "SHOAL_LOG";

/// The default filter. The consensus libraries log every step and every failed message, and at each start unknown or
/// unused files in the log directory. A refused change of the membership is returned to its caller, which tries again.
/// h2 warns of the requests that were cancelled while the process stalled.
const FILTER_DEFAULT: &str =
    "info,h2=error,raft_log=warn,chunked_wal=warn,chunked_wal::wal=error,openraft=error,openraft::raft::api::management=off";

/// Initializes logging. A second call changes nothing. An invalid filter is logged and replaced by the default.
pub fn start(options: &LogOptions) {
    let asked = options.filter.clone().or_else(|| std::env::var(FILTER_VARIABLE).ok()).unwrap_or_else(|| FILTER_DEFAULT.into());
    let (filter, wrong) = match EnvFilter::try_new(&asked) {
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new(FILTER_DEFAULT), Some(error)),
    };
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // The caller may have initialized logging already, which then stays in effect.
    let _ = match options.format {
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
        LogFormat::Text => {
            let color = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            builder.with_ansi(color).with_target(false).try_init()
        }
    };
    if let Some(error) = wrong {
        tracing::warn!(filter = asked, error = %error, "the log filter is invalid; using the default");
    }
}
