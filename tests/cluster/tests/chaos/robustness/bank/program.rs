//! Builds and compiles `bank.js` before any cluster starts.

#[path = "../../../serving/guests/parity.rs"]
#[expect(dead_code, reason = "the language tests use the rest")]
mod parity;

use std::{
    fs,
    path::{Path, PathBuf},
};

use cluster_tests::engines;
use data_encoding::HEXLOWER;
use model::id::Digest;
use tempfile::TempDir;

use super::ledger::{ACCOUNTS, BALANCE};

pub struct Program {
    /// Has the component and its code files.
    directory: TempDir,
    code_files: Vec<String>,
}

impl Program {
    /// None without the engine or its tools.
    pub async fn build() -> Option<Self> {
        if !engines::available(&["javascript"]) {
            return None;
        }
        let directory = parity::directory_with(&[("bank.js", include_str!("bank.js"))]);
        let built = parity::shoal(directory.path(), "componentize bank.js");
        if built.err.contains(" is needed: ") {
            test_support::skip("needs Node.js 26");
            return None;
        }
        built.expect(0);
        let mut program = Self { directory, code_files: Vec::new() };
        let node = parity::node_with_code("javascript").await;
        node.apply_with_permissions(&program.manifest("delete")).expect(0);
        parity::keep_code(&node, "javascript");
        program.keep_own_code(&node.data().join("code"));
        Some(program)
    }

    /// The directory also has the code of other tests. The code of a component contains the digest of its engine.
    fn keep_own_code(&mut self, from: &Path) {
        let digest = Digest::of(&fs::read(self.component()).unwrap()).hex();
        let names = fs::read_dir(from).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let (own, others): (Vec<_>, Vec<_>) = names.filter(|name| name.ends_with(".code")).partition(|name| name.starts_with(&digest));
        let code = HEXLOWER.encode(&fs::read(from.join(&own[0])).unwrap());
        self.code_files = others.into_iter().filter(|name| code.contains(&name[..digest.len()])).chain(own).collect();
        for name in &self.code_files {
            fs::copy(from.join(name), self.directory.path().join(name)).unwrap();
        }
    }

    fn component(&self) -> PathBuf {
        self.directory.path().join("app.wasm")
    }

    pub fn manifest(&self, journal_mode: &str) -> String {
        format!(
            "apiVersion: shoal.dev/v1
kind: Volume
metadata: {{name: bank}}
spec: {{}}
---
apiVersion: shoal.dev/v1
kind: App
metadata: {{name: bank}}
spec:
  components:
    web:
      source: {}
      env: {{JOURNAL: {journal_mode}, ACCOUNTS: '{ACCOUNTS}', BALANCE: '{BALANCE}'}}
      reuse: {{mode: concurrent, sandboxes: 1, maxConcurrent: 100, maxRequests: 0}}
      resources: {{memory: 128Mi, cpuTime: 20s}}
      volume: {{to: bank, paths: {{data: /data}}}}
      routes: [{{host: bank.localhost}}]
",
            self.component().display()
        )
    }

    /// Gives the compiled code to the node with the directory `data`. Does nothing until that node has created its code directory.
    pub fn supply(&self, data: &Path) {
        let (code, temporary) = (data.join("code"), data.join("code/supplied"));
        for name in self.code_files.iter().filter(|name| !code.join(name).exists()) {
            let _ = fs::copy(self.directory.path().join(name), &temporary).and_then(|_| fs::rename(&temporary, code.join(name)));
        }
    }
}
