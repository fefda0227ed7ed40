//! Lists and describes volumes for `shoal get` and `shoal describe`.

use std::fmt::Write as _;

use api::v1::VolumeView;
use model::{
    id::{ObjectId, Timestamp},
    kinds::Kind,
    manifest,
    provider::Provider,
    volume::{Volume, VolumeSpec},
};
use serde_json::{Value, json};

use crate::{
    commands::{
        cluster::resources::{self, parse_name},
        list_query::ListQuery,
    },
    failure::Failure,
    output::{age::age, format::Listing, sanitize::sanitize_line, stores::copies, volumes as views},
    session::Session,
};

/// # Errors
/// E0402 when the named volume does not exist.
pub async fn list(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut volumes = match &query.name {
        Some(name) => vec![find(name, session).await?],
        None => session.client().await?.volumes(resources::namespace_filter(query, session).as_ref()).await?.items,
    };
    volumes.retain(|volume| query.selects(&volume.about.labels));
    Ok(Listing {
        table: views::volumes(&volumes, query.shape),
        objects: volumes.iter().map(object).collect(),
        names: volumes.iter().map(|volume| format!("volume/{}", volume.name)).collect(),
        single: query.name.is_some(),
    })
}

pub async fn find(name: &str, session: &Session) -> Result<VolumeView, Failure> {
    Ok(session.client().await?.volume(&ObjectId { namespace: session.namespace(), name: parse_name(Kind::Volume, name)? }).await?)
}

/// A Volume in the form in which it can be applied again.
fn object(volume: &VolumeView) -> Value {
    let metadata = resources::metadata((&volume.namespace, &volume.name), &volume.about, volume.version);
    let provider = volume.provider.as_ref().map(|view| Provider { url: view.url.clone(), secret: view.secret.clone() });
    let mut object = manifest::volume_to_value(&Volume { metadata, spec: VolumeSpec { max_bytes: volume.max_bytes, provider } });
    object["status"] = json!({
        "bytes": volume.bytes,
        "initialized": volume.initialized,
        "holder": volume.holder,
        "mountedBy": volume.mounted_by,
        "paths": volume.paths,
        "storage": volume.storage,
        "createdAt": volume.created_at,
        "changedAt": volume.changed_at,
    });
    if let Some(provider) = &volume.provider {
        object["status"]["provider"] = json!(provider);
    }
    object
}

pub async fn describe(name: &str, session: &Session, now: Timestamp) -> Result<String, Failure> {
    let volume = find(name, session).await?;
    let users = if volume.mounted_by.is_empty() { "-".to_owned() } else { sanitize_line(&volume.mounted_by.join(", ")) };
    let mut text = resources::header(&volume.name, &volume.namespace);
    let _ = writeln!(text, "Created:     {} ({} ago)", volume.created_at, age(volume.created_at.0, now));
    let _ = writeln!(text, "Size:        {}", views::usage(&volume));
    let _ = writeln!(text, "Initialized: {}", if volume.initialized { "yes" } else { "no" });
    let _ = writeln!(text, "Mounted by:  {users}");
    for (key, path) in &volume.paths {
        let _ = writeln!(text, "Mount:       {}", sanitize_line(&format!("{}:/{key} at {path}", volume.name)));
    }
    let _ = writeln!(text, "Holder:      {}", views::holder(&volume));
    let _ = write!(text, "Copies:      {}", copies(volume.storage.as_ref(), volume.provider.as_ref()));
    Ok(text)
}
