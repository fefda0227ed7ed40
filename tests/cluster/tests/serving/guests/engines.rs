//! The ways in which an engine archive reaches a user's cache. The tests pack small text files, so nothing is compiled.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use cluster_tests::{binary, node::CommandOutput};
use serde_json::Value;

/// A machine with an empty cache and no tools.
struct Machine {
    home: tempfile::TempDir,
    program: PathBuf,
    /// The value of `SHOAL_ENGINES`.
    setting: String,
}

impl Machine {
    fn new() -> Self {
        Self { home: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(), program: binary(), setting: String::new() }
    }

    fn engines(&self, words: &[&str]) -> CommandOutput {
        let mut command = Command::new(&self.program);
        command.arg("engines").args(words).current_dir(self.home.path()).env("SHOAL_ENGINES", &self.setting);
        command.env("XDG_CACHE_HOME", self.home.path()).env("PATH", self.home.path()).output().unwrap().into()
    }

    fn list(&self) -> Vec<Value> {
        let list: Value = serde_json::from_str(&self.engines(&["list", "-o", "json"]).expect(0).out).unwrap();
        list["items"].as_array().unwrap().clone()
    }

    fn has_all(&self) -> bool {
        self.list().iter().all(|engine| engine["ready"] == true)
    }

    fn has_none(&self) -> bool {
        self.list().iter().all(|engine| engine["ready"] == false)
    }
}

/// An archive of all engines, and its digest.
fn archive() -> (Vec<u8>, String) {
    let machine = Machine::new();
    for engine in machine.list() {
        let directory = Path::new(engine["directory"].as_str().unwrap());
        fs::create_dir_all(directory).unwrap();
        fs::write(directory.join("code"), engine["name"].to_string()).unwrap();
    }
    let packed = machine.engines(&["pack"]).expect(0).out;
    let (file, digest) = packed.trim().split_once('@').unwrap();
    (fs::read(machine.home.path().join(file)).unwrap(), digest.to_owned())
}

/// Answers one request, and then closes the port.
fn serve_once(body: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/engines.tar.gz", listener.local_addr().unwrap());
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len()).unwrap();
        stream.write_all(&body).unwrap();
    });
    url
}

#[test]
fn an_archive_is_installed_only_if_it_is_complete_and_has_the_digest() {
    let (bytes, digest) = archive();
    let machine = Machine::new();
    fs::write(machine.home.path().join("whole"), &bytes).unwrap();
    fs::write(machine.home.path().join("cut"), &bytes[..bytes.len() - 9]).unwrap();
    let wrong = format!("sha256:{}", "0".repeat(64));
    for (source, reason) in [
        ("absent".to_owned(), "cannot read"),
        ("cut".to_owned(), "not a complete gzip file"),
        (format!("whole@{wrong}"), "does not match the digest"),
        (format!("{}@{wrong}", serve_once(bytes)), "does not match the digest"),
    ] {
        let refused = machine.engines(&["install", &source]).expect(1);
        assert!(refused.err.contains(reason) && machine.has_none(), "{source}: {}", refused.err);
    }
    machine.engines(&["install", &format!("whole@{digest}")]).expect(0);
    assert!(machine.has_all());
    machine.engines(&["build"]).expect(0);
}

#[test]
fn the_setting_downloads_the_archive_once() {
    let machine = Machine { setting: serve_once(archive().0), ..Machine::new() };
    assert!(machine.has_all());
    assert!(machine.has_all(), "the server is gone by now");
}

#[test]
fn the_binary_finds_the_archive_that_was_shipped_with_it() {
    for place in ["bin/engines.tar.gz", "share/shoal/engines.tar.gz"] {
        let mut machine = Machine::new();
        let shipped = machine.home.path().join(place);
        machine.program = machine.home.path().join("bin/shoal");
        for file in [&shipped, &machine.program] {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
        }
        fs::hard_link(binary(), &machine.program).or_else(|_| fs::copy(binary(), &machine.program).map(drop)).unwrap();
        fs::write(&shipped, "damaged").unwrap();
        assert!(machine.engines(&["list"]).expect(0).err.contains("not a valid engine archive"));
        fs::write(&shipped, archive().0).unwrap();
        assert!(machine.has_all(), "{place}");
    }
}

#[test]
fn a_missing_tool_names_both_ways_out() {
    let failed = Machine::new().engines(&["build", "javascript"]).expect(1).err;
    assert!(failed.contains("install Python") && failed.contains("shoal engines install"), "{failed}");
}
