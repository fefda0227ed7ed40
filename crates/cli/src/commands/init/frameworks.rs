//! The frameworks whose build writes the server. Nothing of that output exists in a new project, so `init` cannot search for it.

use serde_json::Value;

pub struct Framework {
    /// A project that depends on this package uses the framework.
    package: &'static str,
    /// The file that Node.js would run.
    pub entry: &'static str,
    /// What the entry loads by a computed name.
    pub include: &'static [&'static str],
    pub args: &'static [&'static str],
    /// The directories that the server reads while it runs.
    pub files: &'static [&'static str],
    pub env: &'static [(&'static str, &'static str)],
}

const PLAIN: Framework = Framework { package: "", entry: "", include: &[], args: &[], files: &[], env: &[] };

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
    Framework { package: "@astrojs/node", entry: "dist/server/entry.mjs", files: &["dist/client"], ..PLAIN },
    Framework {
        package: "@react-router/serve",
        entry: "node_modules/@react-router/serve/dist/cli.js",
        include: &["build/server"],
        args: &["./build/server/index.js"],
        files: &["build/client"],
        // Otherwise the server searches for a free port.
        env: &[("PORT", "3000")],
    },
];

/// The framework of the project whose package.json is `package`.
pub fn of(package: &Value) -> Option<&'static Framework> {
    FRAMEWORKS.iter().find(|framework| ["dependencies", "devDependencies"].iter().any(|list| package[list][framework.package].is_string()))
}
