//! Runs the user's program that adds or removes a machine: without a shell, in a process group of its own, for a limited
//! time. Must never show a token.

use std::{
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    failure::Failure,
    output::{age::span, sanitize::sanitize},
};

/// The end of the output that is kept: a screen.
const OUTPUT_BYTES_MAX: usize = 4_096;

/// Between SIGTERM and SIGKILL.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Reading what is left in the pipe. A process that the program has started may keep it open for ever.
const LAST_OUTPUT_WAIT: Duration = Duration::from_millis(100);

/// Begins every join token.
const TOKEN_PREFIX: &str = "SHOAL1-";

#[derive(Debug, Clone)]
pub(super) struct MachineCommand {
    /// `--add` or `--remove`.
    flag: &'static str,
    program: PathBuf,
    timeout: Duration,
}

/// What `--add` needs beside the name. It has no `Debug`.
pub(super) struct Invitation {
    pub(super) token: String,
    pub(super) join: String,
    pub(super) region: Option<String>,
}

impl MachineCommand {
    /// # Errors
    /// `program` is no executable file. That must not be found out at the first peak.
    pub(super) fn find(flag: &'static str, program: &Path, timeout: Duration) -> Result<Self, Failure> {
        let is_executable = |path: &PathBuf| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
        let candidates = match program.components().count() {
            1 => std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).map(|directory| directory.join(program)).collect(),
            _ => vec![program.to_owned()],
        };
        let Some(program) = candidates.into_iter().find(is_executable) else {
            let help = "name one program, such as ./create-vm, and make it executable; put arguments and pipes into a script";
            return Err(Failure::usage(format!("{flag}: `{}` is not an executable file", program.display()), help));
        };
        Ok(Self { flag, program, timeout })
    }

    /// Runs it for the machine `name`, until its timeout or until `stop` is true.
    ///
    /// # Errors
    /// What went wrong, with the end of its output.
    pub(super) async fn run(&self, name: &str, invitation: Option<Invitation>, mut stop: watch::Receiver<bool>) -> Result<(), String> {
        let subject = format!("{} for {name}", self.flag);
        let (mut child, mut pipe) =
            self.spawn(name, invitation).map_err(|error| format!("{subject} cannot start {}: {error}", self.program.display()))?;
        let mut output = Output::default();
        let ended = tokio::select! {
            status = child.wait() => Ok(status),
            () = async { output.read(&mut pipe).await; std::future::pending().await } => unreachable!("it never ends"),
            () = sleep(self.timeout) => Err(format!("was stopped after {}", span(self.timeout))),
            _ = stop.wait_for(|stop| *stop) => Err("was interrupted".to_owned()),
        };
        let what = match ended {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => format!("failed ({status})"),
            Ok(Err(error)) => format!("cannot be waited for: {error}"),
            Err(what) => {
                stop_group(&mut child).await;
                what
            }
        };
        let _ = timeout(LAST_OUTPUT_WAIT, output.read(&mut pipe)).await;
        Err(format!("{subject} {what}{}", output.quoted()))
    }

    fn spawn(&self, name: &str, invitation: Option<Invitation>) -> io::Result<(Child, pipe::Receiver)> {
        let (output, output_writer) = io::pipe()?;
        let mut command = Command::new(&self.program);
        command.arg(name).env("SHOAL_NODE_NAME", name).env_remove("SHOAL_TOKEN").env_remove("SHOAL_JOIN_TOKEN");
        command.env_remove("SHOAL_ID_TOKEN").env_remove("SHOAL_ID_TOKEN_FILE");
        command.stdin(Stdio::null()).stdout(output_writer.try_clone()?).stderr(output_writer).process_group(0);
        if let Some(Invitation { token, join, region }) = invitation {
            // A token is far smaller than the buffer of a pipe.
            let (input, mut input_writer) = io::pipe()?;
            writeln!(input_writer, "{token}")?;
            command.stdin(input).env("SHOAL_JOIN", std::env::var_os("SHOAL_JOIN").unwrap_or_else(|| join.into()));
            command.envs(region.map(|region| ("SHOAL_REGION", region)));
        }
        let output = pipe::Receiver::from_owned_fd(output.into())?;
        Ok((command.spawn()?, output))
    }
}

/// Ends `child` and everything that it has started in its group.
async fn stop_group(child: &mut Child) {
    let Some(group) = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) else { return };
    // An error means that the group has ended.
    let _ = kill_process_group(group, Signal::TERM);
    let _ = timeout(STOP_GRACE, child.wait()).await;
    let _ = kill_process_group(group, Signal::KILL);
    let _ = timeout(STOP_GRACE, child.wait()).await;
}

/// The end of stdout and stderr.
#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    is_cut: bool,
}

impl Output {
    async fn read(&mut self, pipe: &mut pipe::Receiver) {
        let mut buffer = vec![0; OUTPUT_BYTES_MAX];
        while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
            self.push(&buffer[..count]);
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        let surplus = self.bytes.len().saturating_sub(OUTPUT_BYTES_MAX);
        self.bytes.drain(..surplus);
        self.is_cut |= surplus > 0;
    }

    /// Indented lines, each after a line end.
    fn quoted(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        // The cut may have been inside a token.
        let text = if self.is_cut { format!("…{}", text.trim_start_matches(is_in_token)) } else { text.into_owned() };
        let mut pieces = text.split(TOKEN_PREFIX);
        let first = pieces.next().unwrap_or_default().to_owned();
        let text = pieces.fold(first, |text, piece| text + "[token]" + piece.trim_start_matches(is_in_token));
        sanitize(&text).lines().map(|line| format!("\n  | {line}")).collect()
    }
}

fn is_in_token(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '.')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "SHOAL1-w-aeaqcaib-aibaeaqc.ambqgaydambq-6pdw";

    #[test]
    fn output_shows_no_part_of_a_token() {
        let quoted = |text: &str| {
            let mut output = Output::default();
            output.push(text.as_bytes());
            output.quoted()
        };
        assert_eq!(quoted(&format!("+ token='{TOKEN}'\nno\x1b[2J {TOKEN}\n")), "\n  | + token='[token]'\n  | no\u{fffd}[2J [token]");
        assert_eq!(quoted(""), "");
        let rest = " x".repeat(OUTPUT_BYTES_MAX / 2 - 10);
        assert_eq!(quoted(&format!("{TOKEN}{rest}")), format!("\n  | …{rest}"));
    }

    #[test]
    fn refuses_what_is_no_program() {
        let find = |program: &str| MachineCommand::find("--add", Path::new(program), Duration::ZERO).map_err(|error| error.render(false));
        assert!(find("sh").is_ok() && find("/bin/sh").is_ok());
        for program in ["sh -c true", "./no-such-file", "/etc/passwd", "/", ""] {
            assert!(find(program).is_err_and(|error| error.contains("is not an executable file")), "{program}");
        }
    }
}
