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

use super::{Platform, files::files_below, image, platform, stage};
use crate::{process, release::publish};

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

    /// Makes the archive the only file of the release, and returns its path.
    fn publish(&self, version: &str, platform: Platform) -> PathBuf {
        let archive = self.pack(version, platform);
        publish::add_installer_and_checksums(&process::root(), self.directory.path(), vec![platform.archive(version)]).unwrap();
        archive
    }

    /// The program of the archive prints its version, its platform, its arguments and its server.
    fn pack(&self, version: &str, platform: Platform) -> PathBuf {
        let (files, name) = (self.directory.path(), platform.directory(version));
        let binary = write_program(files, "program", &format!("echo shoal {version} {platform} $* $SHOAL_SERVER"));
        stage(&process::root(), &binary, &binary, platform, &files.join(&name)).unwrap();
        process::run(Command::new("tar").args(["cf", &platform.archive(version), "-I", "gzip -1", &name]).current_dir(files)).unwrap();
        files.join(platform.archive(version))
    }
}

fn write_program(directory: &Path, name: &str, script: &str) -> PathBuf {
    let path = directory.join(name);
    fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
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
    release.publish("1.0.0", Platform::HOST);
    install(&format!("{}/", release.url), 0, "installed shoal 1.0.0");
    let installed = contents(&prefix);
    assert_eq!(installed.len(), 2, "the program and its engines");

    release.publish("1.1.0", Platform { architecture: "vax", ..Platform::HOST });
    install(&release.url, 1, "has no archive for");
    let archive = release.publish("1.1.0", Platform::HOST);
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
fn installs_with_a_strict_umask_and_runs_nothing_in_the_temporary_directory() {
    if lacks_curl() {
        return;
    }
    let (release, home) = (Release::serve(), tempfile::tempdir().unwrap());
    release.publish("1.0.0", Platform::HOST);
    // Files without the permission to execute behave like files on a `noexec` mount.
    write_program(home.path(), "tar", r#"PATH=${PATH#*:}; tar "$@" && find "$4" -type f -exec chmod a-x {} +"#);
    write_program(home.path(), "id", "echo 0");
    let path = format!("{}:{}", home.path().display(), std::env::var("PATH").unwrap());
    for (options, prefix) in [("--prefix tools", "tools"), ("--service", "usr/local")].repeat(2) {
        let mut install = Command::new("sh");
        install.args(["-c", &format!("umask 027; sh \"$0\" --from {} {options}", release.url)]);
        install.arg(process::root().join("deploy/download/get-shoal.sh")).current_dir(home.path());
        check(install.env("DESTDIR", home.path()).env("PATH", &path).env("no_proxy", "*"), 0, "");
        for name in ["bin/shoal", "share", "share/shoal"] {
            assert_eq!(fs::metadata(home.path().join(prefix).join(name)).unwrap().permissions().mode() & 0o777, 0o755, "{prefix}/{name}");
        }
        // The second installation must repair this mode.
        fs::set_permissions(home.path().join(prefix).join("share/shoal"), fs::Permissions::from_mode(0o750)).unwrap();
    }
}

#[test]
fn the_action_logs_in_and_passes_the_cluster_to_later_steps() {
    if lacks_curl() {
        return;
    }
    let (release, runner) = (Release::serve(), tempfile::tempdir().unwrap());
    release.publish("1.0.0", Platform::HOST);
    let [path, variables] = ["path", "variables"].map(|name| runner.path().join(name));
    let mut action = script("action.sh");
    action.env("GITHUB_ACTION_PATH", process::root().join("deploy/download")).env("RUNNER_TEMP", runner.path());
    action.env("GITHUB_PATH", &path).env("GITHUB_ENV", &variables);
    action.env("INPUT_FROM", &release.url).env("INPUT_SERVER", "https://a:7070,\nhttps://b:7070\n").env("INPUT_CA_DIGEST", "abc");
    check(&mut action, 0, "whoami https://a:7070,https://b:7070");
    assert_eq!(fs::read_to_string(variables).unwrap(), "SHOAL_SERVER=https://a:7070,https://b:7070\nSHOAL_CA_DIGEST=abc\n");
    assert!(Path::new(fs::read_to_string(path).unwrap().trim_end()).join("shoal").is_file());
}

#[test]
fn the_script_selects_the_archive_of_each_released_platform() {
    if lacks_curl() {
        return;
    }
    let (release, home) = (Release::serve(), tempfile::tempdir().unwrap());
    for name in platform::released_files("1.0.0") {
        fs::write(release.directory.path().join(name), "not an archive for the script").unwrap();
    }
    for platform in Platform::RELEASED {
        release.pack("1.0.0", platform);
    }
    publish::collect(&process::root(), release.directory.path(), "1.0.0").unwrap();
    let path = format!("{}:{}", home.path().display(), std::env::var("PATH").unwrap());
    let machines: [_; Platform::RELEASED.len()] = [("x86_64", "Linux"), ("aarch64", "Linux"), ("x86_64", "Darwin"), ("arm64", "Darwin")];
    for ((machine, kernel), platform) in machines.into_iter().zip(Platform::RELEASED) {
        write_program(home.path(), "uname", &format!("if [ $1 = -m ]; then echo {machine}; else echo {kernel}; fi"));
        let mut install = script("get-shoal.sh");
        install.args(["--from", &release.url, "--prefix"]).arg(home.path()).env("PATH", &path);
        check(&mut install, 0, &format!("installed shoal 1.0.0 {platform}"));
    }
    let mut service = script("get-shoal.sh");
    service.args(["--from", &release.url, "--service"]).env("DESTDIR", home.path()).env("PATH", &path);
    check(&mut service, 1, "a node runs only on Linux");
}

#[test]
fn the_image_is_built_from_the_archive_and_must_report_its_version() {
    let (release, tools) = (Release::serve(), tempfile::tempdir().unwrap());
    let build = |reported: &str| {
        let cases = format!("build) test -f $4/Dockerfile -a -x $4/entrypoint.sh;; run) echo shoal {reported};; save) echo $2 > $4;;");
        image::build(&write_program(tools.path(), "docker", &format!("case $1 in {cases} esac")), release.directory.path(), "1.0.0")
    };
    assert!(build("1.0.0").unwrap_err().to_string().contains("run `cargo xtask package` first"));
    release.pack("1.0.0", Platform::HOST);
    assert!(build("0.9.0").unwrap_err().to_string().contains("reports `shoal 0.9.0`"));
    assert_eq!(process::output(Command::new("zcat").arg(build("1.0.0").unwrap())).unwrap(), "shoal:1.0.0\n");
}
