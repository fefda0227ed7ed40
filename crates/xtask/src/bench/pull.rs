//! A large component from a registry, beside skopeo.

use std::{fs, io::Read as _, process::Command, time::Instant};

use anyhow::{Context, Result, ensure};

use super::{
    report::{Section, median},
    server::Bench,
};
use crate::{docker_registry::Registry, process};

const PADDING_BYTES: u32 = 50 << 20;

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let server = bench.start()?;
    let directory = server.directory.path();
    let registry = Registry::start(directory)?;
    let (file, manifest, name) = (directory.join("large.wasm"), directory.join("large.yaml"), format!("{}/large:1", registry.host));
    fs::write(&file, padded(fs::read(bench.guests.join("hello.wasm"))?)?)?;
    process::output(bench.command(&server).arg("push").arg(file).arg(format!("oci://{name}")))?;
    let spec = format!("{{components: {{web: {{source: \"oci://{name}\"}}}}}}");
    fs::write(&manifest, format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: large}}, spec: {spec}}}"))?;
    let (mut own, mut peer) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let scratch = tempfile::tempdir_in(directory)?;
        own.push(millis(bench.command(&server).arg("plan").arg(&manifest).env("XDG_CACHE_HOME", scratch.path()), 2)?);
        let mut skopeo = Command::new("skopeo");
        skopeo.args(["copy", "--insecure-policy", "--src-tls-verify=false", &format!("docker://{name}")]);
        peer.push(millis(skopeo.arg(format!("dir:{}", scratch.path().join("copy").display())), 0)?);
    }
    let (own, peer) = (median(own.into_iter()), median(peer.into_iter()));
    let how = format!("`docker-registry` on loopback, an empty cache; medians of {rounds} alternating rounds");
    let mut section = Section::new("Pulling a component of 50 MiB", &how, &["", "time", "× skopeo"]);
    for (what, time) in [("`shoal plan`, which also inspects it and asks the server", own), ("`skopeo copy`", peer)] {
        section.row(vec![what.to_owned(), format!("{time:.0} ms"), format!("{:.2}", time / peer)]);
    }
    Ok(section)
}

/// Adds a custom section of random bytes.
fn padded(mut component: Vec<u8>) -> Result<Vec<u8>> {
    let size = (0..4).map(|group| ((PADDING_BYTES + 2) >> (7 * group)) as u8 & 0x7f | if group < 3 { 0x80 } else { 0 });
    component.extend([0].into_iter().chain(size).chain([1, b'x']));
    fs::File::open("/dev/urandom")?.take(PADDING_BYTES.into()).read_to_end(&mut component)?;
    Ok(component)
}

fn millis(command: &mut Command, expected: i32) -> Result<f64> {
    let start = Instant::now();
    let output = command.output().with_context(|| format!("starting {:?}", command.get_program()))?;
    ensure!(output.status.code() == Some(expected), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(start.elapsed().as_secs_f64() * 1e3)
}
