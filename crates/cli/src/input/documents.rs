//! `-f`: loads manifests from files, directories and standard input with variables and overlays, and collects all
//! problems.

mod directories;
mod spin_apps;
pub(crate) mod var_file;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::Read,
    path::{Path, PathBuf},
};

use clap::Args;
use model::{
    Code,
    app::{App, Metadata, Source},
    id::{AppId, Name},
    limits::MANIFEST_BYTES_MAX,
    manifest::{self, Document, File, Parsed, Places},
    object::{Limits, Namespace, ValueSource},
    problem::{Problem, Problems},
    syntax::text,
};

use self::{
    directories::{ManifestFiles, unreadable},
    spin_apps::SpinApps,
};
use crate::{
    failure::{Exit, Failure},
    output::sanitize::sanitize_line,
    spin::Origin,
    terminal::Terminal,
};

#[derive(Debug, Clone, Default, Args)]
pub struct FileArgs {
    /// A manifest, a directory of manifests, a Spin app (spin.toml or oci://…), or - for standard input; can be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-")]
    pub files: Vec<PathBuf>,
    /// Also read the subdirectories of a directory.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// The value of a variable that the manifest declares; can be repeated.
    #[arg(long = "var", value_name = "NAME=VALUE")]
    pub vars: Vec<String>,
    /// An env file: lines with NAME=VALUE, as docker compose reads them; variables that no manifest declares are
    /// ignored.
    #[arg(long = "var-file", value_name = "FILE")]
    pub var_files: Vec<PathBuf>,
    /// A manifest that is merged over every document of its kind and name: maps merge, lists replace.
    #[arg(long = "overlay", value_name = "FILE")]
    pub overlays: Vec<PathBuf>,
    #[arg(skip)]
    pub buffered: BufferedFiles,
}

/// The contents of pipes, which can be read only once. They may contain secrets, so debug output has only the paths.
#[derive(Clone, Default)]
pub struct BufferedFiles(BTreeMap<PathBuf, String>);

impl fmt::Debug for BufferedFiles {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.0.keys()).finish()
    }
}

impl FileArgs {
    #[cfg(test)]
    pub fn single(file: PathBuf) -> Self {
        Self { files: vec![file], ..Self::default() }
    }

    /// For commands that reload the files: reads pipes once and keeps their contents.
    ///
    /// # Errors
    /// A pipe that cannot be read, or a variable without a value. A change of a file cannot fix these.
    pub fn buffer_pipes(mut self) -> Result<Self, Failure> {
        parse_vars(&self.vars)?;
        let is_once = |path: &&PathBuf| path.as_os_str() == "-" || path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
        for path in self.files.iter().chain(&self.var_files).chain(&self.overlays).filter(is_once) {
            if !self.buffered.0.contains_key(path) {
                let text = read(path).map_err(|problem| Failure::from_problem(*problem))?;
                self.buffered.0.insert(path.clone(), text);
            }
        }
        Ok(self)
    }

    /// Variable files and overlays that can be read again.
    pub fn reloadable_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.var_files.iter().chain(&self.overlays).filter(|path| !self.buffered.0.contains_key(*path))
    }

    fn text(&self, path: &Path) -> Result<String, Box<Problem>> {
        self.buffered.0.get(path).map_or_else(|| read(path), |text| Ok(text.clone()))
    }
}

#[derive(Debug, Clone, Default)]
pub struct Documents {
    /// Configs, Secrets and Namespaces in the order of the files. Sent before the apps.
    pub objects: Vec<LoadedObject>,
    /// In the order of the files.
    pub apps: Vec<LoadedApp>,
    /// The text of every file by the name that spans use; empty for a generated manifest.
    pub texts: BTreeMap<String, String>,
    /// Where a Spin app behaves otherwise than in Spin.
    pub notes: Vec<String>,
    /// What a named directory has of manifests that were not read, each with the reason.
    pub skipped: Vec<String>,
    /// The keys of all Secrets. One without an origin has a default.
    pub secret_keys: Vec<api::v1::SecretKey>,
    /// Those with the default of a secret Spin variable.
    pub defaulted: Vec<(api::v1::SecretKey, Origin)>,
    /// The absolute paths of the manifests, overlays, variable files and sources of values.
    pub inputs: BTreeSet<PathBuf>,
}

/// A Config, a Secret or a Namespace and its source.
#[derive(Debug, Clone)]
pub struct LoadedObject {
    pub document: Document,
    /// The base of the relative paths of its values.
    pub directory: PathBuf,
    places: Places,
}

impl LoadedObject {
    /// Gives the Secret of a Spin app its values. Returns where each value of a Secret is from.
    fn fill_secret(&mut self, spin: &SpinApps, defaulted: &mut Vec<(api::v1::SecretKey, Origin)>) -> Vec<api::v1::SecretKey> {
        let Document::Secret(secret) = &mut self.document else { return Vec::new() };
        let (id, mut keys) = (secret.id(), Vec::new());
        for (key, given) in &mut secret.spec.data {
            let file =
                self.places.span(&format!("spec.data.{key}")).map_or_else(|| self.places.file().to_owned(), |span| span.file.to_string());
            let from = match (spin.secret_value(self.places.file(), key, given), &*given) {
                (Some((value, origin)), _) => {
                    *given = ValueSource::Text(value.clone());
                    if !origin.secret_defaults.is_empty() {
                        defaulted.push((api::v1::SecretKey { secret: id.clone(), key: key.clone(), from: None }, origin.clone()));
                    }
                    origin.text()
                }
                (None, ValueSource::File { from_file }) => Some(display_path(&self.directory.join(from_file))),
                (None, ValueSource::Env { from_env }) => Some(format!("the environment variable {from_env}")),
                (None, _) => Some(if file == "-" { "standard input".to_owned() } else { file }),
            };
            keys.push(api::v1::SecretKey { secret: id.clone(), key: key.clone(), from });
        }
        keys
    }

    /// Whether it was made from the variables of a Spin app.
    pub(super) fn is_of_spin(&self) -> bool {
        self.places.file().ends_with(spin_apps::CONVERTED)
    }

    /// The files of its values, as the manifest names them.
    fn files(&self) -> impl Iterator<Item = &str> {
        let data = match &self.document {
            Document::Config(config) => Some(&config.spec.data),
            Document::Secret(secret) => Some(&secret.spec.data),
            Document::App(_)
            | Document::Store(_)
            | Document::Queue(_)
            | Document::Volume(_)
            | Document::Namespace(_)
            | Document::Cluster(_) => None,
        };
        data.into_iter().flat_map(|data| data.values()).filter_map(|given| match given {
            ValueSource::File { from_file } => Some(from_file.as_str()),
            ValueSource::Text(_) | ValueSource::Env { .. } | ValueSource::Missing {} => None,
        })
    }
}

/// An app and its source.
#[derive(Debug, Clone)]
pub struct LoadedApp {
    pub app: App,
    /// The base of relative sources.
    pub directory: PathBuf,
    places: Places,
}

impl Documents {
    /// Loads everything that `args` names. Documents without a namespace get `namespace`.
    ///
    /// # Errors
    /// The problems of all documents together, and files that cannot be read.
    pub fn load(args: &FileArgs, namespace: Option<&Name>) -> Result<Self, Failure> {
        if args.files.is_empty() {
            return Err(Failure::usage("no manifest was named", "give a file, a directory or - with -f"));
        }
        let mut origins = BTreeMap::new();
        let vars = variables(args, &mut origins)?;
        let mut unread = Vec::new();
        let mut read_all = |paths: &[PathBuf]| -> Vec<(String, String)> {
            let text = |path: &PathBuf| match args.text(path) {
                Ok(text) => Some((display_path(path), text)),
                Err(problem) => {
                    unread.push(*problem);
                    None
                }
            };
            paths.iter().filter_map(text).collect()
        };
        let ManifestFiles { paths, skipped, .. } = ManifestFiles::find(&args.files, &args.overlays, args.recursive)?;
        let mut bases = read_all(&paths);
        let overlays = read_all(&args.overlays);
        if bases.is_empty() && unread.is_empty() {
            let names: Vec<String> = args.files.iter().map(|path| display_path(path)).collect();
            return Err(Failure::new(
                Exit::Error,
                format!("no manifest in {}", names.join(", ")),
                skipped.first().map_or("manifests end in .yaml, .yml or .json", String::as_str),
            ));
        }
        let spin = SpinApps::convert(&mut bases, &vars, &origins)?;
        let parsed = match unread.is_empty() {
            true => manifest::merge_with_file_vars(&files(&bases), &files(&overlays), &vars, &spin.vars)
                .and_then(|parsed| check_declared(args, parsed, &spin)),
            // An overlay may belong to the unreadable file, and a variable may be declared there, so the other files
            // are checked without them.
            false => Err(unread
                .into_iter()
                .chain(manifest::merge_with_file_vars(&files(&bases), &[], &vars, &spin.vars).err().into_iter().flatten())
                .collect()),
        };
        let mut documents = Self::from_parsed(parsed, bases.into_iter().chain(overlays).collect(), namespace)?;
        documents.secret_keys =
            documents.objects.iter_mut().flat_map(|object| object.fill_secret(&spin, &mut documents.defaulted)).collect();
        let inputs = documents.inputs_with(paths.iter().chain(&args.overlays).chain(&args.var_files));
        Ok(Self { notes: spin.notes, skipped, inputs, ..documents })
    }

    fn inputs_with<'a>(&self, named: impl Iterator<Item = &'a PathBuf>) -> BTreeSet<PathBuf> {
        let values = self.objects.iter().flat_map(|object| object.files().map(|file| object.directory.join(file)));
        let directories: BTreeSet<_> = self.apps.iter().map(|loaded| &loaded.directory).collect();
        let of_neighbors = directories.into_iter().flat_map(|directory| super::private_files::value_sources_in(directory));
        named.cloned().chain(values).chain(of_neighbors).filter_map(|path| std::path::absolute(path).ok()).collect()
    }

    /// Parses a generated text. Its sources are relative to the current directory, and later problems have no position,
    /// because the user never sees the text.
    pub fn from_text(text: String, shown: String, namespace: Option<&Name>) -> Result<Self, Failure> {
        let parsed = manifest::parse_with_places(&text, &shown, &BTreeMap::new());
        let mut documents = Self::from_parsed(parsed, BTreeMap::from([(shown, text)]), namespace)?;
        documents.apps.iter_mut().for_each(|loaded| loaded.directory = PathBuf::from("."));
        documents.objects.iter_mut().for_each(|object| object.directory = PathBuf::from("."));
        documents.texts.clear();
        Ok(documents)
    }

    fn from_parsed(parsed: Result<Parsed, Problems>, texts: BTreeMap<String, String>, namespace: Option<&Name>) -> Result<Self, Failure> {
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(problems) => return Err(Failure::from_problems(problems, texts)),
        };
        let mut loaded = Vec::new();
        let mut objects = Vec::new();
        for (mut document, places) in parsed.documents.into_iter().zip(parsed.places) {
            // A Namespace and the Cluster are not namespaced.
            let own = places.is_written("metadata.namespace") || matches!(document, Document::Namespace(_) | Document::Cluster(_));
            if let Some(namespace) = namespace.filter(|_| !own) {
                document.metadata_mut().namespace = namespace.clone();
            }
            let directory = parent_directory(Path::new(places.file()));
            match document {
                Document::App(app) => loaded.push(LoadedApp { app, directory, places }),
                document => objects.push(LoadedObject { document, directory, places }),
            }
        }
        Ok(Self { objects, apps: loaded, texts, ..Self::default() })
    }

    pub fn warn_of_skipped(&self, terminal: &Terminal) {
        self.skipped.iter().for_each(|why| terminal.eprint(format!("warning: {}", sanitize_line(why))));
    }

    /// The files and directories that values and mounts come from: the name in the manifest, and the path. Without `from: .`.
    pub fn input_files(&self) -> Vec<(String, PathBuf)> {
        let values = self.objects.iter().flat_map(|object| object.files().map(|file| (file, &object.directory)));
        let mounts = self.apps.iter().flat_map(|loaded| {
            let mounts = loaded.app.spec.components.values().flat_map(|component| &component.files);
            mounts.filter_map(|mount| match &mount.source {
                Source::File(from) if !super::project_files::is_project(from) => Some((from.as_str(), &loaded.directory)),
                Source::File(_) | Source::Remote(_) | Source::Digest { .. } | Source::Absent => None,
            })
        });
        let input = |(file, directory): (&str, &PathBuf)| {
            let path = directory.join(file);
            // Reading rejects paths outside the directory later.
            let is_outside = matches!((path.canonicalize(), directory.canonicalize()), (Ok(path), Ok(root)) if !path.starts_with(&root));
            (!is_outside).then(|| (file.to_owned(), path))
        };
        values.chain(mounts).filter_map(input).collect()
    }

    /// The namespaces of the apps for which no document has limits.
    pub fn namespaces_without_limits(&self) -> BTreeSet<Name> {
        let declared: BTreeSet<&Name> = self.namespaces_with_limits().map(|namespace| &namespace.metadata.name).collect();
        let homes = self.apps.iter().map(|loaded| &loaded.app.metadata.namespace);
        homes.filter(|home| !declared.contains(home)).cloned().collect()
    }

    /// Applies the limits of the namespaces to the apps. The limits in a Namespace document override `limits`.
    pub fn apply_limits(&mut self, mut limits: BTreeMap<Name, Limits>) -> Result<(), Failure> {
        limits.extend(self.namespaces_with_limits().map(|namespace| (namespace.metadata.name.clone(), namespace.spec.limits.clone())));
        let mut problems = Vec::new();
        for (number, LoadedApp { app, places, .. }) in (self.objects.len()..).zip(&mut self.apps) {
            let limits = limits.get(&app.metadata.namespace).cloned().unwrap_or_default();
            let wrong = manifest::complete(app, places, &limits).err();
            problems.extend(wrong.into_iter().flatten().map(|problem| (number, problem)));
        }
        if problems.is_empty() { Ok(()) } else { Err(self.failure(problems)) }
    }

    fn namespaces_with_limits(&self) -> impl Iterator<Item = &Namespace> {
        self.objects.iter().filter_map(|object| match &object.document {
            Document::Namespace(namespace) if !namespace.omitted.contains(model::omitted::LIMITS) => Some(namespace),
            _ => None,
        })
    }

    /// A warning for each Secret with values in a plain file. Call it before values are read. Input from a pipe is
    /// excluded: it may have been decrypted for this call.
    pub fn plaintext_secrets(&self) -> Vec<(AppId, Problem)> {
        let warning = |object: &LoadedObject| match &object.document {
            Document::Secret(secret) if object.places.file() != "-" && !object.is_of_spin() => {
                let Metadata { namespace, name, .. } = &secret.metadata;
                Some((AppId { namespace: namespace.clone(), name: name.clone() }, manifest::open_secret(secret)?))
            }
            _ => None,
        };
        self.objects.iter().filter_map(warning).collect()
    }

    /// A warning for each written field without effect. Call it after the limits of the namespaces are applied.
    pub fn written_without_effect(&self) -> Vec<(AppId, Problem)> {
        let mut warnings = Vec::new();
        for LoadedApp { app, places, .. } in &self.apps {
            warnings.extend(manifest::written_without_effect(app, places).into_iter().map(|warning| (app.id(), warning)));
        }
        warnings
    }

    /// The canonical JSON of all documents in the order in which they are sent: apps last.
    pub fn canonical(&self) -> Vec<serde_json::Value> {
        let objects = self.objects.iter().map(|object| object.document.to_canonical());
        objects.chain(self.apps.iter().map(|loaded| Document::App(loaded.app.clone()).to_canonical())).collect()
    }

    pub fn failure(&self, problems: Vec<(usize, Problem)>) -> Failure {
        let placed = problems.into_iter().map(|(document, problem)| self.locate(document, problem));
        Failure::from_problems(placed.collect(), self.texts.clone())
    }

    /// Adds the position in the user's file to `problem`.
    pub fn locate(&self, document: usize, problem: Problem) -> Problem {
        let objects = self.objects.iter().map(|object| &object.places);
        match objects.chain(self.apps.iter().map(|loaded| &loaded.places)).nth(document) {
            Some(_) if self.texts.is_empty() => problem.at(""),
            Some(places) => places.locate(problem),
            None => problem,
        }
    }
}

fn files(texts: &[(String, String)]) -> Vec<File<'_>> {
    texts.iter().map(|(name, text)| File { name, text }).collect()
}

/// An undeclared `--var` is a typing error. An env file may contain variables of other programs.
fn check_declared(args: &FileArgs, parsed: Parsed, spin: &SpinApps) -> Result<Parsed, Problems> {
    let named: BTreeSet<&str> = args.vars.iter().filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
    let undeclared = named.into_iter().filter(|name| !parsed.vars.contains(*name) && !spin.variables.contains(*name)).map(|name| {
        let problem = Problem::new(Code::E0111, format!("no manifest declares the variable `{name}`"));
        problem.help(format!("remove the variable, or declare it   spec: {{vars: {{{name}: {{default: VALUE}}}}}}"))
    });
    undeclared.collect::<Problems>().into_result(parsed)
}

/// Notes in `origins` where each is from.
fn variables(args: &FileArgs, origins: &mut BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Failure> {
    let mut vars = BTreeMap::new();
    for path in &args.var_files {
        let text = args.text(path).map_err(|problem| Failure::from_problem(*problem))?;
        let wrong = |fault: var_file::EnvFileError| {
            Failure::new(Exit::Error, format!("{}:{}: {}", display_path(path), fault.line, fault.message), fault.help)
        };
        let before = vars.clone();
        var_file::parse(&text, &mut vars, &|name| std::env::var(name).ok()).map_err(wrong)?;
        origins.extend(vars.keys().filter(|name| before.get(*name) != vars.get(*name)).map(|name| (name.clone(), display_path(path))));
    }
    for (name, value) in parse_vars(&args.vars)? {
        origins.insert(name.clone(), format!("--var {name}"));
        vars.insert(name, value);
    }
    Ok(vars)
}

fn parse_vars(vars: &[String]) -> Result<Vec<(String, String)>, Failure> {
    let pair = |text: &String| {
        let (name, value) =
            text.split_once('=').ok_or_else(|| Failure::usage(format!("`--var {text}` has no value"), "write it as --var NAME=VALUE"))?;
        Ok((name.to_owned(), value.to_owned()))
    };
    vars.iter().map(pair).collect()
}

/// Decodes UTF-8, UTF-16 and byte order marks.
pub(crate) fn read(path: &Path) -> Result<String, Box<Problem>> {
    // UTF-16 takes twice the bytes, and a byte order mark.
    const BYTES_MAX: u64 = 2 * MANIFEST_BYTES_MAX as u64 + 2;
    let mut bytes = Vec::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().take(BYTES_MAX + 1).read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    if read.map_err(|error| unreadable(path, &error))? as u64 > BYTES_MAX {
        let problem = Problem::new(Code::E0108, format!("{} is longer than the limit of {MANIFEST_BYTES_MAX} bytes", path.display()));
        return Err(problem.help("split it into several files; data belongs in files next to the manifest").into());
    }
    text::decode(bytes).map_err(|error| error.problem(&display_path(path)).into())
}

fn display_path(path: &Path) -> String {
    path.display().to_string()
}

fn parent_directory(path: &Path) -> PathBuf {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_owned()
}

#[cfg(test)]
mod tests;
