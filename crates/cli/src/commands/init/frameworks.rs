//! The frameworks that provide the server, or whose build writes it. A new project has no file that listens, so `init` cannot search for it.

use std::path::Path;

use serde_json::Value;

use super::project::{Source, code_lines, files_with, read_text};

pub struct Framework {
    /// A project that depends on this package uses the framework.
    package: &'static str,
    /// If it is not empty, `npm start` must run this command, which `entry` implements. The further words are the arguments of `entry`.
    pub command: &'static str,
    /// The file that Node.js would run.
    pub entry: &'static str,
    /// What the entry loads by a computed name.
    pub include: &'static [&'static str],
    args: &'static [&'static str],
    /// The outputs of the build that the server reads while it runs.
    pub files: &'static [&'static str],
    pub env: &'static [(&'static str, &'static str)],
}

const PLAIN: Framework = Framework { package: "", command: "", entry: "", include: &[], args: &[], files: &[], env: &[] };

const FRAMEWORKS: &[Framework] = &[
    Framework {
        package: "@sveltejs/adapter-node",
        entry: "build/index.js",
        files: &["build"],
        // SvelteKit assumes HTTPS, and then refuses the forms of its own pages.
        env: &[("PROTOCOL_HEADER", "x-forwarded-proto")],
        ..PLAIN
    },
    Framework { package: "nuxt", entry: ".output/server/index.mjs", files: &[".output/public"], ..PLAIN },
    Framework { package: "nitro", entry: ".output/server/index.mjs", files: &[".output/public"], ..PLAIN },
    Framework { package: "@astrojs/node", entry: "dist/server/entry.mjs", files: &["dist/client"], ..PLAIN },
    Framework {
        package: "@react-router/serve",
        entry: "node_modules/@react-router/serve/dist/cli.js",
        include: &["build/server"],
        args: &["./build/server/index.js"],
        files: &["build/client"],
        // Otherwise the server searches for a free port.
        env: &[("PORT", "3000")],
        ..PLAIN
    },
    Framework { package: "fastify-cli", command: "fastify start ", entry: "node_modules/fastify-cli/start.js", ..PLAIN },
];

/// The framework of the project whose package.json is `package`.
pub fn of(package: &Value) -> Option<&'static Framework> {
    let is_listed = |name: &str| ["dependencies", "devDependencies"].iter().any(|list| package[list][name].is_string());
    FRAMEWORKS.iter().find(|framework| is_listed(framework.package) && start_script(package).contains(framework.command))
}

/// What works otherwise in Astro than its developers see in `astro dev`.
pub fn astro_hint(directory: &Path) -> Option<String> {
    let (pages, settings) = (astro_pages(directory), files_with(directory, &["astro.config.mjs", "astro.config.ts", "astro.config.js"]));
    let is_set = |text: &str| settings.iter().any(|file| file.text.contains(text));
    let images = place_of(&pages, "astro:assets").filter(|_| !is_set("ImageService") && !is_set("service:")).map(|place| {
        format!("{place}: a page that is not prerendered needs sharp for its images, which no sandbox can load; set `image.service` to `passthroughImageService()`")
    });
    let forms = place_of(&pages, "<form")
        .filter(|_| !is_set("allowedDomains"))
        .map(|place| format!("{place}: Astro refuses forms with 403 unless `security.allowedDomains` lists the host of the route"));
    [images, forms].into_iter().flatten().reduce(|one, other| format!("{one}. {other}"))
}

/// Why the project needs a Volume, if Astro keeps sessions. They are written only by later requests.
pub fn stored_sessions(directory: &Path) -> Option<String> {
    let pages = astro_pages(directory);
    ["session.set(", "session?.set("].iter().find_map(|call| place_of(&pages, call)).map(|place| format!("{place} keeps sessions in files"))
}

/// Empty unless the project has the server of Astro.
fn astro_pages(directory: &Path) -> Vec<Source> {
    let has_server = read_text(directory.join("package.json")).is_ok_and(|text| text.contains("\"@astrojs/node\""));
    if has_server { files_with(directory, &[".astro", ".ts", ".js"]) } else { Vec::new() }
}

/// `FILE:LINE`.
fn place_of(sources: &[Source], text: &str) -> Option<String> {
    let line_in = |source: &Source| code_lines(&source.text).find(|(line, _)| line.contains(text)).map(|(_, number)| number);
    let mut candidates = sources.iter().filter(|source| source.text.contains(text));
    candidates.find_map(|source| Some(format!("{}:{}", source.path.escape_debug(), line_in(source)?)))
}

fn start_script(package: &Value) -> &str {
    package["scripts"]["start"].as_str().unwrap_or_default()
}

impl Framework {
    pub fn args(&self, package: &Value) -> Vec<String> {
        match start_script(package).split_once(self.command).filter(|_| !self.command.is_empty()) {
            // A pipe usually leads to a formatter for the log.
            Some((_, rest)) => {
                shlex::split(&rest.split(['|', '&', '>']).next().unwrap_or_default().replace("$PORT", "3000")).unwrap_or_default()
            }
            None => self.args.iter().map(|word| (*word).to_owned()).collect(),
        }
    }

    /// The npm script that builds the project: `build`, or a script that `npm start` runs first.
    pub fn build_script(package: &Value) -> Option<&str> {
        let first = start_script(package).split_once("&&").and_then(|(first, _)| first.trim().strip_prefix("npm run "));
        ["build"].into_iter().chain(first).find(|script| package["scripts"][script].as_str().is_some_and(|command| !command.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn astro_gets_a_volume_for_sessions_and_hints_for_images_and_forms() {
        let project = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(project.path().join(name), text).unwrap();
        write("index.astro", "import { Image } from 'astro:assets';\nAstro.session?.set('n', 1);\n<form method=post>");
        assert_eq!((astro_hint(project.path()), stored_sessions(project.path())), (None, None));
        write("package.json", r#"{"dependencies": {"@astrojs/node": "10"}}"#);
        let hint = astro_hint(project.path()).unwrap();
        assert!(
            hint.starts_with("index.astro:1: ") && hint.contains("sharp") && hint.contains("index.astro:3: Astro refuses forms"),
            "{hint}"
        );
        assert_eq!(stored_sessions(project.path()).unwrap(), "index.astro:2 keeps sessions in files");
        write("astro.config.mjs", "image: {service: passthroughImageService()}, security: {allowedDomains: [{}]}");
        assert_eq!(astro_hint(project.path()), None);
    }
}
