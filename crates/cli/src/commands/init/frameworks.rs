//! The frameworks that provide the server, or whose build writes it. A new project has no file that listens, so `init` cannot search for it.

use serde_json::Value;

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
    /// The directories that the server reads while it runs.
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
        ["build"].into_iter().chain(first).find(|script| package["scripts"][script].is_string())
    }
}
