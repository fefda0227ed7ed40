//! The tests of CPython, with a sandbox for each test module.

use std::{collections::BTreeMap, path::Path};

use anyhow::Result;

use super::{
    Outcome,
    job::{self, Exit, Node},
};

/// A module that Shoal replaces or patches, and its test modules below `test`.
const MODULES: &[(&str, &str)] = &[
    (
        "asyncio",
        "test_asyncio.test_locks test_asyncio.test_queues test_asyncio.test_tasks test_asyncio.test_taskgroups test_asyncio.test_timeouts \
         test_asyncio.test_threads test_asyncio.test_waitfor test_asyncio.test_futures test_asyncio.test_runners",
    ),
    ("hashlib, hmac", "test_hashlib test_hmac"),
    ("http, urllib", "test_httplib test_urllib test_urllib2"),
    ("io", "test_fileio test_file test_bufio test_univnewlines"),
    ("os", "test_os test_posix test_posixpath test_genericpath test_stat"),
    ("pathlib, glob", "test_pathlib.test_pathlib test_glob"),
    ("random, uuid", "test_random test_secrets test_uuid"),
    ("shutil, tempfile", "test_shutil test_tempfile test_filecmp test_fileinput"),
    ("sqlite3", "test_sqlite3"),
    ("ssl", "test_ssl"),
    ("time, locale", "test_time test_locale test_strptime"),
    ("zipfile, gzip", "test_zipfile.test_core test_gzip"),
];

/// What those test modules import or read, apart from each other.
const HELPERS: &str = "__init__.py support certdata archivetestdata mock_socket.py ssl_servers.py test_zipfile";

const TIMEOUT_SECONDS: u32 = 60;

/// The outcome and its detail, by the ID of the test.
type Results = BTreeMap<String, (String, String)>;

pub fn run(node: &Node, runners: &Path, suite: &Path, wanted: &[&str]) -> Result<Vec<Outcome>> {
    let project = tempfile::tempdir()?;
    let project = project.path();
    job::copy([runners.join("python/run.py")], project)?;
    node.componentize(project, "run.py")?;
    let all: Vec<_> = MODULES.iter().flat_map(|(module, tests)| tests.split(' ').map(move |test| (*module, test))).collect();
    let tops = all.iter().filter_map(|(_, test)| test.split('.').next()).flat_map(|top| [top.to_owned(), format!("{top}.py")]);
    let paths = tops.chain(HELPERS.split(' ').map(str::to_owned)).map(|name| suite.join(name)).filter(|path| path.exists());
    job::copy(paths.collect::<std::collections::BTreeSet<_>>(), &project.join("suite/test"))?;
    node.apply(project, TIMEOUT_SECONDS)?;
    let is_wanted = |(module, _): &(&str, &str)| wanted.is_empty() || module.split(", ").any(|name| wanted.contains(&name));
    let compare = |lane, &(module, name): &(&str, &str)| {
        eprintln!("suites: {name}");
        let native = results(|first| job::run_natively(project, TIMEOUT_SECONDS, &["python3.14", "-B", "run.py", name, first]))?;
        let own = results(|first| node.run(lane, &[name, first]))?;
        // A module that cannot be imported is one failed test.
        let import_error = own.iter().find(|(test, _)| test.starts_with("unittest.loader")).map(|(_, result)| result);
        let outcomes = native.into_iter().filter(|(_, (outcome, _))| outcome == "passed").filter_map(|(test, _)| {
            let (outcome, detail) = own.get(&test).or(import_error).filter(|(outcome, _)| outcome != "skipped")?;
            Some(Outcome { module: module.to_owned(), test, failure: (outcome != "passed").then(|| detail.clone()) })
        });
        Ok(outcomes.collect::<Vec<_>>())
    };
    Ok(job::in_lanes(&all.into_iter().filter(is_wanted).collect::<Vec<_>>(), compare)?.into_iter().flatten().collect())
}

/// Runs a test module, and continues after each test that ends the interpreter.
fn results(run_from: impl Fn(&str) -> Result<Exit>) -> Result<Results> {
    let (mut results, mut first) = (Results::new(), 0);
    loop {
        let exit = run_from(&first.to_string())?;
        let mut last = None;
        for line in exit.output.lines().filter_map(|line| line.strip_prefix("@ ")) {
            let [number, outcome, test, detail @ ..] = &line.splitn(4, ' ').collect::<Vec<_>>()[..] else { continue };
            results.insert((*test).to_owned(), ((*outcome).to_owned(), detail.concat()));
            last = number.parse::<usize>().ok().zip(Some(*test)).filter(|_| *outcome == "crashed");
        }
        let Some((number, test)) = last.filter(|(number, _)| *number >= first) else { return Ok(results) };
        let cause = exit.output.lines().rfind(|line| line.contains("E03")).unwrap_or("the interpreter has ended");
        results.insert(test.to_owned(), ("crashed".to_owned(), cause.to_owned()));
        first = number + 1;
    }
}
