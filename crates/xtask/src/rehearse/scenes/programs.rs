//! Programs that are more than one handler: a server that listens, and a component with a middleware and a dependency.

use std::fs;

use anyhow::{Result, ensure};
use harness::{http::Answer, websocket::Socket};

use super::edge::{app, delete, expect_status, gateways, get, watch};
use crate::rehearse::{
    stage::Stage,
    wait::{PATIENCE, until},
};

/// The samples that these scenes find on the laptop, as `NAME.wasm`.
pub const GUESTS: [&str; 4] = ["listener", "wiki-login", "wiki-web", "wiki-markdown"];

/// Each release closes the WebSockets with 1012, and fails no request.
pub fn listening(stage: &Stage) -> Result<()> {
    const HOST: &str = "server.localhost";
    let deploy = |release: &str| {
        let process = "listen: {port: 8080}, reuse: {keepRunning: true}, scale: {replicas: 1}";
        let fields = format!("{process}, env: {{GREETING: {release}}}, routes: [{{host: {HOST}}}]");
        stage.laptop.apply(&app("server", "./listener.wasm", &fields))
    };
    let look = |gateway: &str| expect_body(get(gateway, HOST, "/", &[])?, "");
    deploy("first")?;
    let mut serving = "first";
    for release in ["second", "third"] {
        until(PATIENCE, || gateways(stage).iter().try_for_each(|gateway| expect_body(get(gateway, HOST, "/", &[])?, serving)))?;
        let mut sockets = Vec::new();
        for gateway in gateways(stage).iter().cycle().take(stage.options.size(30, 6)) {
            sockets.push(Socket::open(gateway, HOST, "/answer")?);
        }
        for _ in 0..20 {
            sockets.iter_mut().try_for_each(|socket| socket.send("hello"))?;
            sockets.iter_mut().try_for_each(|socket| socket.wait_for("heard"))?;
        }
        watch(stage, look, || deploy(release).and_then(|()| stage.laptop.run("wait app/server --for stable")).map(drop))?;
        let ends = sockets.iter_mut().filter_map(|socket| socket.wait_for("nothing more is said").err());
        let other = ends.map(|end| end.to_string()).find(|end| end != "closed with 1012");
        stage.check(other.is_none(), format!("a release did not close a WebSocket with 1012: {}", other.unwrap_or_default()));
        serving = release;
    }
    delete(stage, "server")
}

/// A release changes only the dependency. No request fails, and none passes the middleware without a password.
pub fn dependency(stage: &Stage) -> Result<()> {
    const HOST: &str = "wiki.localhost";
    /// `ana:word`
    const LOGIN: [(&str, &str); 1] = [("Authorization", "Basic YW5hOndvcmQ=")];
    const EMPTY_CUSTOM_SECTION: &[u8] = b"\0\x02\x01a";
    let deploy = |library: &str| {
        let login = format!("routes: [{{host: {HOST}}}], env: {{USER: ana, PASSWORD: word}}, next: page");
        let page = format!("    page: {{source: ./wiki-web.wasm, uses: {{'acme:markdown': {library}}}}}\n");
        stage.laptop.apply(&(app("wiki", "./wiki-login.wasm", &login) + &page))
    };
    let look = |gateway: &str| {
        let refused = get(gateway, HOST, "/", &[])?.status;
        ensure!(refused == 401, "a request without a password got {refused}");
        expect_body(get(gateway, HOST, "/", &LOGIN)?, "<em>ana</em>")
    };
    let library = fs::read(stage.laptop.directory.join("wiki-markdown.wasm"))?;
    stage.laptop.write("changed-markdown.wasm", [&library, EMPTY_CUSTOM_SECTION].concat())?;
    deploy("./wiki-markdown.wasm")?;
    until(PATIENCE, || expect_status(stage, HOST, &LOGIN, 200))?;
    watch(stage, look, || {
        deploy("./changed-markdown.wasm")?;
        stage.laptop.run("wait app/wiki --for stable")?;
        stage.laptop.run("rollout undo app/wiki").map(drop)
    })?;
    delete(stage, "wiki")
}

fn expect_body(Answer { status, body, .. }: Answer, part: &str) -> Result<()> {
    ensure!(status == 200 && body.contains(part), "the response is {status}: {body:.200}");
    Ok(())
}
