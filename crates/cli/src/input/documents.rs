//! `-f`: loads manifests from files, directories and standard input with variables and overlays, and collects all
//! problems.

mod spin_apps;
mod var_file;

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
    manifest::{self, Document, File, Parsed, Places},
    object::{Limits, Namespace, ValueSource},
    problem::{Problem, Problems},
    text,
};

use self::spin_apps::SpinApps;
use crate::failure::{Exit, Failure, io_error_text};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

#[derive(Debug, Clone, Default, Args)]
pub struct FileArgs {
    /// A manifest, a directory of manifests, a Spin app (spin.toml or oci://…), or - for standard input; can be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-")]
    pub files: Vec<PathBuf>,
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
    /// The keys of all Secrets. One without an origin has a default.
    pub secret_keys: Vec<api::v1::SecretKey>,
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
    fn fill_secret(&mut self, spin: &SpinApps) -> Vec<api::v1::SecretKey> {
        let Document::Secret(secret) = &mut self.document else { return Vec::new() };
        let (id, mut keys) = (secret.id(), Vec::new());
        for (key, given) in &mut secret.spec.data {
            let file =
                self.places.span(&format!("spec.data.{key}")).map_or_else(|| self.places.file().to_owned(), |span| span.file.to_string());
            let from = match (spin.secret_value(self.places.file(), key, given), &*given) {
                (Some((value, origin)), _) => {
                    *given = ValueSource::Text(value.clone());
                    origin.clone()
                }
                (None, ValueSource::File { from_file }) => Some(display_path(&self.directory.join(from_file))),
                (None, ValueSource::Env { from_env }) => Some(format!("the environment variable {from_env}")),
                (None, _) => Some(if file == "-" { "standard input".to_owned() } else { file }),
            };
            keys.push(api::v1::SecretKey { secret: id.clone(), key: key.clone(), from });
        }
        keys
    }

    /// The files of its values, as the manifest names them.
    fn files(&self) -> impl Iterator<Item = &str> {
        let data = match &self.document {
            Document::Config(config) => Some(&config.spec.data),
            Document::Secret(secret) => Some(&secret.spec.data),
            Document::App(_) | Document::Store(_) | Document::Queue(_) | Document::Namespace(_) | Document::Cluster(_) => None,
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
        let mut vars = variables(args, &mut origins)?;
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
        let mut bases = read_all(&manifest_files(&args.files)?);
        let overlays = read_all(&args.overlays);
        if bases.is_empty() && unread.is_empty() {
            let names: Vec<String> = args.files.iter().map(|path| display_path(path)).collect();
            return Err(Failure::new(Exit::Error, format!("no manifest in {}", names.join(", ")), "manifests end in .yaml, .yml or .json"));
        }
        let spin = SpinApps::convert(&mut bases, &mut vars, &origins)?;
        let parsed = match unread.is_empty() {
            true => {
                manifest::merge_overlays(&files(&bases), &files(&overlays), &vars).and_then(|parsed| check_declared(args, parsed, &spin))
            }
            // An overlay may belong to the unreadable file, and a variable may be declared there, so the other files
            // are checked without them.
            false => {
                Err(unread.into_iter().chain(manifest::merge_overlays(&files(&bases), &[], &vars).err().into_iter().flatten()).collect())
            }
        };
        let mut documents = Self::from_parsed(parsed, bases.into_iter().chain(overlays).collect(), namespace)?;
        documents.secret_keys = documents.objects.iter_mut().flat_map(|object| object.fill_secret(&spin)).collect();
        Ok(Self { notes: spin.notes, ..documents })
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

    /// The files and directories that values and mounts come from: the name in the manifest, and the path.
    pub fn input_files(&self) -> Vec<(String, PathBuf)> {
        let values = self.objects.iter().flat_map(|object| object.files().map(|file| (file, &object.directory)));
        let mounts = self.apps.iter().flat_map(|loaded| {
            let mounts = loaded.app.spec.components.values().flat_map(|component| &component.files);
            mounts.filter_map(|mount| match &mount.source {
                Source::File(from) => Some((from.as_str(), &loaded.directory)),
                Source::Remote(_) | Source::Digest { .. } => None,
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
        let declared: BTreeSet<&Name> = self.namespaces().map(|namespace| &namespace.metadata.name).collect();
        let homes = self.apps.iter().map(|loaded| &loaded.app.metadata.namespace);
        homes.filter(|home| !declared.contains(home)).cloned().collect()
    }

    /// Applies the limits of the namespaces to the apps. A Namespace document overrides `limits`.
    pub fn apply_limits(&mut self, mut limits: BTreeMap<Name, Limits>) -> Result<(), Failure> {
        limits.extend(self.namespaces().map(|namespace| (namespace.metadata.name.clone(), namespace.spec.limits.clone())));
        let mut problems = Vec::new();
        for (number, LoadedApp { app, places, .. }) in (self.objects.len()..).zip(&mut self.apps) {
            let limits = limits.get(&app.metadata.namespace).cloned().unwrap_or_default();
            let wrong = manifest::complete(app, places, &limits).err();
            problems.extend(wrong.into_iter().flatten().map(|problem| (number, problem)));
        }
        if problems.is_empty() { Ok(()) } else { Err(self.failure(problems)) }
    }

    fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.objects.iter().filter_map(|object| match &object.document {
            Document::Namespace(namespace) => Some(namespace),
            _ => None,
        })
    }

    /// A warning for each Secret with values in a plain file. Call it before values are read. Input from a pipe is
    /// excluded: it may have been decrypted for this call.
    pub fn plaintext_secrets(&self) -> Vec<(AppId, Problem)> {
        let warning = |object: &LoadedObject| match &object.document {
            Document::Secret(secret) if object.places.file() != "-" && !object.places.file().ends_with(spin_apps::CONVERTED) => {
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
        problem.help(format!("leave it out, or declare it   spec: {{vars: {{{name}: {{default: VALUE}}}}}}"))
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

/// Expands directories to the manifests directly in them, sorted by name. Hidden files belong to other tools.
fn manifest_files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
        let mut found: Vec<PathBuf> =
            entries.map_err(|error| Failure::from_problem(unreadable(path, &error)))?.into_iter().map(|entry| entry.path()).collect();
        let is_hidden = |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let is_manifest = |path: &Path| path.extension().is_some_and(|ending| EXTENSIONS.iter().any(|known| ending == *known));
        found.retain(|path| path.is_file() && is_manifest(path) && !is_hidden(path));
        found.sort();
        found.extend(Some(path.join(crate::spin::MANIFEST)).filter(|spin| spin.is_file() && found.is_empty()));
        files.extend(found);
    }
    Ok(files)
}

/// Decodes UTF-8, UTF-16 and byte order marks.
pub(crate) fn read(path: &Path) -> Result<String, Box<Problem>> {
    let mut bytes = Vec::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    read.map_err(|error| unreadable(path, &error))?;
    text::decode(bytes).map_err(|error| error.problem(&display_path(path)).into())
}

fn unreadable(path: &Path, error: &std::io::Error) -> Problem {
    Problem::new(Code::E0207, format!("cannot read {}: {}", display_path(path), io_error_text(error)))
}

fn display_path(path: &Path) -> String {
    path.display().to_string()
}

fn parent_directory(path: &Path) -> PathBuf {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO: &str = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: hello}\nspec:\n  components:\n    web:\n      source: ./hello.wasm\n      \
                         routes: [{host: hello.localhost}]\n";

    fn load(files: &[(&str, &str)], change: impl FnOnce(&mut FileArgs)) -> Result<Documents, String> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).expect("a file is written");
        }
        let mut args = FileArgs::single(directory.path().to_owned());
        change(&mut args);
        let root = directory.path().display().to_string();
        Documents::load(&args, None).map_err(|failure| failure.render(false).replace(&root, "DIR"))
    }

    #[test]
    fn reads_directory_manifests_sorted_by_name() {
        let documents =
            load(&[("b.yaml", HELLO), ("a.yml", &HELLO.replace("name: hello", "name: first")), ("notes.txt", "x")], |_| ()).expect("two");
        let names: Vec<String> = documents.apps.iter().map(|loaded| loaded.app.id().to_string()).collect();
        assert_eq!(names, ["first", "hello"]);
    }

    #[test]
    fn skips_hidden_files_in_directories() {
        let documents = load(&[("a.yaml", HELLO), (".yamllint.yaml", "extends: default\n"), (".sops.yml", "x")], |_| ()).expect("one");
        assert_eq!(documents.apps.len(), 1);
        let hidden = load(&[(".app.yaml", HELLO)], |args| args.files[0].push(".app.yaml")).expect("it is named");
        assert_eq!(hidden.apps.len(), 1);
    }

    #[test]
    fn decodes_utf16_and_byte_order_marks() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, bytes: Vec<u8>| std::fs::write(directory.path().join(name), bytes).expect("written");
        let of_powershell = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let app = HELLO.replace("spec:\n", "spec:\n  vars: {host: {}}\n").replace("hello.localhost", "\"${var.host}\"");
        write("app.yaml", of_powershell(&app));
        write("over.yaml", of_powershell("metadata: {labels: {town: Köln}}\n"));
        write("notepad.env", "\u{feff}host=notepad.localhost\r\n".into());
        write("powershell.env", of_powershell("host=\"powershell.localhost\"\r\n"));
        for shell in ["notepad", "powershell"] {
            let mut args = FileArgs::single(directory.path().join("app.yaml"));
            args.overlays.push(directory.path().join("over.yaml"));
            args.var_files.push(directory.path().join(format!("{shell}.env")));
            let documents = Documents::load(&args, None).expect("valid manifests");
            let app = &documents.apps[0].app;
            assert_eq!(app.metadata.labels["town"], "Köln");
            let hosts = app.spec.components.values().flat_map(|component| &component.routes).map(|route| route.host.clone());
            assert_eq!(hosts.collect::<Vec<_>>(), [format!("{shell}.localhost")]);
        }
        write("app.yaml", b"# town\ntown: K\xf6ln\n".to_vec());
        let refused = Documents::load(&FileArgs::single(directory.path().join("app.yaml")), None).expect_err("Latin-1").render(false);
        assert!(
            refused.contains("error[E0207]") && refused.contains("it is saved as Latin-1") && refused.contains("app.yaml:2:8"),
            "{refused}"
        );
        write("hello.wasm", b"\0asm\x0d\0\x01\0".to_vec());
        let refused = Documents::load(&FileArgs::single(directory.path().join("hello.wasm")), None).expect_err("a component").render(false);
        assert!(refused.contains("`shoal run ") && refused.contains("hello.wasm` runs a component"), "{refused}");
    }

    #[test]
    fn collects_problems_of_all_files() {
        let message = load(&[("a.yaml", &HELLO.replace("routes", "rotues")), ("b.yaml", &HELLO.replace("host", "hots"))], |_| ())
            .expect_err("two problems");
        assert!(message.contains("DIR/a.yaml:8:7") && message.contains("DIR/b.yaml:8:"), "{message}");
    }

    #[test]
    fn reports_unreadable_manifest_with_other_problems() {
        let message = load(&[("a.yaml", &HELLO.replace("routes", "rotues"))], |args| {
            args.files.insert(0, args.files[0].join("nothing.yaml"));
        })
        .expect_err("two problems");
        assert!(message.contains("error[E0207]: cannot read DIR/nothing.yaml") && message.contains("DIR/a.yaml:8:7"), "{message}");
    }

    #[test]
    fn rejects_duplicate_app() {
        let message = load(&[("a.yaml", HELLO), ("b.yaml", HELLO)], |_| ()).expect_err("a duplicate app");
        assert!(message.contains("E0104") && message.contains("DIR/b.yaml:3:18"), "{message}");
    }

    #[test]
    fn resolves_text_sources_from_current_directory() {
        let documents = Documents::from_text(HELLO.to_owned(), "(the app of a/b.wasm)".to_owned(), None).expect("one app");
        assert_eq!(documents.apps[0].directory, Path::new("."));
        let problem = Problem::new(Code::E0201, "not a component").at("spec.components.web.source");
        assert_eq!(documents.failure(vec![(0, problem)]).render(false), "error[E0201]: not a component");
    }

    #[test]
    fn rejects_var_without_value() {
        assert!(load(&[("a.yaml", HELLO)], |args| args.vars.push("host".to_owned())).is_err());
    }

    #[test]
    fn env_file_may_contain_undeclared_variables() {
        let app = HELLO.replace("spec:\n", "spec:\n  vars: {HOST: {}}\n").replace("hello.localhost", "\"${var.HOST}\"");
        let env = "export DB_PASSWORD='$x'\nNAME_OF=shop\nHOST=\"${NAME_OF}.localhost\" # here\n";
        let with_env = |args: &mut FileArgs| args.var_files.push(args.files[0].join(".env"));
        let documents = load(&[("a.yaml", &app), (".env", env)], with_env).expect("one app");
        let routes = documents.apps[0].app.spec.components.values().flat_map(|component| &component.routes);
        assert_eq!(routes.map(|route| route.host.as_str()).collect::<Vec<_>>(), ["shop.localhost"]);
        let refused = load(&[("a.yaml", &app), (".env", "HOST=a\nDB_PASSWORD='secret\n")], with_env).expect_err("an unclosed quote");
        assert!(refused.starts_with("error: DIR/.env:2: the value of `DB_PASSWORD` begins with a ' that is not closed\n"), "{refused}");
        assert!(refused.contains("  = help: ") && !refused.contains("secret"), "{refused}");
    }

    #[test]
    fn buffers_pipes_for_repeated_loads() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let app = directory.path().join("app.yaml");
        let pipe = directory.path().join("pipe");
        std::fs::write(&app, HELLO.replace("spec:\n", "spec:\n  vars: {host: {}}\n")).expect("written");
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, rustix::fs::Mode::RWXU, 0).expect("a pipe");
        let mut args = FileArgs::single(app);
        args.var_files = vec![pipe.clone(), directory.path().join("later.env")];
        let writer = std::thread::spawn(move || std::fs::write(pipe, "host=secret.localhost\n"));
        let args = args.buffer_pipes().expect("a pipe that is written");
        writer.join().expect("it ends").expect("written");
        assert!(!format!("{args:?}").contains("secret"), "{args:?}");
        let later: Vec<&PathBuf> = args.reloadable_files().collect();
        assert_eq!(later, [&directory.path().join("later.env")]);
        assert!(Documents::load(&args, None).is_err(), "a file that is not there yet");
        std::fs::write(later[0], "x=1\n").expect("written");
        assert!((0..2).all(|_| Documents::load(&args, None).is_ok()));
        let without_value = FileArgs { vars: vec!["host".to_owned()], ..FileArgs::default() };
        assert!(without_value.buffer_pipes().is_err());
    }

    #[test]
    fn fills_in_missing_namespace() {
        let team: Name = "team".parse().expect("a name");
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(directory.path().join("a.yaml"), HELLO).expect("written");
        std::fs::write(directory.path().join("b.yaml"), HELLO.replace("{name: hello}", "{name: b, namespace: own}")).expect("written");
        let documents = Documents::load(&FileArgs::single(directory.path().to_owned()), Some(&team)).expect("two");
        let ids: Vec<String> = documents.apps.iter().map(|loaded| loaded.app.id().to_string()).collect();
        assert_eq!(ids, ["team/hello", "own/b"]);
    }

    #[test]
    fn document_limits_override_server_limits() {
        let named = |name: &str| HELLO.replace("{name: hello}", &format!("{{name: hello, namespace: {name}}}"));
        let team = "apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {name: team}\nspec: {limits: {maxInFlight: 7}}\n";
        let mut documents = load(&[("a.yaml", &named("team")), ("b.yaml", &named("other")), ("c.yaml", team)], |_| ()).expect("three");
        let other: Name = "other".parse().expect("a name");
        assert_eq!(documents.namespaces_without_limits(), BTreeSet::from([other.clone()]), "only its limits are requested");
        let limits = |count| Limits { max_in_flight: Some(count), queue_length: Some(count), ..Limits::default() };
        documents.apply_limits([(other, limits(9)), ("team".parse().expect("a name"), limits(9))].into()).expect("valid limits");
        let web = |loaded: &LoadedApp| loaded.app.spec.components.values().next().map(|web| web.resources.clone()).expect("a component");
        let found = documents.apps.iter().map(web).map(|web| (web.max_in_flight, web.queue_length));
        assert_eq!(found.collect::<Vec<_>>(), [(7, 1_024), (9, 9)]);
    }

    #[test]
    fn rejects_undeclared_variable() {
        let message = load(&[("a.yaml", HELLO)], |args| args.vars.push("hots=x".to_owned())).expect_err("undeclared");
        assert!(message.starts_with("error[E0111]"), "{message}");
    }
}
