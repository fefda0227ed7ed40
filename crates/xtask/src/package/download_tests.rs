//! Runs `deploy/download` against a release that is served on loopback.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use super::{files::files_below, stage};
use crate::process;

struct Release {
    directory: tempfile::TempDir,
    url: String,
}

impl Release {
    /// Below `/cut`, the server closes the connection in the middle of an archive.
    fn serve() -> Self {
        let (directory, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let (url, files) = (format!("http://{}", listener.local_addr().unwrap()), directory.path().to_owned());
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                let path = head[0].split(' ').nth(1).unwrap();
                let body = fs::read(files.join(path.rsplit('/').next().unwrap())).unwrap();
                let sent = if path.starts_with("/cut/shoal-") { body.len() / 2 } else { body.len() };
                write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
                stream.write_all(&body[..sent]).unwrap();
            }
        });
        Self { directory, url }
    }

    /// Returns the archive. Its program prints its version, its arguments and its server.
    fn publish(&self, version: &str, architecture: &str) -> PathBuf {
        let (files, name) = (self.directory.path(), format!("shoal-{version}-{architecture}-linux"));
        let binary = files.join("program");
        fs::write(&binary, format!("#!/bin/sh\necho shoal {version} $* $SHOAL_SERVER\n")).unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        stage(&process::root(), &binary, &binary, &files.join(&name)).unwrap();
        let archive = format!("{name}.tar.gz");
        process::run(Command::new("tar").args(["czf", &archive, &name]).current_dir(files)).unwrap();
        let checksums = process::output(Command::new("sha256sum").arg(&archive).current_dir(files)).unwrap();
        fs::write(files.join("SHA256SUMS"), checksums).unwrap();
        files.join(archive)
    }
}

fn lacks_curl() -> bool {
    Command::new("curl").arg("--version").output().inspect_err(|_| test_support::skip("needs curl")).is_err()
}

fn script(name: &str) -> Command {
    let mut command = Command::new("sh");
    command.arg(process::root().join("deploy/download").join(name)).env("no_proxy", "*").env_remove("SHOAL_SERVER");
    command
}

#[track_caller]
fn check(command: &mut Command, code: i32, text: &str) {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && printed.contains(text), "{}: {printed}", output.status);
}

fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = files_below(directory).unwrap();
    files.sort();
    files.into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

#[test]
fn only_a_verified_download_replaces_the_installed_version() {
    if lacks_curl() {
        return;
    }
    let (release, home) = (Release::serve(), tempfile::tempdir().unwrap());
    let prefix = home.path().join("my tools");
    let install = |url: &str, code, text| check(script("get-shoal.sh").args(["--from", url, "--prefix"]).arg(&prefix), code, text);
    release.publish("1.0.0", std::env::consts::ARCH);
    install(&format!("{}/", release.url), 0, "installed shoal 1.0.0");
    let installed = contents(&prefix);
    assert_eq!(installed.len(), 2, "the program and its engines");

    release.publish("1.1.0", "vax");
    install(&release.url, 1, "has no archive for");
    let archive = release.publish("1.1.0", std::env::consts::ARCH);
    install(&format!("{}/cut", release.url), 1, "cannot download");
    install(&release.url.replace("//", "//localhost:1@"), 1, "not an HTTPS URL");
    let intact = fs::read(&archive).unwrap();
    fs::write(&archive, &intact[1..]).unwrap();
    install(&release.url, 1, "does not match its checksum");
    assert_eq!(contents(&prefix), installed);

    fs::write(&archive, intact).unwrap();
    install(&release.url, 0, "installed shoal 1.1.0");
    check(&mut Command::new(prefix.join("bin/shoal")), 0, "1.1.0");

    let system = home.path().join("system");
    check(script("get-shoal.sh").args(["--from", &release.url, "--service", "--no-start"]).env("DESTDIR", &system), 0, "");
    assert!(system.join("etc/systemd/system/shoal.service").is_file());
}

#[test]
fn the_action_logs_in_and_passes_the_cluster_to_later_steps() {
    if lacks_curl() {
        return;
    }
    let (release, runner) = (Release::serve(), tempfile::tempdir().unwrap());
    release.publish("1.0.0", std::env::consts::ARCH);
    let [path, variables] = ["path", "variables"].map(|name| runner.path().join(name));
    let mut action = script("action.sh");
    action.env("GITHUB_ACTION_PATH", process::root().join("deploy/download")).env("RUNNER_TEMP", runner.path());
    action.env("GITHUB_PATH", &path).env("GITHUB_ENV", &variables);
    action.env("INPUT_FROM", &release.url).env("INPUT_SERVER", "https://a:7070,\nhttps://b:7070\n").env("INPUT_CA_DIGEST", "abc");
    check(&mut action, 0, "whoami https://a:7070,https://b:7070");
    assert_eq!(fs::read_to_string(variables).unwrap(), "SHOAL_SERVER=https://a:7070,https://b:7070\nSHOAL_CA_DIGEST=abc\n");
    assert!(Path::new(fs::read_to_string(path).unwrap().trim_end()).join("shoal").is_file());
}
