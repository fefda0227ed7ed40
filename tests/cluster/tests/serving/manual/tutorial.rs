//! Follows the tutorial: writes its files, runs its commands on free ports, and compares the output that its `console` blocks show.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::{DEADLINE, free_address};

use super::{prepare_project, root, terminal::Terminal};
use crate::guests::parity::cache_directory;

pub const PAGE: &str = "docs/tutorial.md";

/// The API, peer, mesh and HTTPS ports of the three servers. [`Terminal`] selects the HTTP ports.
const PORTS: [u16; 12] = [7070, 7071, 7072, 8443, 7170, 7171, 7172, 8543, 7270, 7271, 7272, 8643];

/// The words with which the page asks for Ctrl-C in the most recently opened terminal.
const STOP: &str = "Now stop `";

struct Reader {
    /// The terminal of each running node, with the node's HTTP port on the page. Dropped before the directory that `terminal` owns.
    nodes: Vec<(String, Terminal)>,
    terminal: Terminal,
}

#[tokio::test(flavor = "multi_thread")]
async fn leads_from_an_empty_directory_to_a_cluster_that_rolls_back() {
    let libraries = Command::new("rustc").args(["--print", "target-libdir", "--target", "wasm32-wasip2"]).output().unwrap();
    if !Path::new(String::from_utf8_lossy(&libraries.stdout).trim()).is_dir() {
        return test_support::skip("the target is missing: `rustup target add wasm32-wasip2`");
    }
    // The dependencies are compiled once for all projects of the manual.
    let target = cache_directory().join("manual");
    fs::create_dir_all(&target).unwrap();
    let lock = fs::File::create(target.join("lock")).unwrap();
    lock.lock().unwrap();

    let page = page_with_free_ports();
    assert_eq!(page.matches(STOP).count(), 2, "the page stops `shoal dev` and one server");
    let mut reader = Reader { nodes: Vec::new(), terminal: Terminal::open() };
    for part in page.split("```") {
        match part.split_once('\n') {
            Some(("sh", block)) => {
                for line in block.lines() {
                    reader.enter(line, &target).await;
                }
            }
            Some(("console", block)) => {
                let mut lines = block.lines();
                while let Some(line) = lines.next() {
                    let command = line.strip_prefix("$ ").expect("a command");
                    reader.check_output(command, lines.next().expect("one line of output").trim()).await;
                }
            }
            Some(("yaml" | "rust", block)) => reader.save(block).await,
            _ if part.contains(STOP) => reader.nodes.pop().expect("a running node").1.close().await,
            _ => {}
        }
    }
    assert_eq!(reader.nodes.len(), 2);
    while let Some((_, node)) = reader.nodes.pop() {
        node.close().await;
    }
}

impl Reader {
    async fn enter(&mut self, line: &str, target: &Path) {
        if let Some(data) = line.strip_prefix("export SHOAL_DATA_DIR=") {
            self.terminal.node = Some(data.into());
        } else if line == "shoal dev" {
            self.start_node(line, "8080").await;
        } else if let Some((server, port)) = line.split_once(" --http 127.0.0.1:") {
            // Long election timeouts keep the leader stable on a busy machine.
            self.start_node(&format!("{server} --profile wan"), port).await;
            // A debug build compiles slowly, so each server gets the code that `shoal dev` has compiled.
            let data = server.split(' ').skip_while(|word| *word != "--data-dir").nth(1).expect("a data directory");
            self.terminal.enter(&format!("cp .shoal/code/*.code {data}/code/")).await;
        } else {
            self.terminal.enter(line).await;
        }
        if line.starts_with("cd ") {
            prepare_project(&self.terminal.directory, target);
        }
    }

    async fn start_node(&mut self, command: &str, port: &str) {
        let mut terminal = Terminal::open();
        terminal.directory.clone_from(&self.terminal.directory);
        terminal.enter(command).await;
        self.nodes.push((port.to_owned(), terminal));
    }

    /// A block that starts with a file name in a comment is a complete file. Other blocks are excerpts.
    async fn save(&mut self, block: &str) {
        let Some(("#" | "//", name)) = block.lines().next().and_then(|line| line.split_once(' ')) else { return };
        fs::write(self.terminal.directory.join(name), block).unwrap();
        if name == "src/main.rs" {
            // `shoal dev` builds it too, but would only log a compiler error.
            self.terminal.enter("sh build.sh").await;
        }
    }

    /// Repeats a single request until the rollout or the consumer has caught up. Other commands get one attempt.
    async fn check_output(&mut self, command: &str, expected: &str) {
        let mut command = command.to_owned();
        for (port, node) in &self.nodes {
            command = command.replace(&format!(":{port}/"), &format!(":{}/", node.port));
        }
        let start = Instant::now();
        let mut attempts = tokio::time::interval(Duration::from_millis(250));
        loop {
            attempts.tick().await;
            self.terminal.enter(&format!("{command} > ../stdout || echo \"exit code $?\" >> ../stdout")).await;
            let output = fs::read_to_string(self.terminal.directory.join("../stdout")).unwrap();
            if output.trim() == expected {
                return;
            }
            assert!(command.starts_with("curl ") && start.elapsed() < DEADLINE, "`{command}` printed {output:?}, expected {expected:?}");
        }
    }
}

fn page_with_free_ports() -> String {
    let mut page = fs::read_to_string(root().join(PAGE)).unwrap().replace("\\\n", "");
    for port in PORTS {
        page = page.replace(&format!(":{port}"), free_address().trim_start_matches("127.0.0.1"));
    }
    page
}
