//! What the cluster does in place of a proxy: certificates, files for open tabs, route policies and WebSockets.

use std::{
    fs,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::{
    http::{Answer, Connection},
    processes, websocket,
};

use crate::{
    overload::Limited,
    pebble::Pebble,
    rehearse::{
        machine::Machine,
        network::LAPTOP_ADDRESS,
        request::{Request, TIMEOUT, Target},
        stage::{CHAT_COMPONENT, Stage},
        wait::{PATIENCE, until},
    },
};

/// Between two rounds of a client that watches all gateways.
const WATCH_PAUSE: Duration = Duration::from_millis(50);

/// How far the admitted requests may be from the limit. Wider than the benchmark's goal: the run is short, and the machines are busy.
const LIMIT_TOLERANCE: f64 = 0.1;

/// One host gets its certificate through a follower. The name of another leads nowhere, and `why` must say so.
pub fn certificates(stage: &mut Stage) -> Result<()> {
    let follower = &stage.servers[(stage.leader()? + 1) % stage.servers.len()];
    let pebble = Pebble::start(&stage.laptop.directory, LAPTOP_ADDRESS, &format!("{}:80", follower.address))?;
    pebble.point("astray.test", LAPTOP_ADDRESS)?;
    follower.shell.apply(&pebble.cluster_manifest())?;
    stage.laptop.write("secure/index.html", "<h1>Secure</h1>")?;
    let start = Instant::now();
    stage.laptop.apply(&app("secure", "./secure", "routes: [{host: secure.test, tls: auto}, {host: astray.test, tls: auto}]"))?;
    for server in &stage.servers {
        let page = until(PATIENCE, || pebble.get(&format!("{}:443", server.address), "secure.test"))?;
        stage.check(page.contains("Secure"), format!("{} answers over HTTPS with {page}", server.name));
    }
    stage.note(format!("every gateway had the certificate after {:.1?}", start.elapsed()));
    expect_status(stage, "secure.test", &[], 308)?;
    stage.ask_all_gateways(&Request::get(Target::Site, "astray.test", "/", "Secure"))?;
    until(PATIENCE, || {
        let said = String::from_utf8_lossy(&stage.laptop.command("why https://astray.test/").output()?.stdout).into_owned();
        ensure!(said.contains("connection refused"), "`shoal why` does not show what the issuer said: {said}");
        Ok(())
    })?;
    delete(stage, "secure")
}

/// A tab that was opened before a deploy goes on loading its chunk, also after the old revision has stopped.
pub fn open_tabs(stage: &Stage) -> Result<()> {
    const HOST: &str = "tabs.localhost";
    let [old, new] = ["/assets/cart-BxK3a9_f.js", "/assets/cart-D7qZw0Lp.js"];
    let script = |path: &str| format!("console.log('{path}');\n").repeat(200);
    let deploy = |chunk: &str| {
        let _ = fs::remove_dir_all(stage.laptop.directory.join("tabs"));
        stage.laptop.write("tabs/index.html", format!("<script src=\"{chunk}\"></script>"))?;
        stage.laptop.write(&format!("tabs{chunk}"), script(chunk))?;
        stage.laptop.apply(&app("tabs", "./tabs", &format!("scale: {{replicas: 2}}, routes: [{{host: {HOST}}}]")))?;
        stage.laptop.run("wait app/tabs --for stable")?;
        stage.ask_all_gateways(&Request::get(Target::Site, HOST, "/", chunk))?;
        stage.ask_all_gateways(&Request::get(Target::Site, HOST, chunk, &script(chunk)))
    };
    deploy(old)?;
    let tab = Request::get(Target::Site, HOST, old, &script(old));
    watch(stage, |gateway| tab.send(gateway).context("the chunk of an open tab"), || deploy(new))?;
    for (server, chunk) in stage.servers.iter().flat_map(|server| [(server, old), (server, new)]) {
        let answer = get(&server.gateway(), HOST, chunk, &[("Accept-Encoding", "br, gzip")])?;
        let is_compressed = answer.status == 200 && answer.body.len() < script(chunk).len() / 4;
        stage.check(is_compressed, format!("{} does not compress {chunk}", server.name));
    }
    delete(stage, "tabs")
}

/// A stranger asks every gateway from before the app exists until it is gone, and never gets an answer of it.
pub fn route_policies(stage: &Stage) -> Result<()> {
    const HOST: &str = "partners.localhost";
    const PER_SECOND: u32 = 20;
    let [first, second] = ["first-key-of-ana", "second-key-of-ana"];
    let deploy = |page: &str| {
        stage.laptop.write("partners/index.html", page)?;
        let policies = format!("auth: {{apiKeys: {{secret: partners}}}}, rateLimit: {{requests: {PER_SECOND}, by: caller}}");
        stage.laptop.apply(&app("partners", "./partners", &format!("scale: {{replicas: 2}}, routes: [{{host: {HOST}, {policies}}}]")))
    };
    let stranger = |gateway: &str| {
        for headers in [&[][..], &[("X-Api-Key", "a-guess")]] {
            let status = get(gateway, HOST, "/", headers)?.status;
            ensure!(matches!(status, 401 | 404 | 503), "a stranger got {status}");
        }
        Ok(())
    };
    watch(stage, stranger, || {
        stage.laptop.pipe(first, "secret set partners ana --type apiKeys")?;
        deploy("<h1>Prices</h1>")?;
        expect_status(stage, HOST, &[], 401)?;
        expect_status(stage, HOST, &[("X-Api-Key", first)], 200)?;
        deploy("<h1>New prices</h1>")?;
        stage.laptop.run("rollout undo app/partners")?;

        let route = Limited { host: HOST, headers: &[("X-Api-Key", first)], per_second: PER_SECOND };
        let shares = route.overload(&gateways(stage), Duration::from_secs(stage.options.size(20, 10)))?;
        let found = format!("at {:.1} times the limit, the gateways admitted {:.0} % of it", shares.offered, shares.admitted * 100.0);
        stage.check((shares.admitted - 1.0).abs() <= LIMIT_TOLERANCE, &found);
        stage.note(found);

        stage.laptop.pipe(second, "secret set partners ana")?;
        until(PATIENCE, || expect_status(stage, HOST, &[("X-Api-Key", first)], 401))?;
        until(PATIENCE, || expect_status(stage, HOST, &[("X-Api-Key", second)], 200))?;
        delete(stage, "partners")
    })
}

/// A key is revoked while no fsync of a follower returns. Its gateway must refuse the key like the others.
pub fn stalled_disk(stage: &mut Stage) -> Result<()> {
    const HOST: &str = "suppliers.localhost";
    let [first, second] = ["first-key-of-bob", "second-key-of-bob"];
    stage.laptop.pipe(first, "secret set suppliers bob --type apiKeys")?;
    stage.laptop.write("suppliers/index.html", "<h1>Orders</h1>")?;
    stage.laptop.apply(&app(
        "suppliers",
        "./suppliers",
        &format!("routes: [{{host: {HOST}, auth: {{apiKeys: {{secret: suppliers}}}}}}]"),
    ))?;
    until(PATIENCE, || expect_status(stage, HOST, &[("X-Api-Key", first)], 200))?;
    stage.hand_leadership_to(0)?;
    let admin = &stage.servers[0].shell;
    let stalled = &stage.servers[2];
    let fallbacks = || stalled.log().map(|log| log.matches("following another server").count());
    let before = fallbacks()?;
    with_stalled_disk(stalled, || {
        until(PATIENCE, || {
            // Only a write reveals the stall.
            admin.pipe(&stage.unique("value"), "secret set disk-probe value")?;
            ensure!(fallbacks()? > before, "the worker has not left its control plane; can strace attach?");
            Ok(())
        })?;
        admin.pipe(second, "secret set suppliers bob")?;
        until(PATIENCE, || expect_status(stage, HOST, &[("X-Api-Key", first)], 401))?;
        until(PATIENCE, || expect_status(stage, HOST, &[("X-Api-Key", second)], 200))
    })?;
    stage.wait_until_healthy()?;
    delete(stage, "suppliers")
}

/// Runs `work` while every fsync of the control plane of `machine` hangs.
fn with_stalled_disk(machine: &Machine, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let process = processes::child(machine.supervisor()?, "control-plane")?.to_string();
    let arguments = ["-f", "-p", &process, "--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_enter=600s"];
    let mut tracer = Command::new("strace").args(arguments).stderr(Stdio::null()).spawn().context("starting strace")?;
    let result = work();
    tracer.kill().and(tracer.wait())?;
    result
}

/// Rooms whose members are on all gateways chat through a release and its undoing.
pub fn websockets(stage: &Stage) -> Result<()> {
    const HOST: &str = "chat.localhost";
    let deploy = |release: &str| {
        let fields = format!("env: {{RELEASE: {release}}}, scale: {{replicas: 2}}, routes: [{{host: {HOST}, path: /ws, websocket: true}}]");
        stage.laptop.apply(&app("chat", CHAT_COMPONENT, &fields))
    };
    deploy("first")?;
    let mut rooms = websocket::open_rooms(&gateways(stage), HOST, stage.options.size(10, 3), 6)?;
    let (chat, released) = websocket::chat_during(&mut rooms, || {
        deploy("second")?;
        stage.laptop.run("wait app/chat --for stable")?;
        stage.laptop.run("rollout undo app/chat")
    });
    released?;
    stage.check(chat.disconnects.is_empty(), format!("WebSockets ended during a release: {}", chat.disconnects.join(", ")));
    stage.check(chat.lost == 0, format!("{} deliveries to WebSockets were lost", chat.lost));
    stage.note(format!("{} messages made {} deliveries", chat.sent, chat.delivered));

    delete(stage, "chat")?;
    let ends = rooms.iter_mut().flatten().filter_map(|socket| socket.wait_for("nothing more is said").err());
    let other = ends.map(|end| end.to_string()).find(|end| end != "closed with 1001");
    stage.check(other.is_none(), format!("a WebSocket of a deleted app did not close with 1001: {}", other.unwrap_or_default()));
    Ok(())
}

/// Runs `work` while a client repeats `look` at every gateway, and once more after it. Its first error fails the scene.
pub(super) fn watch(stage: &Stage, look: impl Fn(&str) -> Result<()> + Sync, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let (gateways, stop) = (gateways(stage), AtomicBool::new(false));
    let look_at_all = || gateways.iter().try_for_each(|gateway| look(gateway).with_context(|| format!("through {gateway}")));
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !stop.load(Relaxed) {
                look_at_all()?;
                thread::sleep(WATCH_PAUSE);
            }
            look_at_all()
        });
        let worked = work();
        stop.store(true, Relaxed);
        if let Err(error) = client.join().expect("a client does not panic") {
            stage.check(false, format!("{error:#}"));
        }
        worked
    })
}

/// Fails unless every gateway answers `GET /` with `expected`.
pub(super) fn expect_status(stage: &Stage, host: &str, headers: &[(&str, &str)], expected: u16) -> Result<()> {
    for server in &stage.servers {
        let Answer { status, body, .. } = get(&server.gateway(), host, "/", headers)?;
        ensure!(status == expected, "{} answers {host} with {status} instead of {expected}: {body:.200}", server.name);
    }
    Ok(())
}

pub(super) fn get(gateway: &str, host: &str, path: &str, headers: &[(&str, &str)]) -> Result<Answer> {
    Connection::open_with_timeout(gateway, TIMEOUT)?.get_with(host, path, headers)
}

pub(super) fn gateways(stage: &Stage) -> Vec<String> {
    stage.servers.iter().map(Machine::gateway).collect()
}

pub(super) fn delete(stage: &Stage, app: &str) -> Result<()> {
    stage.laptop.run(&format!("delete app {app} --yes")).map(drop)
}

/// An app with one component, whose other `fields` have commas between them. Its watch is short, so that a scene outlasts the standby.
pub(super) fn app(name: &str, source: &str, fields: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: {name}}}
spec:
  rollout: {{watch: 5s}}
  components:
    web: {{source: {source}, {fields}}}
"
    )
}
