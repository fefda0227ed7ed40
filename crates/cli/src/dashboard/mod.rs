//! `shoal dashboard`: serves the dashboard of a cluster on a loopback address. The proxy verifies the cluster's CA and adds the user's
//! token, so the browser needs neither.

mod guard;
mod proxy;

use std::{
    net::Ipv4Addr,
    process::{Command, Stdio},
    sync::Arc,
};

use clap::Args;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};

use self::{guard::Guard, proxy::Proxy};
use crate::{
    failure::{Exit, Failure, Outcome, io_error_text},
    interrupt,
    session::{Session, env_text},
};

/// A browser opens six connections to one address.
const CONNECTIONS_MAX: usize = 64;

#[derive(Debug, Args)]
#[command(after_help = "Runs a read-only proxy on 127.0.0.1 until Ctrl-C. Keep its URL private. BROWSER selects the browser.")]
pub struct DashboardArgs {
    /// The local port [default: any free port].
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Print the URL without opening a browser.
    #[arg(long)]
    no_browser: bool,
}

pub async fn run(args: DashboardArgs, session: &Session) -> Outcome {
    let client = session.client().await?.clone();
    // The dashboard also works without a leader.
    let principal = client.clone().allow_stale(|_| {}).whoami().await?;
    let failure = |error: std::io::Error| {
        Failure::new(Exit::Error, format!("cannot listen on 127.0.0.1: {}", io_error_text(&error)), "choose another port with --port")
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0))).await.map_err(failure)?;
    let address = listener.local_addr().map_err(failure)?;
    let mut interrupted = std::pin::pin!(interrupt::requested());
    let guard = Guard::new();
    session.terminal.print(format!("http://{address}{}/", guard.prefix));
    session.terminal.hint(format!("showing {} as {}; press Ctrl-C to stop", client.server(), principal.name));
    if !args.no_browser {
        open_browser(&format!("http://{address}{}", guard.ticket));
    }
    let (logged_out, mut logouts) = mpsc::channel(1);
    let proxy = Arc::new(Proxy { client, guard, logged_out });
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = &mut interrupted => return Ok(Exit::Done),
            Some(error) = logouts.recv() => return Err(crate::session::refused(error)),
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, peer)) if !guard::is_other_user(peer, address) => drop(connections.spawn(proxy.clone().serve(stream))),
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
                Err(error) => return Err(failure(error)),
            },
        }
    }
}

/// Opens a web page if there is a desktop. Ignores failures, because callers also print the URL.
pub(crate) fn open_browser(url: &str) {
    let has_display = env_text("DISPLAY").or_else(|| env_text("WAYLAND_DISPLAY")).is_some();
    let default = if cfg!(target_os = "macos") { Some("open") } else { has_display.then_some("xdg-open") };
    let Some(program) = env_text("BROWSER").or_else(|| default.map(str::to_owned)) else { return };
    if url.starts_with("https://") || url.starts_with("http://") {
        let mut command = Command::new(program);
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // In its own process group, so that Ctrl-C does not close the browser.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        std::thread::spawn(move || command.status());
    }
}
