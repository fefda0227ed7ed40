//! The options that every command takes.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Clone, Default, Args)]
pub struct Globals {
    /// The server: https://HOST:PORT (or several, with commas), http://HOST:PORT or unix:PATH [env: SHOAL_SERVER, with
    /// SHOAL_TOKEN and SHOAL_CA_DIGEST].
    #[arg(long, global = true, value_name = "URL", help_heading = "Global options")]
    pub server: Option<String>,
    /// The data directory of a node on this machine, to use its socket [env: SHOAL_DATA_DIR].
    #[arg(long, global = true, value_name = "DIR", help_heading = "Global options")]
    pub data_dir: Option<PathBuf>,
    /// The saved context of `shoal login` [default: the context selected by `shoal context use`].
    #[arg(long, global = true, value_name = "NAME", conflicts_with_all = ["server", "data_dir"], help_heading = "Global options")]
    pub context: Option<String>,
    /// The namespace [default: the namespace of the context, or `default`].
    #[arg(short, long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub namespace: Option<model::id::Name>,
    /// Suppress hints and progress output.
    #[arg(short, long, global = true, help_heading = "Global options")]
    pub quiet: bool,
}
