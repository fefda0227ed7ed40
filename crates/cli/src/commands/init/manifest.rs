//! What `init` has found out about a project, and the commented app.yaml that says it.

use std::collections::BTreeMap;

use model::{id::Name, listen::Listen, upstream::Protocol};
use serde_json::{Value, json};
use toolchains::Language;

use super::form::Form;

/// How a language builds and runs the server of a project.
#[derive(Debug, Default)]
pub struct Server {
    /// `build.command`.
    pub command: String,
    /// `build.watch`.
    pub watch: Value,
    pub listen: Option<Listen>,
    /// Each client keeps an event stream open.
    pub has_event_streams: bool,
    /// The only host that the program accepts.
    pub host: Option<&'static str>,
    pub resources: Option<Resources>,
    /// The directories of the project that the program reads at run time. None if the build packs them.
    pub directories: Option<Vec<String>>,
    pub env: BTreeMap<String, String>,
    pub args: Vec<String>,
    /// What the user must check, because it is a guess.
    pub hint: Option<String>,
}

#[derive(Debug)]
pub struct Resources {
    pub comment: &'static str,
    /// The entries of the YAML mapping.
    pub limits: String,
}

/// What the program needs for its files.
#[derive(Debug, Default)]
pub struct Storage {
    /// The databases of the project that the program only reads.
    pub databases: Vec<String>,
    /// `volume.paths`. Without any, there is no Volume.
    pub mounts: BTreeMap<Name, String>,
    /// The flags of `shoal componentize` for Django's migration Job, if the project needs that Job.
    pub migration_flags: Option<String>,
}

pub struct Manifest<'a> {
    pub name: &'a Name,
    pub language: Language,
    pub form: &'a Form,
    pub server: &'a Server,
    pub storage: &'a Storage,
}

impl Manifest<'_> {
    pub fn render(&self) -> String {
        let Self { name, server, .. } = self;
        // A gRPC stream is one request, for as long as it lasts.
        let has_streams = server.listen.as_ref().is_some_and(|listen| listen.protocol == Protocol::Http2);
        let mut text = format!(
            include_str!("../../../templates/existing.yaml"),
            name = name,
            rollout = self.form.rollout(),
            command = json!(server.command),
            watch = server.watch,
            host = server.host.map_or_else(|| format!("{name}.localhost"), str::to_owned),
            route_limits = if has_streams { ", maxBody: 64Gi, idleTimeout: 24h" } else { "" },
            settings = self.settings().join("\n      "),
        );
        let Some(volume) = self.volume() else { return text };
        text += &format!("---\napiVersion: shoal.dev/v1\nkind: Volume\nmetadata: {{name: \"{name}\"}}\nspec: {{maxBytes: 128Mi}}\n");
        if let Some(packages) = &self.storage.migration_flags {
            text += &format!(
                include_str!("../../../templates/python/migration.yaml"),
                name = name,
                watch = server.watch,
                env = json!(server.env),
                volume = volume,
                packages = packages
            );
        }
        text
    }

    /// The lines of the component between `build` and `routes`.
    fn settings(&self) -> Vec<String> {
        let (server, mut lines) = (self.server, Vec::new());
        if let Some(Listen { port, protocol }) = &server.listen {
            lines.push("# The port of the program, which it also gets as PORT. gRPC needs `http2`.".to_owned());
            lines.push(format!("listen: {{port: {port}, protocol: {}}}", json!(protocol).as_str().expect("it is a word")));
        }
        let has_long_requests = server.listen.is_some() || server.has_event_streams;
        lines.extend(self.form.settings(self.language, has_long_requests));
        // Each open socket is in flight. The autoscaler aims at a share of the limit, so a high one would keep it from scaling.
        let in_flight = (has_long_requests && !matches!(self.form, Form::Stateless(_))).then_some("maxInFlight: 1000");
        let limits: Vec<_> = server.resources.iter().map(|resources| resources.limits.as_str()).chain(in_flight).collect();
        lines.extend(server.resources.iter().map(|resources| format!("# {}", resources.comment)));
        lines.extend((!limits.is_empty()).then(|| format!("resources: {{{}}}", limits.join(", "))));
        if server.directories.is_some() || !self.storage.databases.is_empty() {
            let database = |file: &String| format!("{{from: {}, to: {}}}", json!(format!("./{file}")), json!(format!("/app/{file}")));
            let directories = server.directories.iter().flatten().map(|name| format!("{{from: ./{name}, to: /app/{name}}}"));
            let entries: Vec<_> = self.storage.databases.iter().map(database).chain(directories).collect();
            lines.push("# The files that the program reads at run time. Its working directory is /app.".to_owned());
            lines.push(format!("files: [{}]", entries.join(", ")));
        }
        lines.push(format!("env: {}", json!(server.env)));
        if !server.args.is_empty() {
            lines.push(format!("args: {}", json!(server.args)));
        }
        if let Some(volume) = self.volume() {
            lines.extend(["# What the program writes to these paths is kept.".to_owned(), volume]);
        }
        lines
    }

    /// The `volume` line of the component and of the Job.
    fn volume(&self) -> Option<String> {
        let paths: Vec<_> = self.storage.mounts.iter().map(|(key, path)| format!("\"{key}\": {}", json!(path))).collect();
        (!paths.is_empty()).then(|| format!("volume: {{to: \"{}\", paths: {{{}}}}}", self.name, paths.join(", ")))
    }
}

/// The components of the manifest of `server`, which must be valid.
#[cfg(test)]
pub fn load(directory: &std::path::Path, language: Language, server: &Server, storage: &Storage) -> Vec<model::app::Component> {
    use crate::input::documents::{Documents, FileArgs};

    let form = if storage.mounts.is_empty() { Form::OneProcess } else { Form::WithVolume(String::new()) };
    let path = directory.join("app.yaml");
    std::fs::write(&path, Manifest { name: &"shop".parse().unwrap(), language, form: &form, server, storage }.render()).unwrap();
    let documents = Documents::load(&FileArgs::single(path), None).expect("a valid manifest");
    documents.apps.iter().flat_map(|document| document.app.spec.components.values().cloned()).collect()
}
