//! The app.yaml of a project for Node.js.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::Context as _;
use model::upstream::Protocol;
use serde_json::Value;
use toolchains::Language;

use super::{
    dockerfile,
    form::Form,
    frameworks::{self, Framework},
    manifest::{Resources, Server},
    npm_scripts::{self, EXTENSIONS, is_script, start_scripts, started_by},
    port::{self, USUAL_PORT},
    project::{self, mentions, read_text, shell_word},
};
use crate::failure::Failure;

const USUAL_ENTRIES: [&str; 9] = ["src/server", "src/main", "src/index", "src/app", "server", "index", "app", "main", "bin/www"];

/// What builds and tests write.
const OUTPUTS: [&str; 4] = ["build", "dist", "out", "coverage"];

/// The files at the top of the project whose change calls for a build.
const SOURCES: [&str; 9] =
    ["*.[jt]s", "*.[cm][jt]s", "*.[jt]sx", "*.html", "*.vue", "package*.json", "tsconfig*.json", "*.lock", "*-lock.yaml"];

/// Packages that accept WebSockets. With `ws` a program may be only a client, which `listen` does not harm.
const WEBSOCKET_SERVERS: [&str; 7] =
    ["ws", "socket.io", "express-ws", "@fastify/websocket", "@hono/node-ws", "@nestjs/platform-socket.io", "@nestjs/platform-ws"];

/// The transports of the MCP SDK that keep an event stream for each session.
const MCP_TRANSPORTS: [&str; 2] = ["StreamableHTTPServerTransport", "SSEServerTransport"];

const MCP_HOST_HINT: &str =
    "the MCP SDK accepts only the host `localhost`, so that is the route; list any other host in its `allowedHosts`";

/// What follows such a text is a port. An option `port` may also belong to a database, so it is the last resort.
const BEFORE_PORT: [&[&str]; 2] = [&[".listen(", ".listen({port:", "Server({port:", "Server(", "PORT="], &["port=", "port:"]];

pub fn server(directory: &Path, entry: Option<String>, form: &Form) -> Result<Server, Failure> {
    let text = fs::read(directory.join("package.json"))
        .and_then(|bytes| Ok(model::syntax::text::decode(bytes)?))
        .context("reading package.json")?;
    let package: Value = serde_json::from_str(&text).context("reading package.json")?;
    let framework = frameworks::of(&package);
    let entry = entry.or_else(|| Some(framework_entry(framework?, directory, &package))).or_else(|| find_entry(directory, &package));
    let entry = entry.ok_or_else(|| Failure::usage("cannot tell which file starts the server", "name it: shoal init src/server.js"))?;
    // A server of the project's own can still serve the files of its framework.
    let starter = framework.filter(|framework| framework.entry == entry.trim_start_matches("./"));
    let script = Framework::build_script(&package);
    let build = script.map(|script| format!(" --run {}", shell_word(script))).unwrap_or_default();
    let args = starter.map_or_else(|| npm_scripts::arguments_of(&entry, &package), |starter| starter.args(&package));
    let named = args.iter().map(String::as_str).filter(|word| word.contains('.') && word.ends_with("js"));
    let included =
        starter.filter(|starter| !starter.include.is_empty()).map_or_else(|| named.collect(), |starter| starter.include.to_vec());
    let include: String = included.iter().map(|path| format!(" --include {}", shell_word(path))).collect();
    let command = format!("shoal componentize {}{build}{include}{}", shell_word(&entry), form.preload_flag());
    let defaults = [("NODE_ENV", "production")].iter().chain(framework.iter().flat_map(|framework| framework.env));
    let defaults = defaults.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let mut env: BTreeMap<_, _> = defaults.chain(dockerfile::environment(directory).values).collect();
    let takes_sockets = WEBSOCKET_SERVERS.iter().any(|name| package["dependencies"].get(name).is_some());
    let sources = project::sources(directory, Language::Javascript);
    let in_sources = || if starter.is_some() { Some(USUAL_PORT) } else { port_in(&sources) };
    let host = accepts_only_localhost(&sources).then_some("localhost");
    let (listen, hint) = if takes_sockets { port::listen(Protocol::Http1, &mut env, in_sources()) } else { (None, None) };
    Ok(Server {
        listen,
        has_event_streams: MCP_TRANSPORTS.iter().any(|name| mentions(&sources, name)),
        host,
        hint: hint.or_else(|| host.map(|_| MCP_HOST_HINT.to_owned())).or_else(|| frameworks::astro_hint(directory)),
        command,
        watch: project::watch_list(directory, &SOURCES, &unwatched(directory, &package, script.is_some())),
        resources: Some(Resources {
            comment: "These limits also apply to the start of the program. Argon2 alone can take 64Mi.",
            limits: "memory: 192Mi, cpuTime: 20s, queue: {wait: 20s}".to_owned(),
        }),
        outputs: framework.map(|framework| framework.files).unwrap_or_default(),
        env,
        args,
    })
}

/// The MCP SDK has this default against DNS rebinding.
fn accepts_only_localhost(sources: &[project::Source]) -> bool {
    let mentions_any = |texts: [&str; 2]| texts.iter().any(|text| mentions(sources, text));
    mentions_any(["createMcpExpressApp(", "localhostHostValidation("]) && !mentions_any(["allowedHosts", "0.0.0.0"])
}

fn port_in(sources: &[project::Source]) -> Option<u16> {
    mentions(sources, "env.PORT").then_some(USUAL_PORT).or_else(|| BEFORE_PORT.iter().find_map(|starts| port::after(sources, starts)))
}

/// What cannot reach the component, or is written by its build. The directories in `files` are watched, because code may import from them.
fn unwatched(directory: &Path, package: &Value, runs_script: bool) -> Vec<String> {
    if !runs_script {
        return ["coverage".to_owned()].into_iter().chain(project::database_patterns()).collect();
    }
    let has_sources = |path: &str| project::files_with(&directory.join(path), &[".ts"]).iter().any(|file| !file.path.ends_with(".d.ts"));
    let own = compiler_outputs(directory, package).into_iter().filter(|path| !OUTPUTS.contains(&path.as_str()) && !has_sources(path));
    OUTPUTS.into_iter().map(str::to_owned).chain(own).collect()
}

/// The directories of the project that `outDir` of TypeScript or a flag of the build script names. A tsconfig.json may have comments.
fn compiler_outputs(directory: &Path, package: &Value) -> BTreeSet<String> {
    let settings = project::names_in(directory).into_iter().filter(|name| name.starts_with("tsconfig") && name.ends_with(".json"));
    let script = package["scripts"]["build"].as_str().map(str::to_owned);
    let texts: Vec<String> = settings.filter_map(|name| read_text(directory.join(name)).ok()).chain(script).collect();
    let lines = texts.iter().flat_map(|text| project::code_lines(text));
    let words = lines.flat_map(|(line, _)| line.split(|letter: char| letter.is_whitespace() || "\"':,={}".contains(letter)));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let named = words.windows(2).filter(|pair| ["outDir", "--outDir", "--outdir", "--out-dir"].contains(&pair[0]));
    let paths = named.map(|pair| pair[1].trim_start_matches("./").trim_end_matches('/'));
    paths.filter(|path| !["", "."].contains(path) && !path.starts_with("..") && !path.starts_with(['/', '$'])).map(str::to_owned).collect()
}

/// A server that the project has written around its framework may add authentication, so it takes precedence.
fn framework_entry(framework: &Framework, directory: &Path, package: &Value) -> String {
    let started = start_scripts(package).into_iter().filter(|_| framework.command.is_empty());
    let started = started.flat_map(|script| started_by(script, directory, package));
    let is_own = |file: &String| is_script(file) && !is_built(file, package) && directory.join(file).is_file();
    let mut files = started.flat_map(|path| ["", ".js", "/index.js"].map(|end| format!("{}{end}", path.trim_start_matches("./"))));
    files.find(is_own).unwrap_or_else(|| framework.entry.to_owned())
}

/// Prefers what a start script runs, then a file that listens: `main` often names a module that only exports the application.
fn find_entry(directory: &Path, package: &Value) -> Option<String> {
    let resolve = |path: &str| {
        let path = path.trim_start_matches("./");
        let with_extension =
            [path.to_owned(), format!("{path}/index")].into_iter().flat_map(|stem| EXTENSIONS.map(|end| format!("{stem}.{end}")));
        let mut files = [path.to_owned()].into_iter().chain(with_extension).filter(|file| is_script(file));
        files.find(|file| is_compiled(file, directory, package) || directory.join(file).is_file())
    };
    let run_by =
        |scripts: Vec<&str>| scripts.into_iter().flat_map(|script| started_by(script, directory, package)).find_map(|path| resolve(&path));
    if let Some(started) = run_by(start_scripts(package)) {
        return Some(started);
    }
    let usual: Vec<String> =
        package["main"].as_str().into_iter().chain(USUAL_ENTRIES).chain(npm_scripts::commands(package)).filter_map(resolve).collect();
    let listens = |text: &str| [".listen(", " serve(", "\nserve("].iter().any(|call| text.contains(call));
    let is_server =
        |file: &&String| is_compiled(file, directory, package) || read_text(directory.join(file)).is_ok_and(|text| listens(&text));
    if let Some(server) = usual.iter().find(is_server) {
        return Some(server.clone());
    }
    if let Some(started) = run_by(npm_scripts::other_scripts(package)) {
        return Some(started);
    }
    let mut servers = project::sources(directory, Language::Javascript);
    servers.retain(|source| listens(&source.text));
    match &servers[..] {
        [] => usual.into_iter().next(),
        [only] if usual.is_empty() => Some(only.path.clone()),
        // The usual entry may import the file that listens, or be imported by it.
        _ => None,
    }
}

fn is_built(entry: &str, package: &Value) -> bool {
    let is_output = |(first, _): (&str, &str)| OUTPUTS.contains(&first) || first == ".output";
    package["scripts"]["build"].is_string() && entry.trim_start_matches("./").split_once('/').is_some_and(is_output)
}

/// Whether the build script writes `entry`, in a usual directory or in one that the project names.
fn is_compiled(entry: &str, directory: &Path, package: &Value) -> bool {
    let is_inside = |output: &String| Path::new(entry.trim_start_matches("./")).starts_with(output);
    is_built(entry, package) || package["scripts"]["build"].is_string() && compiler_outputs(directory, package).iter().any(is_inside)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::manifest::{Storage, load},
        *,
    };

    fn command(package: &str, files: &[&str]) -> Option<String> {
        let project = tempfile::tempdir().unwrap();
        for path in files.iter().chain(&["package.json"]).map(|file| project.path().join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let text = match path.file_name().unwrap().to_str().unwrap() {
                "package.json" => package,
                "ecosystem.config.js" => "module.exports = {apps: [{name: 'a', script: './lib/run.js'}]}",
                "tsconfig.json" => "{\n// \"outDir\": \"src\",\n\"compilerOptions\": {\"outDir\": \"./lib/\"}}",
                "www" | "http.js" => "app.listen(3000)",
                _ => "",
            };
            fs::write(path, text).unwrap();
        }
        let server = server(project.path(), None, &Form::OneProcess).ok()?;
        let build = load(project.path(), Language::Javascript, &server, &Storage::default()).pop()?.build?;
        Some(build.command.strip_prefix("shoal componentize ")?.to_owned())
    }

    #[test]
    fn a_server_of_websockets_listens_on_its_port() {
        for (package, text, expected) in [
            ("express", "app.listen(3000)", None),
            ("socket.io", "connect({port: 5432});\nserver.listen(3000)", Some(3000)),
            ("ws", "new WebSocketServer({ port: 81 })", Some(81)),
            ("ws", "const port = 4000;\nserver.listen(port)", Some(4000)),
            ("ws", "server.listen(process.env.PORT ?? 3000)", Some(USUAL_PORT)),
        ] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("package.json"), format!(r#"{{"dependencies": {{"{package}": "1"}}}}"#)).unwrap();
            fs::write(project.path().join("server.js"), text).unwrap();
            let server = server(project.path(), Some("server.js".to_owned()), &Form::OneProcess).unwrap();
            assert_eq!((server.listen.map(|listen| listen.port), server.hint), (expected, None), "{text}");
        }
    }

    #[test]
    fn an_mcp_server_gets_a_host_that_it_accepts() {
        for (app, host) in
            [("createMcpExpressApp()", Some("localhost")), ("createMcpExpressApp({allowedHosts})", None), ("express()", None)]
        {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("package.json"), "{}").unwrap();
            fs::write(project.path().join("server.js"), format!("{app}.listen(3000);\nnew StreamableHTTPServerTransport()")).unwrap();
            let server = server(project.path(), None, &Form::OneProcess).unwrap();
            assert_eq!((server.host, server.has_event_streams), (host, true), "{app}");
        }
    }

    #[test]
    fn a_directory_is_watched_unless_the_build_writes_it() {
        for (start, build, file, is_watched) in [
            ("a.js", "", "views/home.js", true),
            ("a.js", "", "public/shared.js", true),
            ("a.js", "", "dist/committed.js", true),
            ("dist/a.js", "tsc", "dist/a.js", false),
            ("lib/a.js", "tsc --outDir lib", "lib/a.d.ts", false),
            ("lib/a.js", "tsc --outDir lib", "lib/a.ts", true),
        ] {
            let (project, top) = (tempfile::tempdir().unwrap(), file.split('/').next().unwrap());
            fs::create_dir(project.path().join(top)).unwrap();
            fs::write(project.path().join(file), "").unwrap();
            fs::write(project.path().join("package.json"), json!({"scripts": {"build": build}}).to_string()).unwrap();
            let text = server(project.path(), Some(start.to_owned()), &Form::OneProcess).ok().unwrap().watch.to_string();
            assert_eq!(!text.contains(&format!("\"!{top}\"")), is_watched, "{file}: {text}");
        }
    }

    #[test]
    fn the_entry_is_what_npm_would_start() {
        for (package, files, expected) in [
            (
                r#"{"scripts": {"start": "node --env-file .env ./bin/www"}}"#,
                &[".env", "bin/www", "app.js", "public/a.css"][..],
                Some("bin/www"),
            ),
            (r#"{"scripts": {"start": "node dist/main", "build": "tsc"}}"#, &["src/main.ts"], Some("dist/main --run build")),
            ("\u{feff}{\"main\": \"gone.js\"}", &["src/index.ts"], Some("src/index.ts")),
            (r#"{"main": "my app;.js"}"#, &["my app;.js"], Some("'my app;.js'")),
            ("{}", &[], None),
            (r#"{"scripts": {"start": "node lib/a.js", "build": "tsc"}}"#, &["tsconfig.json"], Some("lib/a.js --run build")),
            (r#"{"scripts": {"start": "node src/a.js", "build": "tsc"}}"#, &["tsconfig.json", "src/a.js"], Some("src/a.js --run build")),
            (r#"{"scripts": {"start": "node es/a.js", "build": "babel src --out-dir es"}}"#, &[], Some("es/a.js --run build")),
            (r#"{"scripts": {"start": "node a.js", "build": "tsc"}}"#, &["a.js", "a.ts"], Some("a.js --run build")),
            (r#"{"scripts": {"build": "nuxt build"}, "dependencies": {"nuxt": "4"}}"#, &[], Some(".output/server/index.mjs --run build")),
            (
                r#"{"scripts": {"build": "react-router build"}, "dependencies": {"@react-router/serve": "7"}}"#,
                &[],
                Some("'node_modules/@react-router/serve/dist/cli.js' --run build --include build/server"),
            ),
            (
                r#"{"scripts": {"start": "npm run tsc && fastify start -l info dist/app.js", "tsc": "tsc"}, "dependencies": {"fastify-cli": "8"}}"#,
                &[],
                Some("node_modules/fastify-cli/start.js --run tsc --include dist/app.js"),
            ),
            (r#"{"scripts": {"start": "node a.js"}, "devDependencies": {"fastify-cli": "8"}}"#, &["a.js"], Some("a.js")),
            (
                r#"{"scripts": {"start": "node server", "build": "vite build"}, "devDependencies": {"@sveltejs/adapter-node": "5"}}"#,
                &["server.js"],
                Some("server.js --run build"),
            ),
            (r#"{"main": "a.js", "scripts": {"start": "node ."}}"#, &["a.js", "bin/www"], Some("a.js")),
            (r#"{"scripts": {"start": "pnpm exec tsx api.ts"}}"#, &["api.ts"], Some("api.ts")),
            (r#"{"main": "a.js", "scripts": {"start": "pm2 start all.json"}}"#, &["all.json", "a.js"], Some("a.js")),
            (r#"{"scripts": {"start": "pm2 start ecosystem.config.js"}}"#, &["ecosystem.config.js", "lib/run.js"], Some("lib/run.js")),
            (r#"{"scripts": {"start": "nest start", "build": "nest build"}}"#, &["src/main.ts"], Some("dist/main --run build")),
            (r#"{"scripts": {"start": "npm run serve", "serve": "node api"}}"#, &["api/index.js"], Some("api/index.js")),
            (r#"{"main": "app.js"}"#, &["app.js", "bin/www"], Some("bin/www")),
            ("{}", &["lib/http.js", "test/http.js"], Some("lib/http.js")),
            ("{}", &["lib/http.js", "app.js"], None),
            (r#"{"scripts": {"build": "vite build"}}"#, &["http.js"], Some("http.js --run build")),
            (r#"{"scripts": {"start": "node stdio.js", "start:http": "node web.js"}}"#, &["stdio.js", "web.js"], Some("web.js")),
            (r#"{"scripts": {"dev": "tsx watch api/run.ts"}}"#, &["api/run.ts"], Some("api/run.ts")),
            (r#"{"bin": {"shop": "dist/cli.js"}, "scripts": {"build": "tsc"}}"#, &[], Some("dist/cli.js --run build")),
        ] {
            assert_eq!(command(package, files).as_deref(), expected, "{package}");
        }
    }
}
