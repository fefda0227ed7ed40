//! A Spin app in a registry as a `spin.toml` in the cache, with its files beside it. Its components stay references into the registry.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use api::limits::ARTIFACT_BYTES_MAX;
use bytes::Bytes;
use data_encoding::{BASE64, BASE64_NOPAD};
use model::{
    Code,
    id::Digest,
    problem::Problem,
    remote::{self, Reference, Remote},
};
use registry::Image;
use serde_json::{Value, json};

use super::component::{entries, items, without_empty};
use crate::{
    failure::{Exit, Failure},
    progress_bar::ProgressBar,
    terminal::Terminal,
};

/// `named` itself, unless it is a reference.
///
/// # Errors
/// It cannot be fetched, or is no Spin app.
pub async fn local(named: PathBuf, terminal: &Terminal) -> Result<PathBuf, Failure> {
    let Some(text) = named.to_str().filter(|text| remote::is_remote(text)) else { return Ok(named) };
    let no_app =
        |what: String| Failure::usage(format!("{what} is not a Spin app in a registry"), "write a component as `source` in a manifest");
    let reference = match text.parse().map_err(|error: remote::InvalidRemote| Failure::usage(error.to_string(), ""))? {
        Remote::Oci(reference) if reference.component.is_none() => reference,
        other => return Err(no_app(other.to_string())),
    };
    let mut image = Image::resolve(&reference).await.map_err(|problem| Failure::from_problem(*problem))?;
    let locked = image.spin_app().await.map_err(|problem| Failure::from_problem(*problem))?.ok_or_else(|| no_app(reference.to_string()))?;
    let cache = registry::cache_directory()
        .ok_or_else(|| Failure::new(Exit::Error, "there is no cache directory", "set HOME or XDG_CACHE_HOME"))?;
    let directory = cache.join("spin").join(&Digest::of(image.pinned.to_string().as_bytes()).hex()[..16]);
    let mut app = unlocked(&locked, &image.pinned);
    for component in items(&locked["components"]) {
        let mut mounts = Vec::new();
        for file in items(&component["files"]) {
            let bytes = content(file, &mut image, terminal).await?;
            let source = format!("files/{}", Digest::of(&bytes).hex());
            write(&directory.join(&source), &bytes)?;
            mounts.push(json!({"source": source, "destination": file["path"]}));
        }
        app["component"][component["id"].as_str().unwrap_or_default()]["files"] = mounts.into();
    }
    let path = directory.join("spin.toml");
    write(&path, toml::to_string(&app).with_context(|| format!("reading the Spin app in {reference}"))?.as_bytes())?;
    Ok(path)
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, bytes));
    Ok(written.with_context(|| format!("writing {}", path.display()))?)
}

/// Small files are part of the locked app.
async fn content(file: &Value, image: &mut Image, terminal: &Terminal) -> Result<Bytes, Failure> {
    let inline =
        file["inline"].as_str().and_then(|text| BASE64.decode(text.as_bytes()).or_else(|_| BASE64_NOPAD.decode(text.as_bytes())).ok());
    match (inline, file["digest"].as_str().and_then(|digest| digest.parse().ok())) {
        (Some(bytes), _) => Ok(bytes.into()),
        (None, Some(digest)) => {
            let bar = ProgressBar::new(terminal, &format!("downloading {}", file["path"]));
            image
                .layer(digest, ARTIFACT_BYTES_MAX, &|done, all| bar.set(done, all))
                .await
                .map_err(|problem| Failure::from_problem(*problem))
        }
        (None, None) => {
            let problem = Problem::new(Code::E0215, format!("the file {} of {} has no content", file["path"], image.pinned));
            Err(Failure::from_problem(problem.help("push the app again")))
        }
    }
}

/// The locked app in the shape of `spin.toml`, without files.
pub(super) fn unlocked(locked: &Value, pinned: &Reference) -> Value {
    let name = locked["metadata"]["name"].as_str().or_else(|| pinned.repository.rsplit('/').next());
    let mut app = json!({"spin_manifest_version": 2, "application": {"name": name}, "variables": locked["variables"]});
    if let Some(base) = locked["metadata"]["trigger"]["base"].as_str().or_else(|| locked["metadata"]["triggers"]["http"]["base"].as_str()) {
        app["application"]["trigger"] = json!({"http": {"base": base}});
    }
    for trigger in items(&locked["triggers"]) {
        let mut config = trigger["trigger_config"].as_object().cloned().unwrap_or_default();
        config.insert("dependencies".to_owned(), trigger["trigger_dependencies"].clone());
        let list = &mut app["trigger"][trigger["trigger_type"].as_str().unwrap_or_default()];
        *list = items(list).iter().cloned().chain([without_empty(config.into())]).collect();
    }
    for component in items(&locked["components"]) {
        let (id, metadata) = (component["id"].as_str().unwrap_or_default(), &component["metadata"]);
        app["component"][id] = without_empty(json!({
            "source": Reference { component: Some(id.to_owned()), ..pinned.clone() }.to_string(),
            "environment": component["env"],
            "variables": component["config"],
            // Spin moves the middleware of a trigger to its component.
            "dependencies": entries(&component["dependencies"]).chain(entries(&component["trigger_dependencies"])).map(|(key, _)| key).collect::<Vec<_>>(),
            "allowed_outbound_hosts": metadata["allowed_outbound_hosts"],
            "key_value_stores": metadata["key_value_stores"],
            "sqlite_databases": metadata["databases"],
            "ai_models": metadata["ai_models"],
        }));
    }
    without_empty(app)
}
