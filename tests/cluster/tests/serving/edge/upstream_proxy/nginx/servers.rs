//! Debian's servers with the applications of this folder, each behind nginx.

use std::{
    fs::{self, Permissions},
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
};

use cluster_tests::{free_address, registry::is_installed};
use harness::{daemon::Daemon, nginx::Nginx};
use rustix::process::Signal;
use tempfile::TempDir;

const APACHE: &str = "/usr/sbin/apache2";
const APACHE_MODULES: &str = "/usr/lib/apache2/modules";

pub struct Server {
    pub name: &'static str,
    pub address: String,
    /// The process and the signal for a graceful reload.
    pub reload: Option<(u32, Signal)>,
}

pub struct Servers {
    pub all: [Server; 4],
    /// The nginx that proxies `NAME.localhost` to each server.
    pub nginx: String,
    _proxies: [Nginx; 2],
    _daemons: [Daemon; 3],
    pub directory: TempDir,
}

impl Servers {
    /// `None` if a program is not installed.
    pub fn start() -> Option<Self> {
        ["nginx", "gunicorn", "php"].into_iter().all(is_installed).then_some(())?;
        let php_module = php_module()?;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        // Under root, Apache and nginx run their workers as another user.
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
        for (name, text, mode) in
            [("app.py", include_str!("app.py"), 0o644), ("app.php", include_str!("app.php"), 0o644), ("writes", "", 0o666)]
        {
            fs::write(path.join(name), text).unwrap();
            fs::set_permissions(path.join(name), Permissions::from_mode(mode)).unwrap();
        }
        let [apache, gunicorn, php, http2, http1, nginx] = [(); 6].map(|()| free_address());
        fs::write(path.join("apache.conf"), apache_configuration(path, &apache, &php_module)).unwrap();
        let daemons = [
            spawn(path, APACHE, &["-DFOREGROUND", "-d", path.to_str().unwrap(), "-f", "apache.conf"]),
            spawn(path, "gunicorn", &["--bind", &gunicorn, "--workers", "4", "--preload", "app:app"]),
            spawn(path, "php", &["-n", "-S", &php, "app.php"]),
        ];
        // nginx cannot proxy to HTTP/2, so the HTTP/2 server has a second port for it.
        let location = format!("proxy_pass http://{gunicorn}; proxy_set_header Host $http_host;");
        let server = start_nginx(path, "http2", &format!("server {{ listen {http2} http2; listen {http1}; location / {{ {location} }} }}"));
        let hosts = [("apache", &apache), ("gunicorn", &gunicorn), ("php", &php), ("http2", &http1)];
        let proxy = start_nginx(path, "proxy", &hosts.map(|(name, target)| proxy_configuration(&nginx, name, target)).concat());
        let all = [
            Server { name: "apache", address: apache, reload: Some((daemons[0].id(), Signal::USR1)) },
            Server { name: "http2", address: http2, reload: Some((server.id(), Signal::HUP)) },
            Server { name: "gunicorn", address: gunicorn, reload: Some((daemons[1].id(), Signal::HUP)) },
            Server { name: "php", address: php, reload: None },
        ];
        Some(Self { all, nginx, _proxies: [server, proxy], _daemons: daemons, directory })
    }
}

fn php_module() -> Option<String> {
    let mut modules = fs::read_dir(APACHE_MODULES).into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let module = modules.find(|name| name.starts_with("libphp"));
    if module.is_none() {
        test_support::skip("`libapache2-mod-php` is not installed");
    }
    module
}

/// Apache signals its whole process group when it stops.
fn spawn(directory: &Path, program: &str, arguments: &[&str]) -> Daemon {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory).process_group(0).stdout(Stdio::null()).stderr(Stdio::null());
    Daemon::with_stop_signal(&mut command, Signal::INT.as_raw()).unwrap()
}

/// Eight processes, each of which waits on a kept connection for longer than any timeout of the test.
fn apache_configuration(directory: &Path, address: &str, php_module: &str) -> String {
    let directory = directory.display();
    let modules =
        ["mpm_prefork", "authz_core", "alias"].map(|name| format!("LoadModule {name}_module {APACHE_MODULES}/mod_{name}.so\n")).concat();
    format!(
        "{modules}LoadModule php_module {APACHE_MODULES}/{php_module}
        Listen {address}
        ServerName localhost
        User nobody
        Group nogroup
        DefaultRuntimeDir {directory}
        PidFile apache.pid
        ErrorLog apache.log
        StartServers 8
        MinSpareServers 8
        MaxRequestWorkers 8
        KeepAliveTimeout 600
        AliasMatch .* {directory}/app.php
        SetHandler application/x-httpd-php\n"
    )
}

fn proxy_configuration(address: &str, name: &str, target: &str) -> String {
    let headers = ["Host $http_host", "X-Forwarded-Host $http_host", "X-Forwarded-For $remote_addr", "X-Forwarded-Proto $scheme"];
    let headers = headers.map(|header| format!("proxy_set_header {header};")).concat();
    format!("server {{ listen {address}; server_name {name}.localhost; location / {{ proxy_pass http://{target}; {headers} }} }}")
}

fn start_nginx(directory: &Path, name: &str, servers: &str) -> Nginx {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {name}-{kind};")).concat();
    Nginx::start(directory, name, &format!("access_log off; proxy_http_version 1.1; {paths} {servers}")).unwrap()
}
