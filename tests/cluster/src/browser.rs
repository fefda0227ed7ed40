//! A headless Chromium, driven over WebDriver. Owns the browser's processes and its profile; must never reach a host other than this machine.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use rustix::process::{Pid, geteuid};
use serde_json::{Value, json};

use crate::{
    DEADLINE, eventually,
    node::{children_of, kill},
    postgres::find_program,
    raw,
};

/// The Tab key, for [`Browser::press`].
pub const TAB: &str = "\u{e004}";
/// The Enter key.
pub const ENTER: &str = "\u{e007}";
/// The Escape key.
pub const ESCAPE: &str = "\u{e00c}";

const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    // Containers have a small /dev/shm.
    "--disable-dev-shm-usage",
    // A page that names another host fails, with an error in the console.
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE *.localhost",
];

/// A browser with one tab of 1280 by 800 pixels. Killed when dropped.
pub struct Browser {
    driver: Child,
    address: String,
    session: String,
    directory: tempfile::TempDir,
}

impl Browser {
    /// Starts `chromium` through `chromedriver`. Prints `SKIPPED` and returns `None` when one of them is not in `PATH`.
    pub async fn start() -> Option<Self> {
        let chromium = find_program("chromium", "chromium")?;
        let chromedriver = find_program("chromedriver", "chromium-driver")?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = directory.path().join("driver.log");
        let mut command = Command::new(chromedriver);
        command.arg("--port=0").stdin(Stdio::null()).stderr(Stdio::null()).stdout(fs::File::create(&log).expect("a log file"));
        for variable in ["TMPDIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"] {
            command.env(variable, directory.path());
        }
        let driver = command.spawn().expect("chromedriver starts");
        let mut browser = Self { driver, address: String::new(), session: String::new(), directory };
        browser.address = eventually("the port of chromedriver", || async {
            let text = fs::read_to_string(&log).ok()?;
            let (port, _) = text.split_once("started successfully on port ")?.1.split_once('.')?;
            Some(format!("127.0.0.1:{port}"))
        })
        .await;

        let mut flags = FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--user-data-dir={}", browser.directory.path().join("profile").display()));
        if geteuid().is_root() {
            // Chromium refuses to start its sandbox as root.
            flags.push("--no-sandbox".to_owned());
        }
        let capabilities = json!({
            "acceptInsecureCerts": true,
            "goog:chromeOptions": {"binary": chromium, "args": flags},
            "goog:loggingPrefs": {"browser": "ALL"},
        });
        let created = browser.post("/session", json!({"capabilities": {"alwaysMatch": capabilities}})).await;
        browser.session = created["sessionId"].as_str().expect("a session has an id").to_owned();
        browser.resize(1280, 800).await;
        Some(browser)
    }

    /// Loads `url` and waits for its `load` event. Any certificate is accepted.
    pub async fn open(&self, url: &str) {
        self.command("url", json!({"url": url})).await;
    }

    /// Runs `script` as the body of a function in the page and returns its result; a promise is awaited. Panics if it throws.
    pub async fn run(&self, script: &str) -> Value {
        self.command("execute/sync", json!({"script": script, "args": []})).await
    }

    /// Waits until the JavaScript `expression` is truthy and returns its value.
    pub async fn wait_for(&self, expression: &str) -> Value {
        let script = format!("return ({expression}) || null");
        eventually(expression, || async { Some(self.run(&script).await).filter(|value| !value.is_null()) }).await
    }

    /// Presses and releases one key for each character of `keys`. See [`TAB`], [`ENTER`] and [`ESCAPE`].
    pub async fn press(&self, keys: &str) {
        let strokes = keys.chars().flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key})));
        self.command("actions", json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes.collect::<Vec<_>>()}]})).await;
    }

    /// Sets the size of the page in CSS pixels. The window itself cannot be narrower than 500.
    pub async fn resize(&self, width: u32, height: u32) {
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", metrics).await;
    }

    /// Sets `prefers-color-scheme`.
    pub async fn set_dark(&self, is_dark: bool) {
        let feature = json!({"name": "prefers-color-scheme", "value": if is_dark { "dark" } else { "light" }});
        self.devtools("Emulation.setEmulatedMedia", json!({"features": [feature]})).await;
    }

    /// Errors and warnings in the console since the last call, including failed requests and violations of a security policy.
    pub async fn console_errors(&self) -> Vec<String> {
        let entries = self.command("se/log", json!({"type": "browser"})).await;
        let entries = entries.as_array().expect("a log is a list").iter();
        entries
            .filter(|entry| matches!(entry["level"].as_str(), Some("SEVERE" | "WARNING")))
            .map(|entry| entry["message"].as_str().unwrap_or_default().to_owned())
            .collect()
    }

    /// Writes the visible part of the page to `NAME.png` in the directory `SHOAL_SCREENSHOTS`. Does nothing without that variable.
    pub async fn screenshot(&self, name: &str) {
        let Some(directory) = std::env::var_os("SHOAL_SCREENSHOTS") else { return };
        let picture = self.devtools("Page.captureScreenshot", json!({"format": "png"})).await;
        let bytes = data_encoding::BASE64.decode(picture["data"].as_str().unwrap_or_default().as_bytes()).expect("a picture in base64");
        fs::create_dir_all(&directory).expect("a directory for screenshots");
        fs::write(Path::new(&directory).join(format!("{name}.png")), bytes).expect("a screenshot is written");
    }

    async fn devtools(&self, method: &str, parameters: Value) -> Value {
        self.command("goog/cdp/execute", json!({"cmd": method, "params": parameters})).await
    }

    async fn command(&self, name: &str, body: Value) -> Value {
        self.post(&format!("/session/{}/{name}", self.session), body).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let request = Request::post(path).header("host", &self.address).header("content-type", "application/json");
        let request = request.body(Full::new(Bytes::from(body.to_string()))).expect("a request");
        let answer = tokio::time::timeout(DEADLINE, raw::send(&self.address, request)).await;
        let answer = answer.expect("chromedriver answers in time").expect("chromedriver answers");
        let mut parsed: Value = serde_json::from_str(&answer.body).expect("chromedriver answers with JSON");
        assert_eq!(answer.status, 200, "{path} {body}: {}", parsed["value"]["message"]);
        parsed["value"].take()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        kill_tree(Pid::from_child(&self.driver));
        let _ = self.driver.wait();
    }
}

/// Chromium outlives a killed driver.
fn kill_tree(parent: Pid) {
    let children = children_of(parent);
    kill(parent);
    children.into_iter().for_each(kill_tree);
}
