//! What `init` has found out about a project, and the commented app.yaml that says it.

use std::{collections::BTreeMap, path::Path};

use model::{id::Name, listen::Listen, upstream::Protocol};
use serde_json::{Value, json};
use toolchains::Language;

use super::form::Form;
use crate::needs::{Advice, mount_for};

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
    /// The outputs of the build that the program reads at run time, and that `files` must name.
    pub outputs: &'static [&'static str],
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
    /// The absolute paths that the program writes. A directory may end with a slash.
    pub written: Vec<String>,
    /// The flags of `shoal componentize` for Django's migration Job, if the project needs that Job.
    pub migration_flags: Option<String>,
}

impl Storage {
    /// Makes the absolute `path` writable. Returns whether that took another mount.
    pub fn add(&mut self, path: &str) -> bool {
        self.written.push(path.to_owned());
        let is_covered = self.mounts.values().any(|mount| Path::new(path).starts_with(mount));
        let Some((key, directory)) = mount_for(path).filter(|_| !is_covered) else { return false };
        self.mounts.retain(|_, inner| !Path::new(inner).starts_with(&directory));
        self.mounts.insert(key, directory);
        true
    }
}

pub struct Manifest<'a> {
    pub name: &'a Name,
    pub language: Language,
    pub form: &'a Form,
    pub server: &'a Server,
    pub storage: &'a Storage,
    pub advice: &'a [Advice],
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
        lines.extend(self.files());
        lines.push(format!("env: {}", json!(server.env)));
        if !server.args.is_empty() {
            lines.push(format!("args: {}", json!(server.args)));
        }
        if let Some(volume) = self.volume() {
            lines.extend(["# What the program writes to these paths is kept.".to_owned(), volume]);
        }
        for Advice { finding, remedy, setting, .. } in self.advice {
            lines.extend([format!("# To do: {finding}; {remedy}:"), format!("# {setting}")]);
        }
        lines
    }

    /// The `files` line, with its comment. The build of a Python project packs its files.
    fn files(&self) -> Vec<String> {
        let has_project = self.language != Language::Python;
        let named = self.server.outputs.iter().copied().chain(self.storage.databases.iter().map(String::as_str));
        let named = named.map(|path| format!("{{from: {}, to: {}}}", json!(format!("./{path}")), json!(format!("/app/{path}"))));
        let entries: Vec<_> = has_project.then(|| "{from: ., to: /app}".to_owned()).into_iter().chain(named).collect();
        let comment =
            has_project.then(|| "# The project, without its hidden, private and ignored files. The program runs in /app.".to_owned());
        comment.into_iter().chain((!entries.is_empty()).then(|| format!("files: [{}]", entries.join(", ")))).collect()
    }

    /// The `volume` line of the component and of the Job.
    fn volume(&self) -> Option<String> {
        let paths: Vec<_> = self.storage.mounts.iter().map(|(key, path)| format!("\"{key}\": {}", json!(path))).collect();
        (!paths.is_empty()).then(|| format!("volume: {{to: \"{}\", paths: {{{}}}}}", self.name, paths.join(", ")))
    }
}

/// The components of the manifest of `server`, which must be valid.
#[cfg(test)]
pub fn load(directory: &Path, language: Language, server: &Server, storage: &Storage) -> Vec<model::app::Component> {
    use crate::input::documents::{Documents, FileArgs};

    let form = if storage.mounts.is_empty() { Form::OneProcess } else { Form::WithVolume(String::new()) };
    let path = directory.join("app.yaml");
    std::fs::write(&path, Manifest { name: &"shop".parse().unwrap(), language, form: &form, server, storage, advice: &[] }.render())
        .unwrap();
    let documents = Documents::load(&FileArgs::single(path), None).expect("a valid manifest");
    documents.apps.iter().flat_map(|document| document.app.spec.components.values().cloned()).collect()
}
