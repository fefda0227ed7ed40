//! How the fields of a component apply to its site: `files`, `FALLBACK`, and routes with `auth`.

use std::{fs::File, path::Path};

use model::{
    Code,
    app::Component,
    id::{Digest, Name},
    problem::Problem,
    routing::{route::Route, route_overlap},
};
use site::{MountedFile, Server, Site, Substitute};

/// The `files` of a component below this directory are part of its site.
pub const WEB_ROOT: &str = "/www/";

/// The variable that names the page of a single-page app.
pub const FALLBACK: &str = "FALLBACK";

/// The remedy for a withheld fallback page.
pub const WITHHELD_HELP: &str =
    "give the page a route without `auth`, or serve this route from a separate component with its own `FALLBACK`";

/// Whether `digest` is the file server in Wasm that releases up to 0.3 deployed with a site as its `files`. That program cannot
/// withhold a guarded page, so nodes serve its files themselves.
pub fn is_legacy_file_server(digest: Digest) -> bool {
    digest.hex() == "40928e920aa50fa0b084bd79a5a567aa338001e6e7681511b6d043aa440d5861"
}

/// Adds the `files` that are below [`WEB_ROOT`] to `site`. `directory` is where all `files` are installed.
pub fn mount<'a>(site: Site, files: impl Iterator<Item = (&'a str, Digest)>, directory: &Path) -> Site {
    site.with_mounted(files.filter_map(|(to, digest)| {
        Some((to.strip_prefix(WEB_ROOT)?, MountedFile { location: directory.join(to.trim_start_matches('/')), sha256: digest.0 }))
    }))
}

/// The paths that a component serves as a site.
#[derive(Debug)]
pub struct SiteIndex<'a> {
    component: &'a Component,
    site: Site,
}

impl<'a> SiteIndex<'a> {
    /// `packed` is the source of `component`.
    pub fn new(component: &'a Component, packed: Site) -> Self {
        let files = component.files.iter().filter_map(|file| Some((file.to.as_str(), file.source.digest()?)));
        Self { component, site: mount(packed, files, Path::new("")) }
    }

    /// Reads the source of `component` from the file `artifact`. `None` if it is unreadable or not a site. Blocks.
    pub fn read(component: &'a Component, artifact: &Path) -> Option<Self> {
        if is_legacy_file_server(component.source.digest()?) {
            return Some(Self::new(component, Site::empty()));
        }
        let bytes = File::open(artifact).and_then(|file| Site::map(&file)).ok()?;
        Some(Self::new(component, Site::open(bytes).ok()?))
    }

    /// Whether the site has a file at `path`, which has no leading `/`.
    pub fn has_file(&self, path: &str) -> bool {
        self.site.has_file(path)
    }

    /// A packed file that is named like a manifest, a key or a variable file.
    pub fn private_file(&self) -> Option<String> {
        let is_private = |path: &str| site::has_private_name(path) || path.rsplit('/').next() == Some("app.yaml");
        self.site.packed_paths().find(|path| is_private(path)).map(Into::into)
    }

    /// The path of the fallback page, with a leading `/`.
    pub fn fallback_page(&self) -> String {
        Substitute::Fallback.path(self.component.env.get(FALLBACK).map(String::as_str))
    }

    /// See [`Server::withholds_fallback`].
    pub fn withholds_fallback(&self, path: &str, scope: &str) -> bool {
        Server::new(self.site.clone(), Vec::new(), Some(&self.fallback_page())).withholds_fallback(path, scope)
    }

    /// A warning for each route whose deep links get 404 because the fallback page has different `auth`. An open route below the
    /// page's guard, such as `/assets`, is meant for its files and gets no warning.
    pub fn withheld_fallback_warnings(&self, name: &Name) -> Vec<Problem> {
        let page = self.fallback_page();
        if !self.has_file(&page[1..]) {
            return Vec::new();
        }
        let rewritten = |route: &Route| Route { path: route.rewrite.as_ref().unwrap_or(&route.path).clone(), ..route.clone() };
        let routes: Vec<Route> = self.component.routes.iter().map(rewritten).collect();
        let stem = page.strip_suffix(".html").unwrap_or(&page);
        let alias = stem.strip_suffix("index").filter(|directory| directory.ends_with('/')).unwrap_or(stem);
        let is_withheld = |route: &Route| {
            let probes = [page.as_str(), alias].map(|path| Route { path: path.to_owned(), exact: true, ..route.clone() });
            // `route` comes first, so that it wins against another route to the same path.
            let owners = probes.iter().filter_map(|probe| route_overlap::answering([route].into_iter().chain(&routes), probe));
            let guard = owners.max_by_key(|owner| owner.path.len()).filter(|owner| owner.auth().is_some() && owner.auth() != route.auth());
            guard.is_some_and(|guard| !guard.covers(route) || route.auth().is_some() && self.site.has_files_at(route.path.as_bytes()))
        };
        let affected = routes.iter().enumerate().filter(|(_, route)| !route.exact && route.redirect.is_none() && is_withheld(route));
        let warnings = affected.map(|(index, _)| {
            let Route { host, path, .. } = &self.component.routes[index];
            let message =
                format!("deep links below `{host}{path}` of component `{name}` get 404: the fallback page `{page}` needs different `auth`");
            Problem::new(Code::E0213, message).at(format!("spec.components.{name}.routes[{index}]")).help(WITHHELD_HELP)
        });
        warnings.collect()
    }
}
