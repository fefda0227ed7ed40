//! A second shop moves its orders into PostgreSQL, as docs/operate/postgresql.md says, and the database crashes.

use anyhow::{Context, Result, ensure};
use harness::postgres::Postgres;

use crate::rehearse::{
    ledger::{self, Finding},
    network::LAPTOP_ADDRESS,
    request::Request,
    stage::{self, COMPONENT, Stage},
    wait::{self, PATIENCE},
};

const HOST: &str = "depot.localhost";

/// Through each gateway, in each part of the scene.
const ORDERS: usize = 10;

pub fn play(stage: &Stage) -> Result<()> {
    let mut postgres = Postgres::create(LAPTOP_ADDRESS)?;
    postgres.start()?;
    let provider = postgres.provider();
    let object = |kind: &str, name: &str, spec: &str| {
        format!("apiVersion: shoal.dev/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
    };
    let buckets = "buckets: {orders: {maxBytes: 1Mi}, shipped: {maxBytes: 1Mi}}";
    let objects = [
        postgres.secret(),
        object("Store", "depot", buckets),
        object("Store", "depot-db", &format!("{provider}, {}", buckets.replace("1Mi", "100Gi"))),
        object("Queue", "depot", &format!("{provider}, topics: {{placed: {{}}}}")),
    ];
    stage.servers[0].shell.apply(&objects.join("---\n"))?;
    let mut acknowledged = Vec::new();
    deploy(stage, "depot")?;
    order(stage, "before", &mut acknowledged)?;
    until_shipped(stage, "depot", &acknowledged)?;

    stage.laptop.run("scale depot/api=0 depot/shipper=0")?;
    stage.laptop.run("store copy depot depot-db")?;
    deploy(stage, "depot-db")?;
    order(stage, "moved", &mut acknowledged)?;

    postgres.crash();
    let refused = request(stage, "refused");
    stage.check(stage::ask(&stage.servers[0], &refused).is_err(), "an order is accepted without the database");
    wait::until(PATIENCE, || {
        let said = String::from_utf8_lossy(&stage.laptop.command("why depot").output()?.stdout).into_owned();
        ensure!(said.contains("cannot be used"), "`shoal why` does not name the database: {said}");
        ensure!(stage.servers[0].shell.run("events")?.contains("DatabaseDown"), "no event names the database");
        Ok(())
    })?;
    stage.ask_all_gateways(&Request::page())?;
    postgres.start()?;
    order(stage, "after", &mut acknowledged)?;
    until_shipped(stage, "depot-db", &acknowledged)?;
    let unknown = stage.servers[0].shell.run("store unknown")?;
    stage.check(!unknown.contains("depot"), format!("declared data counts as unknown after the crash: {unknown}"));

    stage.laptop.run("delete app depot --yes")?;
    for object in ["queue depot --with-data", "store depot --with-data", "store depot-db --with-data", "secret db"] {
        stage.laptop.run(&format!("delete {object} --yes"))?;
    }
    Ok(())
}

/// Returns when no instance has another Store than `store`.
fn deploy(stage: &Stage, store: &str) -> Result<()> {
    let manifest = format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: depot}}
spec:
  components:
    api:
      source: {COMPONENT}
      secrets: {{KEY: {{secret: shop, key: key}}, NEXT_KEY: {{secret: shop, key: next-key}}}}
      scale: {{replicas: 2}}
      routes: [{{host: {HOST}, path: /api}}]
      links:
        store: {{orders: {{to: {store}, bucket: orders, access: write}}}}
        queue: {{queue: {{to: depot, topics: [placed]}}}}
    shipper:
      source: {COMPONENT}
      scale: {{replicas: 1}}
      triggers: {{messages: {{from: depot, topic: placed, path: /ship, retries: 20}}}}
      links: {{store: {{shipped: {{to: {store}, bucket: shipped, access: write}}}}}}
"
    );
    stage.laptop.write("depot.yaml", manifest)?;
    stage.laptop.run("apply -f depot.yaml --accept-permissions")?;
    stage.laptop.run("wait app/depot --for stable").map(drop)
}

fn request(stage: &Stage, id: &str) -> Request {
    let mut request = Request::order(id, &stage.traffic.key());
    HOST.clone_into(&mut request.host);
    request
}

/// An order that fails is followed by another one, as long as the database may need to start.
fn order(stage: &Stage, part: &str, acknowledged: &mut Vec<String>) -> Result<()> {
    let mut sent = 0;
    for server in stage.servers.iter().cycle().take(ORDERS * stage.servers.len()) {
        let id = wait::until(PATIENCE, || {
            sent += 1;
            let id = format!("{part}-{sent}");
            stage::ask(server, &request(stage, &id)).map(|()| id)
        });
        acknowledged.push(id.with_context(|| format!("ordering in the part `{part}`"))?);
    }
    Ok(())
}

fn until_shipped(stage: &Stage, store: &str, acknowledged: &[String]) -> Result<()> {
    wait::until(PATIENCE, || {
        let findings = ledger::audit(acknowledged, &stage::books(&stage.laptop, store)?);
        let wrong: Vec<_> = findings.into_iter().filter(|(finding, _)| *finding != Finding::Redelivered).collect();
        ensure!(wrong.is_empty(), "{} orders are wrong in the Store {store}, such as {:?}", wrong.len(), wrong[0]);
        Ok(())
    })
}
