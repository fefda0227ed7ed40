//! Ctrl-C, SIGTERM and SIGHUP as one event, for commands that clean up.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Waits for a signal from this call on. SIGHUP stays ignored when the parent process ignores it, as `nohup` does.
pub fn requested() -> impl Future<Output = ()> {
    let hangup = if hangup_is_ignored() { None } else { signal(SignalKind::hangup()).ok() };
    let handlers = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    async move {
        match handlers {
            (Ok(mut interrupt), Ok(mut terminate)) => {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                    () = received(hangup) => {}
                }
            }
            // Without handlers the default action ends the process.
            _ => std::future::pending().await,
        }
    }
}

async fn received(signal: Option<Signal>) {
    match signal {
        Some(mut signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

fn hangup_is_ignored() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| ignores_hangup(&status))
}

/// Whether SIGHUP, the first bit, is set in the `SigIgn` mask of proc(5).
fn ignores_hangup(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_ignored_sighup() {
        assert!(ignores_hangup("Name:\tshoal\nSigIgn:\t0000000000001001\n"));
        assert!(!ignores_hangup("Name:\tshoal\nSigIgn:\t0000000000001000\n"));
        assert!(!ignores_hangup(""));
    }
}
