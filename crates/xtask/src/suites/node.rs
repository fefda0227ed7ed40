//! The tests of Node.js, each in a sandbox of its own.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

use super::{
    Outcome,
    job::{self, Node},
};

/// A module, and the starts of the names of its tests.
const MODULES: &[(&str, &[&str])] = &[
    ("assert", &["assert"]),
    ("async_hooks", &["async-local-storage"]),
    ("buffer", &["buffer", "blob"]),
    ("console", &["console"]),
    ("crypto", &["crypto", "webcrypto"]),
    ("diagnostics_channel", &["diagnostics-channel"]),
    ("events", &["event-", "events", "eventtarget"]),
    ("fs", &["fs-"]),
    ("http", &["http-"]),
    ("os", &["os"]),
    ("path", &["path"]),
    ("querystring", &["querystring"]),
    ("readline", &["readline-async", "readline-input", "readline-line", "readline-reopen"]),
    ("stream", &["stream"]),
    ("string_decoder", &["string-decoder"]),
    ("timers", &["timers", "next-tick"]),
    ("url", &["url", "whatwg-url"]),
    ("util", &["util", "mime"]),
    ("web", &["whatwg-enc", "whatwg-events", "whatwg-readable", "whatwg-writable", "whatwg-transform", "abort", "structuredClone"]),
    ("zlib", &["zlib"]),
];

/// A test with one of these texts needs what a sandbox does not have: flags, internals, processes, threads, or raw servers.
const OUT_OF_SCOPE: [&str; 17] = [
    "// Flags:",
    "internal/",
    "process.binding",
    "child_process",
    "worker_threads",
    "cluster'",
    "vm'",
    "domain'",
    "dgram'",
    "http2'",
    "node:test'",
    "net.createServer",
    "net.Server",
    "net.connect",
    "net.createConnection",
    "tls.createServer",
    "https.createServer",
];

const TIMEOUT_SECONDS: u32 = 10;

pub fn run(node: &Node, runners: &Path, suite: &Path, wanted: &[&str]) -> Result<Vec<Outcome>> {
    let project = tempfile::tempdir()?;
    let (project, staged) = (project.path(), project.path().join("suite"));
    job::copy(["run.ts", "common.ts"].map(|name| runners.join("node").join(name)), project)?;
    node.componentize(project, "run.ts")?;
    let (all, mut outcomes) = (job::entries(&suite.join("parallel"))?, Vec::new());
    for (module, starts) in MODULES.iter().filter(|(module, _)| wanted.is_empty() || wanted.contains(module)) {
        let names = all.iter().filter_map(|path| path.file_name()?.to_str()).filter(|name| name.ends_with(".js"));
        let mut tests: Vec<_> = names.filter(|name| starts.iter().any(|start| name.starts_with(&format!("test-{start}")))).collect();
        let path_of = |name: &&str| suite.join("parallel").join(name);
        tests.retain(|name| fs::read_to_string(path_of(name)).is_ok_and(|text| !OUT_OF_SCOPE.iter().any(|word| text.contains(word))));
        eprintln!("suites: {} tests of {module}", tests.len());
        // A component has room for the tests of only one module.
        stage(suite, &tests.iter().map(path_of).collect::<Vec<_>>(), &staged)?;
        node.apply(project, TIMEOUT_SECONDS)?;
        let run_one = |lane, test: &&str| {
            if !job::run_natively(project, TIMEOUT_SECONDS, &["node", "--no-warnings", "run.ts", test])?.is_success {
                return Ok(None);
            }
            let exit = node.run(lane, &[test])?;
            Ok(Some(Outcome { module: (*module).to_owned(), test: (*test).to_owned(), failure: (!exit.is_success).then_some(exit.output) }))
        };
        outcomes.extend(job::in_lanes(&tests, run_one)?.into_iter().flatten());
        fs::remove_dir_all(&staged)?;
    }
    Ok(outcomes)
}

/// The tests, the suite's helpers, and the fixtures that the tests name. Two helpers are replaced by the helpers in `common.ts`.
fn stage(suite: &Path, tests: &[PathBuf], staged: &Path) -> Result<()> {
    job::copy(tests.to_vec(), &staged.join("parallel"))?;
    let text = tests.iter().map(fs::read_to_string).collect::<Result<String, _>>()?;
    let is_named = |path: &PathBuf| path.file_prefix().and_then(|name| name.to_str()).is_some_and(|name| text.contains(name));
    for directory in ["common", "fixtures", "fixtures/keys"] {
        let mut files = job::entries(&suite.join(directory))?;
        files.retain(|path| path.is_file() && (directory == "common" || is_named(path)));
        if !files.is_empty() {
            job::copy(files, &staged.join(directory))?;
        }
    }
    fs::write(staged.join("common/index.js"), "module.exports = suiteHelpers.common;")?;
    fs::write(staged.join("common/tmpdir.js"), "module.exports = suiteHelpers.tmpdir;")?;
    Ok(())
}
