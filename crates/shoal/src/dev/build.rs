//! Runs the `build.command` of a component on this machine. The process is killed when the future is dropped.

use std::{path::PathBuf, process::Stdio, time::Instant};

use cli::{
    failure::{Exit, Failure},
    output::style::Style,
    terminal::Terminal,
};
use model::id::ComponentId;
use tokio::process::Command;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildCommand {
    /// Run through `sh -c`.
    pub command: String,
    pub directory: PathBuf,
}

/// # Errors
/// The command cannot start or fails. It printed the reason itself.
pub async fn run(name: &ComponentId, work: &BuildCommand, terminal: &Terminal) -> Result<(), Failure> {
    terminal.hint(terminal.err(Style::Dim, &format!("building {name}: {}", work.command)));
    let start = Instant::now();
    let mut child = Command::new("sh");
    // The terminal input belongs to the user.
    child.arg("-c").arg(&work.command).current_dir(&work.directory).stdin(Stdio::null()).kill_on_drop(true);
    let failed = |what: String| Failure::new(Exit::Error, format!("the build of `{name}` {what}"), "");
    let status = child.status().await.map_err(|error| failed(format!("cannot start in {}: {error}", work.directory.display())))?;
    if !status.success() {
        return Err(failed(format!("failed ({status})")));
    }
    terminal.hint(terminal.err(Style::Dim, &format!("built {name} in {:.1}s", start.elapsed().as_secs_f64())));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn runs_build_in_directory_and_reports_failure() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let terminal = Terminal::detect(true);
        let name: ComponentId = "hello/web".parse().expect("a component");
        let work = |command: &str| BuildCommand { command: command.to_owned(), directory: directory.path().to_owned() };
        run(&name, &work("echo code > out.wasm"), &terminal).await.expect("it builds");
        assert!(directory.path().join("out.wasm").is_file());
        let failure = run(&name, &work("exit 3"), &terminal).await.expect_err("it fails");
        assert!(failure.render(false).contains("exit status: 3"), "{}", failure.render(false));
    }
}
