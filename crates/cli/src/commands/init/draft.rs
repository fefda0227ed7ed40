//! The manifest of a project while `init` works on it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use model::{id::Name, listen::PORT_VARIABLE};
use toolchains::Language;

use super::{
    InitArgs, dockerfile,
    form::Form,
    go, javascript,
    manifest::{Manifest, Server, Storage},
    manifest_file::MANIFEST,
    python, rust,
    stored_files::{self, Scope, StoredFiles},
    variables,
};
use crate::{
    failure::Failure,
    needs::{self, Need},
    terminal::Terminal,
};

pub struct Draft {
    pub directory: PathBuf,
    pub name: Name,
    pub language: Language,
    pub server: Server,
    /// What the user must decide. The manifest has their settings as comments.
    pub needs: BTreeSet<Need>,
    entry: Option<String>,
    form: Form,
    storage: Storage,
    is_declared_stateless: bool,
}

impl Draft {
    /// The guess from the sources.
    pub fn of_project(directory: &Path, language: Language, name: Name, args: &InitArgs, terminal: &Terminal) -> Result<Self, Failure> {
        let stored = stored_files_of(directory, language, args, terminal)?;
        let form = match &stored {
            Some(stored) if args.stateless => {
                let help = "leave out --stateless, so that the files get a Volume; or first move them to a database server or S3";
                return Err(Failure::usage(format!("{}, which several sandboxes cannot share", stored.evidence), help));
            }
            Some(stored) => Form::WithVolume(stored.evidence.clone()),
            None if args.stateless => Form::Stateless("it is declared stateless".to_owned()),
            None => Form::of_project(directory, language),
        };
        let server = server_of(directory, language, args.entry.clone(), &form)?;
        server.hint.iter().for_each(|hint| terminal.hint(hint));
        let omitted = dockerfile::environment(directory).omitted.join(", ");
        if !omitted.is_empty() {
            let remedy = "add what the app needs as `secrets` or `env`";
            terminal.hint(format!("the Dockerfile has secrets, paths or computed values in {omitted}; {remedy}"));
        }
        let (storage, hints) = match stored {
            Some(stored) => (stored.storage(directory), Vec::new()),
            None => stored_files::read_only_databases(directory, language),
        };
        hints.iter().for_each(|hint| terminal.hint(hint));
        let needs = variables::declared(directory).into_iter().filter(|name| !server.env.contains_key(name)).map(Need::Variable).collect();
        let (directory, entry) = (directory.to_owned(), args.entry.clone());
        Ok(Self { directory, name, language, server, needs, entry, form, storage, is_declared_stateless: args.stateless })
    }

    /// Lets the program write the absolute `path`. Returns whether the manifest has changed.
    pub fn mount(&mut self, path: &str) -> Result<bool, Failure> {
        if self.is_declared_stateless || !self.storage.add(path) {
            return Ok(false);
        }
        if !matches!(self.form, Form::WithVolume(_)) {
            self.form = Form::WithVolume(format!("it writes {path}"));
            let server = server_of(&self.directory, self.language, self.entry.clone(), &self.form)?;
            // The trial may have corrected the port.
            self.server =
                Server { listen: self.server.listen.take().or(server.listen), env: std::mem::take(&mut self.server.env), ..server };
        }
        Ok(true)
    }

    /// Sends the requests to `port`. Returns whether the manifest has changed.
    pub fn set_port(&mut self, port: u16) -> bool {
        match &mut self.server.listen {
            Some(listen) => std::mem::replace(&mut listen.port, port) != port,
            None => self.server.env.insert(PORT_VARIABLE.to_owned(), port.to_string()) != Some(port.to_string()),
        }
    }

    pub fn render(&self) -> String {
        let Self { name, language, form, server, storage, .. } = self;
        Manifest { name, language: *language, form, server, storage, advice: &needs::advice(&self.needs, name) }.render()
    }

    /// What the manifest means for the user, and what remains to be done.
    pub fn summary(&self) -> Vec<String> {
        let advice = needs::advice(&self.needs, &self.name).into_iter().map(|advice| format!("{}; {}", advice.finding, advice.help()));
        let imports = stored_files::import_hints(&self.directory, &self.name, &self.storage);
        [self.form.summary(self.language, self.server.listen.is_some())].into_iter().chain(imports).chain(advice).collect()
    }
}

fn stored_files_of(directory: &Path, language: Language, args: &InitArgs, terminal: &Terminal) -> Result<Option<StoredFiles>, Failure> {
    let scope = match args.volume {
        true => Scope::All,
        // Without a driver, a program cannot use the server that its settings name.
        false if !super::dependencies::has_database_client(directory, language) => Scope::AllDatabases,
        false => Scope::WithoutFallbacks,
    };
    stored_files::refuse_temporary_database(directory, language, scope)?;
    let stored = StoredFiles::find(directory, language, scope);
    if let Some(all) = StoredFiles::find(directory, language, Scope::All).filter(|all| Some(all) != stored.as_ref()) {
        let remedy = format!("to keep all its files, remove {MANIFEST} and run:   shoal init --volume");
        terminal.hint(format!("{}, but the project can also use a database server or S3; {remedy}", all.evidence));
    }
    Ok(stored.or_else(|| args.volume.then(StoredFiles::declared)))
}

fn server_of(directory: &Path, language: Language, entry: Option<String>, form: &Form) -> Result<Server, Failure> {
    match language {
        Language::Go => go::server(directory, entry),
        Language::Javascript => javascript::server(directory, entry, form),
        Language::Python => python::server(directory, entry, form),
        Language::Rust => rust::server(directory, entry),
    }
}
