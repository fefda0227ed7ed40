//! The app.yaml of a project in Python.

use std::{collections::BTreeMap, path::Path};

use model::{listen::PORT_VARIABLE, upstream::Protocol};
use toolchains::Language;

use super::{
    dependencies, dockerfile,
    form::Form,
    manifest::{Resources, Server},
    port::{self, USUAL_PORT},
    project::{self, SERVERS, Source, read_text, shell_word},
    python_server::{self, Kind, Listening},
};
use crate::failure::Failure;

/// Files that have the command of a server.
const COMMAND_FILES: [&str; 2] = ["Procfile", "Dockerfile"];

/// Packages whose module has the same name.
const FRAMEWORKS: [&str; 7] = ["django", "flask", "fastapi", "sqlmodel", "starlette", "aiohttp", "mcp"];

/// What serves an ASGI application and its WebSockets.
const ASGI_PACKAGES: [&str; 2] = ["uvicorn", "websockets"];

/// The servers of [`SERVERS`] that only or mostly run ASGI. gunicorn names uvicorn in its worker class.
const ASGI_SERVERS: [&str; 3] = ["uvicorn", "hypercorn", "daphne"];

const USUAL_ENTRIES: [&str; 9] =
    ["wsgi.py", "asgi.py", "app.py", "main.py", "server.py", "app/main.py", "src/app.py", "src/main.py", "app/__init__.py"];

/// The files at the top of the project whose change calls for a build.
const SOURCES: [&str; 4] = ["*.py", "requirements*.txt", "*.toml", "*.lock"];

/// What tools write.
const OUTPUTS: [&str; 4] = ["build", "dist", "htmlcov", "staticfiles"];

/// How a server is started.
#[derive(Debug, Default, PartialEq, Eq)]
struct Start {
    application: String,
    settings: BTreeMap<String, String>,
    is_asgi: bool,
}

pub fn server(directory: &Path, entry: Option<String>, form: &Form) -> Result<Server, Failure> {
    let Start { application, settings, is_asgi } =
        COMMAND_FILES.iter().find_map(|file| start_in(&read_text(directory.join(file)).ok()?)).unwrap_or_default();
    let is_asgi = is_asgi && entry.as_ref().is_none_or(|entry| *entry == application);
    let mut settings: BTreeMap<_, _> =
        static_files(directory).into_iter().chain(dockerfile::environment(directory).values).chain(settings).collect();
    let entry = entry.or(Some(application).filter(|named| !named.is_empty())).or_else(|| find_entry(directory));
    let entry = entry.ok_or_else(|| Failure::usage("cannot tell which module has the application", "name it: shoal init shop.api:app"))?;
    let package_file = format!("{}/__init__.py", entry.trim_end_matches('/'));
    let entry = if directory.join(&package_file).is_file() { package_file } else { entry };
    let unwatched: Vec<_> = OUTPUTS.into_iter().map(str::to_owned).chain(project::database_patterns()).collect();
    let sources = project::sources(directory, Language::Python);
    let listening = python_server::listening(directory, &entry, is_asgi, &sources, form);
    let (listen, port_hint) = match listening.as_ref().map(|listening| &listening.kind) {
        Some(Kind::Asgi) => port::listen(Protocol::Http1, &mut settings, Some(USUAL_PORT)),
        Some(Kind::Script(in_sources)) => {
            // A script that does not read it would listen on another port than the node expects.
            if !project::mentions(&sources, PORT_VARIABLE) {
                settings.remove(PORT_VARIABLE);
            }
            port::listen(Protocol::Http1, &mut settings, *in_sources)
        }
        None => (None, None),
    };
    let server_packages = listening.as_ref().map(|listening| server_packages(directory, listening, &sources)).unwrap_or_default();
    let main_hint = python_server::skipped_main_hint(directory, &entry, listening.as_ref());
    let entry = listening.map_or(entry, |listening| listening.entry);
    // With `listen`, a file runs as a script.
    let preload_flag = if listen.is_some() && !entry.contains(':') { "" } else { form.preload_flag() };
    Ok(Server {
        listen,
        hint: [main_hint, port_hint.or_else(|| mcp_hint(&sources))].into_iter().flatten().reduce(|one, other| format!("{one}. {other}")),
        command: format!("shoal componentize {}{}{server_packages}{preload_flag}", shell_word(&entry), unlisted_packages(directory)),
        watch: project::watch_list(directory, &SOURCES, &unwatched),
        resources: Some(Resources {
            comment: "These limits also apply to the import of the program.",
            limits: format!("{}, reserve: 128Mi, cpuTime: 20s, queue: {{wait: 20s}}", memory_limits(directory)),
        }),
        env: settings,
        ..Server::default()
    })
}

/// The flags that install the frameworks of a project without any list of packages, such as a new project of Django.
pub fn unlisted_packages(directory: &Path) -> String {
    let sources = if dependencies::has_python_list(directory) { Vec::new() } else { project::sources(directory, Language::Python) };
    let lines = || sources.iter().flat_map(|source| source.text.lines());
    let is_imported = |name: &&str| lines().any(|line| project::imports(line, name, Language::Python));
    FRAMEWORKS.into_iter().filter(is_imported).map(|name| format!(" --with {name}")).collect()
}

/// The flags that install the server of a program with `listen`, as far as the project does not list it.
fn server_packages(directory: &Path, listening: &Listening, sources: &[Source]) -> String {
    let listed = dependencies::of(directory, Language::Python);
    let is_imported =
        |name: &str| sources.iter().flat_map(|source| source.text.lines()).any(|line| project::imports(line, name, Language::Python));
    let has_uvicorn = listening.kind == Kind::Asgi || is_imported("uvicorn");
    let is_missing = |name: &&str| (has_uvicorn || is_imported(name)) && !listed.contains_key(*name);
    ASGI_PACKAGES.into_iter().filter(is_missing).map(|name| format!(" --with {name}")).collect()
}

fn mcp_hint(sources: &[Source]) -> Option<String> {
    let is_local = !["0.0.0.0", "transport_security"].iter().any(|sign| project::mentions(sources, sign));
    let server = sources.iter().find(|source| is_local && python_server::mcp_server(&source.text).is_some())?;
    let remedy = "for a public host, list it in `transport_security`, or set `host=\"0.0.0.0\"`";
    Some(format!("{}: the MCP SDK answers 421 unless the host is `localhost` or below it; {remedy}", server.path))
}

/// Only `runserver` serves the static files of Django, unless WhiteNoise has the output of `collectstatic`.
fn static_files(directory: &Path) -> Option<(String, String)> {
    let sources = project::sources(directory, Language::Python);
    let mentions = |word: &str| sources.iter().flat_map(|source| project::code_lines(&source.text)).any(|(line, _)| line.contains(word));
    let is_collected = mentions("whitenoise") && directory.join("staticfiles/admin").is_dir();
    (mentions("django.contrib.staticfiles") && !is_collected).then(|| ("DJANGO_SERVE_STATIC".to_owned(), "true".to_owned()))
}

/// Argon2 takes up to 100 MiB for each password, and all four sandboxes may check a password at once.
fn memory_limits(directory: &Path) -> &'static str {
    let has_argon2 = project::sources(directory, Language::Python).iter().any(|source| source.text.to_lowercase().contains("argon2"));
    if has_argon2 { "memory: 320Mi, instanceMemory: 1280Mi" } else { "memory: 192Mi, instanceMemory: 512Mi" }
}

/// The first line of `commands` that starts a server. Settings that the shell computes are left to the user.
fn start_in(commands: &str) -> Option<Start> {
    commands.replace("\r\n", "\n").replace("\\\n", " ").lines().filter(|line| !line.trim_start().starts_with('#')).find_map(|line| {
        let words: Vec<&str> = line.split(|letter: char| letter.is_whitespace() || "\"',[]".contains(letter)).collect();
        let server = words.iter().position(|word| SERVERS.iter().any(|server| word.ends_with(server)))?;
        let settings = words.iter().filter_map(|word| word.trim_start_matches("--env=").split_once('=')).filter(|(name, value)| {
            name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_') && !value.is_empty() && !value.contains('$')
        });
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let application = words[server + 1..].iter().find_map(|word| application_in(word))?;
        let call = if words.contains(&"--factory") { "()" } else { "" };
        let is_asgi = ASGI_SERVERS.iter().any(|server| line.contains(server)) || words.contains(&"asgi");
        Some(Start { application: format!("{application}{call}"), settings, is_asgi })
    })
}

/// `shop.api:app` as it stands, and Django's `shop.wsgi` with the name that gunicorn assumes. An address is neither.
fn application_in(word: &str) -> Option<String> {
    let is_name = |text: &str| text.starts_with(|first: char| first.is_alphabetic() || first == '_') && !text.contains(['/', '=', '$']);
    match word.split_once(':') {
        Some((module, name)) => (is_name(module) && is_name(name) && module != "python").then(|| word.to_owned()),
        None => (is_name(word) && word.rsplit('.').next() == Some("wsgi")).then(|| format!("{word}:application")),
    }
}

fn find_entry(directory: &Path) -> Option<String> {
    let of_django = || {
        let script = read_text(directory.join("manage.py")).ok()?;
        let settings = script.split_once("DJANGO_SETTINGS_MODULE")?.1.split(['"', '\'']).nth(2)?;
        let package = settings.split('.').next()?;
        // Every project has an asgi.py, and only Channels needs it.
        let has_channels = read_text(directory.join(package).join("asgi.py")).is_ok_and(|text| text.contains("ProtocolTypeRouter"));
        let interface = if has_channels { "asgi" } else { "wsgi" };
        directory.join(format!("{package}/{interface}.py")).is_file().then(|| format!("{package}.{interface}:application"))
    };
    let usual = || match USUAL_ENTRIES.into_iter().find(|file| directory.join(file).is_file())? {
        // As a module it can import its neighbors also if the directory has no `__init__.py`.
        "app/main.py" => Some("app.main:app".to_owned()),
        file => Some(file.to_owned()),
    };
    let of_command = || COMMAND_FILES.iter().find_map(|file| script_in(&read_text(directory.join(file)).ok()?, directory));
    of_django().or_else(of_command).or_else(usual).or_else(|| only_application(directory)).or_else(|| only_script(directory))
}

/// The first file that `commands` run with `python`, and that starts a server.
fn script_in(commands: &str, directory: &Path) -> Option<String> {
    let lines = project::code_lines(commands).map(|(line, _)| line).filter(|line| line.contains("python"));
    let mut files = lines.flat_map(|line| line.split(|letter: char| letter.is_whitespace() || "\"',[]".contains(letter)));
    let starts_server = |file: &str| read_text(directory.join(file)).is_ok_and(|text| python_server::server_call(&text).is_some());
    files.find(|file| file.ends_with(".py") && !file.starts_with('/') && starts_server(file)).map(str::to_owned)
}

/// The file that starts a server or defines an MCP server, if exactly one file does.
fn only_script(directory: &Path) -> Option<String> {
    let mut found = project::sources(directory, Language::Python);
    found.retain(|source| python_server::server_call(&source.text).is_some() || python_server::mcp_server(&source.text).is_some());
    found.pop().filter(|_| found.is_empty()).map(|source| source.path)
}

/// The file that defines an application under a usual name, if exactly one file does.
fn only_application(directory: &Path) -> Option<String> {
    let defines = |line: &str| ["app = ", "application = ", "def create_app(", "def make_app("].iter().any(|start| line.starts_with(start));
    let mut found = project::sources(directory, Language::Python);
    found.retain(|source| source.text.lines().any(|line| defines(line) && !line.contains("Celery(") && !line.contains("Typer(")));
    found.pop().filter(|_| found.is_empty()).map(|source| source.path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::manifest::{Storage, load},
        *,
    };

    #[test]
    fn the_command_of_a_server_names_the_application_and_its_settings() {
        for (commands, application, settings) in [
            ("release: python manage.py migrate\r\nweb: gunicorn shop.wsgi -b localhost:8000\r\n", "shop.wsgi:application", ""),
            ("web: DJANGO_SETTINGS_MODULE=shop.live PORT=$PORT gunicorn \\\n shop.wsgi:app", "shop.wsgi:app", "DJANGO_SETTINGS_MODULE"),
            ("RUN pip install uvicorn\nCMD [\"uvicorn\", \"--factory\", \"api.main:make\"]", "api.main:make()", ""),
            ("web: gunicorn 'app:create_app()' --env MODE=live", "app:create_app()", "MODE"),
            ("# web: gunicorn old:app\nweb: python app.py", "", ""),
        ] {
            let start = start_in(commands).unwrap_or_default();
            assert_eq!((start.application.as_str(), start.settings.into_keys().collect::<String>().as_str()), (application, settings));
        }
    }

    #[test]
    fn a_program_that_listens_gets_its_server_and_its_port() {
        let api = ("main.py", "from fastapi import FastAPI\napp = FastAPI()");
        let script = ("chat.py", "import websockets\nwebsockets.serve(echo, '', 81)");
        for (files, arguments, port) in [
            (&[api][..], "main:app --with fastapi --with uvicorn --with websockets", 8080),
            (&[api, ("requirements.txt", "fastapi\nuvicorn==0.59")], "main:app --with websockets", 8080),
            (&[("Procfile", "web: PORT=82 daphne shop:api"), ("requirements.txt", "uvicorn\nwebsockets")], "shop:api", 82),
            (&[script], "chat.py --with websockets", 81),
            (&[script, ("main.py", ""), ("Dockerfile", "ENV PORT=9\nCMD [\"python\", \"chat.py\"]")], "chat.py --with websockets", 81),
        ] {
            let project = tempfile::tempdir().unwrap();
            files.iter().for_each(|(name, text)| fs::write(project.path().join(name), text).unwrap());
            let server = server(project.path(), None, &Form::OneProcess).unwrap();
            let component = load(project.path(), Language::Python, &server, &Storage::default()).pop().unwrap();
            assert_eq!((server.command, component.listen.unwrap().port), (format!("shoal componentize {arguments}"), port));
        }
    }

    #[test]
    fn a_project_with_argon2_gets_memory_for_its_hashes() {
        for (hasher, limit) in [("PBKDF2PasswordHasher", "memory: 192Mi,"), ("Argon2PasswordHasher", "memory: 320Mi,")] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("app.py"), format!("PASSWORD_HASHERS = ['{hasher}']")).unwrap();
            assert!(memory_limits(project.path()).starts_with(limit), "{hasher}");
        }
    }

    #[test]
    fn without_a_command_the_layout_names_it() {
        let manage = "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings.dev')\ndef create_app(): ...";
        for (files, expected) in [
            (&["manage.py", "shop/wsgi.py", "main.py"][..], Some("shop.wsgi:application")),
            (&["app/main.py", "app/__init__.py"], Some("app.main:app")),
            (&["app.py", "venv/pyvenv.cfg"], Some("app.py")),
            (&["requirements.txt"], None),
            (&["flaskr/__init__.py", "tests/app.py"], Some("flaskr/__init__.py")),
            (&["one/api.py", "two/api.py"], None),
        ] {
            let project = tempfile::tempdir().unwrap();
            for path in files.iter().map(|file| project.path().join(file)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, manage).unwrap();
            }
            let server = server(project.path(), None, &Form::OneProcess).ok();
            let build = server.and_then(|server| load(project.path(), Language::Python, &server, &Storage::default()).pop()?.build);
            assert_eq!(build.as_ref().and_then(|build| build.command.strip_prefix("shoal componentize ")), expected);
            assert!(build.is_none_or(|build| ["*.py", "*/", "*.lock"].iter().all(|one| build.watch.contains(&(*one).to_owned()))));
        }
    }
}
