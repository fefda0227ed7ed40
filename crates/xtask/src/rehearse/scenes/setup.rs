//! From empty machines to a shop with users, by docs/operate/install.md.

use anyhow::{Context, Result};

use crate::rehearse::{
    request::{Request, small_app_name, small_app_page},
    stage::Stage,
    wait::{self, PATIENCE},
    why,
};

pub fn install(stage: &mut Stage) -> Result<()> {
    stage.laptop.run("formation-token create --out formation.token")?;
    let peers = stage.servers.iter().map(|server| server.address).collect::<Vec<_>>().join(",");
    for server in &mut stage.servers {
        stage.laptop.copy_to("formation.token", &server.shell)?;
        server
            .enable(&format!("SHOAL_EXPECT=3 SHOAL_PEERS={peers} SHOAL_JOIN_TOKEN_FILE=formation.token SHOAL_API=0.0.0.0:7070 server"))?;
    }
    for server in &mut stage.servers {
        server.start()?;
    }
    for server in &stage.servers {
        std::fs::remove_file(server.shell.directory.join("formation.token"))?;
    }

    let server = &stage.servers[0].shell;
    stage.laptop.write("ci.token", server.run("token create ci --role deployer")?)?;
    log_in(stage)?;
    stage.wait_until_healthy()
}

/// Logs the laptop in with its token.
pub fn log_in(stage: &Stage) -> Result<()> {
    let authority = stage.servers[0].shell.json("ca show")?;
    let digest = authority["digest"].as_str().context("`shoal ca show` has no digest")?;
    let urls = stage.servers.iter().map(|server| format!("https://{}:7070", server.address)).collect::<Vec<_>>().join(" ");
    stage.laptop.run(&format!("login {urls} --ca-digest {digest} --token-file ci.token")).map(drop)
}

pub fn deploy(stage: &mut Stage) -> Result<()> {
    stage.laptop.pipe("first-key\nfirst-key", "secret set shop key next-key")?;
    stage.traffic.use_key("first-key");
    stage.laptop.run("apply -f shop/app.yaml")?;
    let mut manifests = Vec::new();
    for number in 0..stage.options.apps {
        let name = small_app_name(number);
        stage.laptop.write(&format!("{name}/index.html"), small_app_page(number))?;
        manifests.push(small_app(&name));
    }
    stage.laptop.apply(&manifests.join("---\n"))?;

    // `apply` has returned, so nothing is left to wait for.
    let small_apps = (0..stage.options.apps).map(Request::small_app);
    for request in small_apps.chain([Request::page(), Request::api("/api/release", "first")]) {
        stage.ask_all_gateways(&request)?;
    }
    for request in [Request::page(), Request::small_app(0), Request::login("first-key")] {
        wait::until(PATIENCE, || why::ensure_ok(&stage.laptop, &request))?;
    }
    stage.open_shop();
    Ok(())
}

/// The default scale: one instance, which is idle without requests.
fn small_app(name: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: {name}}}
spec:
  components:
    web:
      source: ./{name}
      resources: {{memory: 8Mi, instanceMemory: 16Mi}}
      routes: [{{host: {name}.localhost}}]
"
    )
}
