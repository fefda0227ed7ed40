//! Decides from the sources whether a program in Python needs `listen`, and which entry it then gets.

use std::path::Path;

use toolchains::Language;

use super::{
    form::Form,
    port,
    project::{Source, code_lines, imports, mentions, read_text},
};

/// The modules of frameworks whose applications are ASGI.
const ASGI_FRAMEWORKS: [&str; 11] =
    ["fastapi", "starlette", "quart", "litestar", "blacksheep", "sanic", "fasthtml", "channels", "mcp", "fastmcp", "uvicorn"];

/// Other signs of an ASGI application.
const ASGI_SIGNS: [&str; 6] =
    ["async def app(", "async def application(", "(scope, receive, send", "socketio.ASGIApp(", "falcon.asgi", "get_asgi_application("];

/// A program that has one of these frameworks may use the modules above only as a client or for a helper.
const WSGI_FRAMEWORKS: [&str; 4] = ["flask", "django", "bottle", "pyramid"];

/// Signs of aiohttp and Tornado. Their `app` is neither WSGI nor ASGI, so only their own server can run it.
const OWN_INTERFACES: [&str; 2] = ["run_app(", "tornado"];

/// The calls that start a server, each with its default port.
const SERVER_CALLS: [(&str, Option<u16>); 13] = [
    ("uvicorn.run(", Some(8000)),
    ("uvicorn.Server(", Some(8000)),
    ("run_app(", Some(8080)),
    ("app.run(", Some(5000)),
    ("application.run(", Some(5000)),
    ("\"streamable-http\"", Some(8000)),
    ("transport=\"http\"", Some(8000)),
    ("transport=\"sse\"", Some(8000)),
    ("serve_forever(", None),
    ("websockets.serve(", None),
    ("async with serve(", None),
    ("run_simple(", None),
    ("app.listen(", None),
];

/// What follows such a text is the port of a server. Spaces are removed, and all quotes are double.
const BEFORE_PORT: [&str; 9] =
    ["port=", "PORT=", "\"PORT\",", "\"PORT\",\"", "\"0.0.0.0\",", "\"localhost\",", "\"127.0.0.1\",", "\"\",", ".listen("];

const MCP_SERVERS: [&str; 2] = ["MCPServer(", "FastMCP("];

/// How a program with `listen` starts.
#[derive(Debug, PartialEq, Eq)]
pub struct Listening {
    pub entry: String,
    pub kind: Kind,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    /// uvicorn serves it on `PORT`.
    Asgi,
    /// It starts its own server, on this port if the sources tell.
    Script(Option<u16>),
}

/// None for a WSGI application. `is_asgi` says that the command of the project has a server for ASGI.
pub fn listening(directory: &Path, entry: &str, is_asgi: bool, sources: &[Source], form: &Form) -> Option<Listening> {
    let is_asgi = is_asgi || has_asgi(entry, sources);
    let as_asgi = |entry: String| Some(Listening { entry, kind: Kind::Asgi });
    let Ok(text) = read_text(directory.join(entry)) else { return as_asgi(entry.to_owned()).filter(|_| is_asgi) };
    let script = Source { path: entry.to_owned(), text: text.replace('\'', "\"") };
    let application = application_in(&script.text).map(|name| format!("{}:{name}", module_of(entry)));
    // The sandbox's own server for WSGI is better than one for development, and only an application can be preloaded.
    let is_better = if is_asgi { matches!(form, Form::Stateless(_)) } else { !OWN_INTERFACES.iter().any(|name| text.contains(name)) };
    let keeps_application = is_better && application.is_some() && only_starts_server(&script.text);
    match server_call(&script.text).filter(|_| !keeps_application) {
        Some(default_port) => Some(Listening { entry: entry.to_owned(), kind: Kind::Script(port_in(script).or(default_port)) }),
        None => as_asgi(application.unwrap_or_else(|| entry.to_owned())).filter(|_| is_asgi),
    }
}

/// Says so if the file `entry` will be imported, although its `__main__` block does more than start a server.
pub fn skipped_main_hint(directory: &Path, entry: &str, listening: Option<&Listening>) -> Option<String> {
    let text = read_text(directory.join(entry)).ok().filter(|_| listening.is_none_or(|listening| listening.entry != entry))?;
    let starts_server =
        |statement: &str| !statement.starts_with("asyncio.") && [".run(", "serve("].iter().any(|call| statement.contains(call));
    let remedy = "move what the application needs from it to the top level";
    let has_effect = !main_effects(&text)?.into_iter().all(starts_server);
    has_effect.then(|| format!("{entry}: the `__main__` block will not run, because the sandbox imports the application; {remedy}"))
}

/// The default port of the server that `text` starts, if it starts one.
pub fn server_call(text: &str) -> Option<Option<u16>> {
    let text = text.replace('\'', "\"");
    SERVER_CALLS.into_iter().find(|(call, _)| code_lines(&text).any(|(line, _)| line.contains(call))).map(|(_, port)| port)
}

/// The variable that holds a server of the Model Context Protocol.
pub fn mcp_server(text: &str) -> Option<&str> {
    assignments(text).find(|(_, value)| MCP_SERVERS.iter().any(|class| value.starts_with(class))).map(|(name, _)| name)
}

fn has_asgi(entry: &str, sources: &[Source]) -> bool {
    let uses = |modules: &[&str]| {
        let mut lines = sources.iter().flat_map(|source| code_lines(&source.text));
        lines.any(|(line, _)| modules.iter().any(|module| imports(line, module, Language::Python)))
    };
    let is_named = |interface: &str| entry.split(['.', '/', ':']).any(|part| part == interface);
    let is_evident = ["FastAPI(", "Starlette(", "Quart(", "WsgiToAsgi("].iter().any(|sign| mentions(sources, sign));
    let is_likely = uses(&ASGI_FRAMEWORKS) || ASGI_SIGNS.iter().any(|sign| mentions(sources, sign));
    is_named("asgi") || (!is_named("wsgi") && if uses(&WSGI_FRAMEWORKS) { is_evident } else { is_likely })
}

/// The names and values that the top level assigns, also with a type annotation.
fn assignments(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = text.lines().filter_map(|line| line.split_once(" = "));
    pairs.filter_map(|(target, value)| Some((target.split(':').next().filter(|name| !name.contains([' ', '\t', '.']))?, value)))
}

/// The expression for the application that `text` defines.
fn application_in(text: &str) -> Option<String> {
    let defines = |name: &str| text.lines().any(|line| line.trim_start_matches("async ").starts_with(&format!("def {name}(")));
    let mcp = mcp_server(text);
    let variable =
        ["app", "application"].into_iter().find(|name| mcp != Some(name) && (defines(name) || assignments(text).any(|one| one.0 == *name)));
    let factory = || ["create_app", "make_app"].into_iter().find(|name| defines(name)).map(|name| format!("{name}()"));
    let method = if text.contains("from fastmcp") { "http_app" } else { "streamable_http_app" };
    variable.map(str::to_owned).or_else(factory).or_else(|| Some(format!("{}.{method}()", mcp?)))
}

/// The build searches the top of the project and `src` for modules.
fn module_of(file: &str) -> String {
    let path = file.trim_start_matches("./").trim_start_matches("src/");
    path.trim_end_matches(".py").trim_end_matches("/__init__").replace('/', ".")
}

fn only_starts_server(text: &str) -> bool {
    main_effects(text).is_some_and(|statements| statements.is_empty())
}

/// The statements of the `__main__` block that have another effect than to start a known server. An assignment of a port has none.
fn main_effects(text: &str) -> Option<Vec<&str>> {
    let block = code_lines(text).map(|(line, _)| line).skip_while(|line| !line.starts_with("if __name__")).skip(1);
    let block: Vec<_> = block.filter(|line| !line.trim().is_empty()).collect();
    let depth = |line: &str| line.len() - line.trim_start().len();
    let outermost = depth(block.first()?);
    let has_effect = |statement: &&str| {
        let is_setting =
            ["import ", "from ", ")", "port ", "host ", "print("].iter().any(|start| statement.to_lowercase().starts_with(start));
        !is_setting && server_call(statement).is_none()
    };
    Some(block.into_iter().filter(|line| depth(line) <= outermost).map(str::trim).filter(has_effect).collect())
}

/// A port before the call of the server more often belongs to a database, unless a constant holds it.
fn port_in(script: Source) -> Option<u16> {
    let is_start = |line: &&str| {
        line.starts_with("if __name__") || ["Server(", "make_server("].iter().any(|call| line.contains(call)) || server_call(line).is_some()
    };
    let is_constant = |line: &&str| line.to_lowercase().starts_with("port") || MCP_SERVERS.iter().any(|class| line.contains(class));
    let is_late = |line: &&str| is_start(line) && !is_constant(line);
    let lines = script.text.lines().skip_while(|line| !is_late(line)).chain(script.text.lines().filter(is_constant));
    port::after(&[Source { text: lines.collect::<Vec<_>>().join("\n"), path: script.path }], &BEFORE_PORT)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{super::project, *};

    fn check(text: &str, form: &Form, expected: Option<(&str, Kind)>) {
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join("main.py"), text.replace("MAIN", "\nif __name__ == '__main__':\n    ")).unwrap();
        let found = listening(project.path(), "main.py", false, &project::sources(project.path(), Language::Python), form);
        assert_eq!(found, expected.map(|(entry, kind)| Listening { entry: entry.to_owned(), kind }), "{text}");
    }

    #[test]
    fn an_asgi_application_is_named_as_a_module() {
        for (text, entry) in [
            ("from fastapi import FastAPI\napp: FastAPI = FastAPI()", "main:app"),
            ("import starlette\ndef create_app(): ...", "main:create_app()"),
            ("async def application(scope, receive, send): ...", "main:application"),
            ("from fastapi import FastAPI\nfrom shop import app", "main.py"),
            ("from mcp.server import MCPServer\nmcp = MCPServer('a')MAINmcp.run()", "main:mcp.streamable_http_app()"),
            ("from fastmcp import FastMCP\napp = FastMCP('a')", "main:app.http_app()"),
        ] {
            check(text, &Form::OneProcess, Some((entry, Kind::Asgi)));
        }
    }

    #[test]
    fn a_script_listens_on_the_port_of_its_server() {
        for (text, port) in [
            ("import uvicorn\nredis(port=6379)\napp = make()MAINuvicorn.run(\n        app,\n        port=81,\n    )", Some(81)),
            ("import uvicorn\nredis(port=6379)\napp = make()MAINuvicorn.run(app)", Some(8000)),
            ("import flask\napp = make()MAINcreate_tables()\n    app.run(port=int(os.getenv('PORT', '82')))", Some(82)),
            ("PORT = 83\nHTTPServer(('', PORT), Handler).serve_forever()", Some(83)),
            ("def app(environ, start): ...MAINset_up()\n    make_server('127.0.0.1', 84, app).serve_forever()", Some(84)),
            ("async def main():\n    async with serve(echo, 'localhost', 85) as server:\n        await server.serve_forever()", Some(85)),
            ("from mcp.server import MCPServer\nmcp = MCPServer('a')MAINmcp.run('streamable-http')", Some(8000)),
            ("from fastmcp import FastMCP\nmcp = FastMCP('a')MAINmcp.run(transport='http', port=86)", Some(86)),
            ("from aiohttp import web\napp = web.Application()MAINweb.run_app(app)", Some(8080)),
            ("HTTPServer(address, Handler).serve_forever()", None),
        ] {
            check(text, &Form::OneProcess, Some(("main.py", Kind::Script(port))));
        }
    }

    #[test]
    fn a_skipped_main_block_with_effects_gets_a_hint() {
        for (text, has_hint) in [
            ("from mcp.server import MCPServer\nmcp = MCPServer('a')MAINmain()", true),
            ("from mcp.server import MCPServer\nmcp = MCPServer('a')MAINmcp.run()", false),
            ("import flask\napp = make()MAINcreate_tables()\n    serve(app, port=8080)", true),
            ("import flask\napp = make()MAINserve(app, port=8080)", false),
            ("import flask\napp = make()MAINcreate_tables()\n    app.run()", false),
            ("import flask\napp = make()", false),
        ] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("main.py"), text.replace("MAIN", "\nif __name__ == '__main__':\n    ")).unwrap();
            let sources = project::sources(project.path(), Language::Python);
            let found = listening(project.path(), "main.py", false, &sources, &Form::OneProcess);
            assert_eq!(skipped_main_hint(project.path(), "main.py", found.as_ref()).is_some(), has_hint, "{text}");
        }
    }

    #[test]
    fn a_main_block_that_only_starts_the_server_may_be_skipped() {
        check("import flask, mcp\napp = make()MAINport = 1\n    app.run(debug=True)", &Form::OneProcess, None);
        check("import uvicorn\napp = make()MAINuvicorn.run(app)", &Form::Stateless(String::new()), Some(("main:app", Kind::Asgi)));
    }
}
