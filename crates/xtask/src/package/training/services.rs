//! An app with the kinds of components that `shoal init` and the manual lead to: reused sandboxes, a site and an upstream.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    thread,
};

use anyhow::Result;

/// The components. Each has one instance, and the host `NAME.localhost`.
pub const NAMES: [&str; 4] = ["serial", "concurrent", "site", "upstream"];

const PAGE_BYTES: usize = 2_000;

/// Writes the app into `directory`, starts the target of its upstream, and returns the path of the manifest.
pub fn prepare(guests: &Path, directory: &Path) -> Result<PathBuf> {
    fs::create_dir(directory.join("site"))?;
    fs::write(directory.join("site/index.html"), "x".repeat(PAGE_BYTES))?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let target = listener.local_addr()?;
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(thread::spawn(move || answer(&stream)))));

    let guests = guests.display();
    let fields = [
        format!("source: \"{guests}/hello.wasm\", reuse: {{mode: serial}}"),
        format!("source: \"{guests}/hello_p3.wasm\", reuse: {{mode: concurrent}}"),
        "source: ./site".to_owned(),
        format!("upstream: {{targets: [\"http://{target}\"]}}"),
    ];
    let mut manifest = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: services}\nspec:\n  components:\n".to_owned();
    for (name, fields) in NAMES.iter().zip(fields) {
        manifest += &format!("    {name}: {{{fields}, scale: {{replicas: 1}}, routes: [{{host: {name}.localhost}}]}}\n");
    }
    let path = directory.join("services.yaml");
    fs::write(&path, manifest)?;
    Ok(path)
}

/// Answers requests without a body until the connection closes.
fn answer(mut stream: &TcpStream) -> io::Result<()> {
    let response = format!("HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: {PAGE_BYTES}\r\n\r\n{}", "x".repeat(PAGE_BYTES));
    for line in BufReader::new(stream).lines() {
        if line?.is_empty() {
            stream.write_all(response.as_bytes())?;
        }
    }
    Ok(())
}
