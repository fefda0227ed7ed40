//! Debian's `docker-registry` with a login, and a scripted HTTP server for what a real one does not do.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
};

/// `ana`, with the password `secret`.
const HTPASSWD: &str = "ana:$2y$04$EFf0GB9Z3ZuzNsaC8FHZ5eJUhjSAHR1Vxw.tGwvH5EmU2U6EEZna6";

/// A running registry. Ends when it is dropped.
pub struct Registry {
    /// `127.0.0.1:PORT`.
    pub host: String,
    _server: harness::registry::Registry,
    directory: tempfile::TempDir,
}

/// Whether `program` is installed; if not, says that the test is skipped.
pub fn is_installed(program: &str) -> bool {
    let is_there = harness::command::find(program).is_some();
    if !is_there {
        test_support::skip(format!("`{program}` is not installed"));
    }
    is_there
}

impl Registry {
    /// `None` if it is not installed.
    pub async fn start() -> Option<Self> {
        is_installed("docker-registry").then_some(())?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let server = harness::registry::Registry::start(directory.path(), Some(HTPASSWD)).expect("the registry starts");
        Some(Self { host: server.host.clone(), _server: server, directory })
    }

    /// Where it stores the blob with the digest `hex`.
    pub fn blob_file(&self, hex: &str) -> PathBuf {
        self.directory.path().join(format!("registry/docker/registry/v2/blobs/sha256/{}/{hex}/data", &hex[..2]))
    }

    /// A directory for `DOCKER_CONFIG`, with the login of `ana`.
    pub fn login(&self, password: &str) -> PathBuf {
        let directory = self.directory.path().join(password);
        write_login(&directory, &self.host, password);
        directory
    }
}

/// Writes Docker's `config.json` with the login of `ana`.
pub fn write_login(directory: &Path, host: &str, password: &str) {
    let config = serde_json::json!({"auths": {host: {"auth": data_encoding::BASE64.encode(format!("ana:{password}").as_bytes())}}});
    fs::create_dir_all(directory).and_then(|()| fs::write(directory.join("config.json"), config.to_string())).expect("written");
}

/// Returns the address of a server that calls `answer` with it, the head of each request in lower case, and the connection.
pub fn scripted(answer: impl Fn(&str, &str, &mut TcpStream) -> std::io::Result<()> + Send + Clone + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let own = address.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (answer, own) = (answer.clone(), own.clone());
            std::thread::spawn(move || {
                let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                answer(&own, &head.join("\n").to_lowercase(), &mut stream)
            });
        }
    });
    address
}
