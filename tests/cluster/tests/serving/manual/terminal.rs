//! Types the commands of a page as its reader would, on free ports.

use std::{
    fs,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use cluster_tests::{binary, eventually, node::CommandOutput};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

pub struct Terminal {
    home: tempfile::TempDir,
    pub directory: PathBuf,
    /// For `SHOAL_DATA_DIR`.
    pub node: Option<PathBuf>,
    /// Of the newest gateway, in place of 8080.
    pub port: String,
    /// The commands that run until Ctrl-C, each with the file of its output.
    running: Vec<(Child, PathBuf)>,
}

impl Terminal {
    pub fn open() -> Self {
        let home = tempfile::tempdir().unwrap();
        Self { directory: home.path().to_owned(), home, node: None, port: String::new(), running: Vec::new() }
    }

    /// The command must end with 0, or with the `exit code N` of its comment. One that runs until Ctrl-C must get to its work.
    pub async fn enter(&mut self, line: &str) {
        println!("$ {line}");
        let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let command = command.trim().replace(":8080", &format!(":{}", self.port));
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["cd", directory] => self.directory.push(directory),
            ["shoal", "dev", ..] => self.start_node(&format!("{command} --api 127.0.0.1:0"), "is done").await,
            ["shoal", "server", ..] => self.start_node(&command, "").await,
            ["shoal", "run", ..] => self.start(&command, "http://").await,
            ["gunicorn", ..] => self.start(&command, "Booting worker").await,
            [.., "-w"] => self.start(&command, "\n").await,
            _ => {
                let code = comment.strip_prefix("exit code ").map_or(0, |rest| rest[..1].parse().expect("a digit"));
                CommandOutput::from(self.shell(&command.replace("curl ", "curl --fail-with-body ")).output().unwrap()).expect(code);
            }
        }
    }

    /// Ends the running commands with Ctrl-C, the newest first.
    pub async fn close(mut self) {
        while let Some((child, log)) = self.running.last_mut() {
            kill_process(Pid::from_child(child), Signal::INT).unwrap();
            let status = eventually("a command to end at Ctrl-C", || std::future::ready(child.try_wait().unwrap())).await;
            assert!(status.success() || status.signal() == Some(Signal::INT.as_raw()), "{status}: {}", fs::read_to_string(log).unwrap());
            self.running.pop();
        }
    }

    async fn start_node(&mut self, command: &str, text: &str) {
        let file = self.home.path().join(format!("ready-{}.json", self.running.len()));
        self.start(&format!("{command} --http 127.0.0.1:0 --ready-file '{}'", file.display()), text).await;
        let ready: Value = eventually("the ready file", || async { serde_json::from_slice(&fs::read(&file).ok()?).ok() }).await;
        ready["http"].as_str().and_then(|url| url.rsplit(':').next()).expect("a gateway").clone_into(&mut self.port);
    }

    /// Returns when the command has printed `text`.
    async fn start(&mut self, command: &str, text: &str) {
        let log = self.home.path().join(format!("output-{}", self.running.len()));
        let file = fs::File::create(&log).unwrap();
        let child = self.shell(&format!("exec {command}")).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        self.running.push((child, log));
        let (child, log) = self.running.last_mut().expect("it was just added");
        eventually(&format!("`{command}` to print {text:?}"), || {
            let printed = fs::read_to_string(&*log).unwrap();
            assert!(child.try_wait().unwrap().is_none(), "`{command}` has ended: {printed}");
            std::future::ready(printed.contains(text).then_some(()))
        })
        .await;
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-c", line]).current_dir(&self.directory).stdin(Stdio::null());
        // `SHOAL_SERVER` of the developer would send the commands to a real cluster.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("SHOAL_")) {
            command.env_remove(name);
        }
        let programs = binary().parent().map(Path::to_owned).into_iter();
        let path = std::env::join_paths(programs.chain(std::env::split_paths(&std::env::var_os("PATH").unwrap()))).unwrap();
        command.env("PATH", path).env("XDG_CONFIG_HOME", self.home.path()).env("no_proxy", "localhost,.localhost,127.0.0.1");
        command.envs(self.node.iter().map(|data| ("SHOAL_DATA_DIR", data)));
        // The lints of this workspace are not those of a project.
        command.env_remove("RUSTC_WORKSPACE_WRAPPER");
        command
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        for (child, _) in self.running.iter_mut().rev() {
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
            let _ = child.wait();
        }
    }
}
