//! An app that keeps uploads in a Volume, by docs/operate/volumes.md. The Volume stays, so that later scenes find it in their backups.

use std::{
    fs,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::http::Connection;

use super::{edge::watch, machines};
use crate::{
    process,
    rehearse::{
        request::{Request, TIMEOUT, Target},
        shell::Shell,
        stage::{FILES_COMPONENT, Stage},
        wait::{self, PATIENCE},
    },
};

const MANIFEST: &str = "apiVersion: shoal.dev/v1\nkind: Volume\nmetadata: {name: files}\nspec: {maxBytes: 256Mi}\n";

const HOST: &str = "files.localhost";

/// The directory of the uploads in the app. The laptop's directory of this name has an empty file for every acknowledged upload.
const UPLOADS: &str = "uploads";

/// The app and the Volume of [`rewrite`], and the directory of its files.
const DRAFTS: &str = "drafts";
const DRAFTS_HOST: &str = "drafts.localhost";
const DRAFTS_COUNT: usize = 8;

pub fn play(stage: &mut Stage) -> Result<()> {
    stage.laptop.apply(MANIFEST)?;
    deploy(stage, "first")?;
    watch(
        stage,
        |gateway| upload(stage, gateway),
        || {
            deploy(stage, "second")?;
            drain_holder(stage)?;
            // Later scenes rely on the first server.
            if holder(stage)? == 0 {
                drain_holder(stage)?;
            }
            check_export(stage, &stage.laptop)
        },
    )?;
    lose_holder(stage)?;
    stage.servers.iter().try_for_each(|server| upload(stage, &server.gateway()))?;
    stage.laptop.run("delete app files --yes")?;
    stage.note(format!("{} uploads were acknowledged", acknowledged(stage)?.len()));
    check_export(stage, &stage.laptop)
}

/// Replaces a fixed set of files in a second Volume, whose size therefore stays constant. In a soak its app keeps running, so that it
/// meets the faults of the other scenes, and the next repetition checks the files.
pub fn rewrite(stage: &Stage) -> Result<()> {
    let release = || deploy_as(stage, DRAFTS, &stage.unique("release"));
    stage.laptop.apply(&MANIFEST.replace("files", DRAFTS).replace("256Mi", "16Mi"))?;
    release()?;
    check_drafts(stage)?;
    let turn = AtomicUsize::new(0);
    let replace = |gateway: &str| {
        let (path, name) = (format!("{DRAFTS}/{}", turn.fetch_add(1, Relaxed) % DRAFTS_COUNT), stage.unique("draft"));
        put(gateway, DRAFTS_HOST, &path, &name)?;
        stage.laptop.write(&path, name)
    };
    watch(stage, replace, || (0..3).try_for_each(|_| release()))?;
    check_drafts(stage)?;
    if stage.options.soak.is_none() {
        stage.laptop.run(&format!("delete app {DRAFTS} --yes"))?;
    }
    Ok(())
}

/// The laptop has the name of the last acknowledged contents of each file.
fn check_drafts(stage: &Stage) -> Result<()> {
    (0..DRAFTS_COUNT).map(|number| format!("{DRAFTS}/{number}")).try_for_each(|path| {
        let Ok(name) = fs::read_to_string(stage.laptop.directory.join(&path)) else { return Ok(()) };
        stage.ask_all_gateways(&Request::get(Target::Site, DRAFTS_HOST, &format!("/{path}"), &contents(&name)))
    })
}

/// Fails unless an export through `shell` has every acknowledged upload. Does nothing if the scene has not run.
pub fn check_export(stage: &Stage, shell: &Shell) -> Result<()> {
    let expected = acknowledged(stage)?;
    if expected.is_empty() {
        return Ok(());
    }
    let directory = tempfile::tempdir_in(&shell.directory)?;
    process::output(shell.command("volume export files").arg(directory.path().join("files.tar.gz")))?;
    process::run(Command::new("tar").args(["--extract", "--file", "files.tar.gz"]).current_dir(&directory))?;
    let exported = directory.path().join("data").join(UPLOADS);
    let wrong: Vec<_> = expected.iter().filter(|name| fs::read_to_string(exported.join(name)).ok() != Some(contents(name))).collect();
    ensure!(wrong.is_empty(), "{} of {} uploads are missing or wrong in the export, such as {}", wrong.len(), expected.len(), wrong[0]);
    Ok(())
}

/// Fails unless the restored cluster has every upload, and the app can use the Volume again. Does nothing if the scene has not run.
pub fn check_restored(stage: &Stage) -> Result<()> {
    let Some(name) = acknowledged(stage)?.pop() else { return Ok(()) };
    deploy(stage, "restored")?;
    stage.ask_all_gateways(&download(&name))?;
    stage.at_every_gateway(|server| upload(stage, &server.gateway()))?;
    check_export(stage, &stage.laptop)
}

fn deploy(stage: &Stage, release: &str) -> Result<()> {
    deploy_as(stage, "files", release)
}

/// The app, its host and its Volume have the same `name`.
fn deploy_as(stage: &Stage, name: &str, release: &str) -> Result<()> {
    stage.laptop.apply(&format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: {name}}}
spec:
  components:
    web:
      source: {FILES_COMPONENT}
      env: {{RELEASE: {release}}}
      routes: [{{host: {name}.localhost}}]
      volume: {{to: {name}, paths: {{data: /data}}}}
"
    ))
}

fn drain_holder(stage: &Stage) -> Result<()> {
    let drained = holder(stage)?;
    let (admin, name) = (&stage.servers[0].shell, stage.servers[drained].name);
    let successor = admin.run(&format!("node drain {name}")).and_then(|_| holder(stage));
    admin.run(&format!("node uncordon {name}"))?;
    ensure!(successor? != drained, "{name} holds the Volume after `node drain` has returned");
    Ok(())
}

/// Uploads may fail meanwhile. They use only the first gateway, which stays.
fn lose_holder(stage: &Stage) -> Result<()> {
    stage.traffic.seen().may_interrupt = true;
    let (lost, survivor) = (holder(stage)?, stage.servers[0].gateway());
    let successes = Mutex::new(vec![Instant::now()]);
    let client = |gateway: &str| {
        if gateway == survivor && upload(stage, gateway).is_ok() {
            successes.lock().expect("no client panics").push(Instant::now());
        }
        Ok(())
    };
    watch(stage, client, || machines::lose_and_replace(stage, lost))?;
    let successes = [successes.into_inner()?, vec![Instant::now()]].concat();
    let pause = successes.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(Duration::ZERO);
    stage.note(format!("uploads paused for {pause:.1?} when the holder was lost"));
    Ok(())
}

/// The position of the server that holds the Volume.
fn holder(stage: &Stage) -> Result<usize> {
    wait::until(PATIENCE, || stage.position(&stage.laptop.json("get volume files")?["status"]["holder"]["node"]))
}

/// Uploads a new file, and reads it back.
fn upload(stage: &Stage, gateway: &str) -> Result<()> {
    let name = stage.unique("upload");
    let path = format!("{UPLOADS}/{name}");
    put(gateway, HOST, &path, &name)?;
    stage.laptop.write(&path, "")?;
    download(&name).send(gateway).with_context(|| format!("reading {name}"))
}

fn put(gateway: &str, host: &str, path: &str, name: &str) -> Result<()> {
    let answer = Connection::open_with_timeout(gateway, TIMEOUT)?.request("PUT", host, &format!("/{path}"), &[], &contents(name))?;
    ensure!(answer.status == 200, "an upload got {}: {:.200}", answer.status, answer.body);
    Ok(())
}

fn download(name: &str) -> Request {
    Request::get(Target::Site, HOST, &format!("/{UPLOADS}/{name}"), &contents(name))
}

/// Longer than one block.
fn contents(name: &str) -> String {
    format!("{name}\n").repeat(500)
}

fn acknowledged(stage: &Stage) -> Result<Vec<String>> {
    let entries = fs::read_dir(stage.laptop.directory.join(UPLOADS)).into_iter().flatten();
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
