//! PHP scripts in paths. A framework routes `/index.php/admin` like `/admin`, so the gateway and the manifest warnings compare routes
//! and requests without the script. Pure.

/// An element of a path that names a PHP script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Script<'a> {
    /// The number of slashes before the name.
    depth: usize,
    name: &'a str,
}

impl<'a> Script<'a> {
    /// The first script in `path` that may route requests. At the end of a path only `index.php` counts: `/contact.php` is not `/`.
    pub fn find(path: &'a str) -> Option<Self> {
        let is_script = |name: &str| name.rsplit_once('.').is_some_and(|(_, suffix)| suffix.eq_ignore_ascii_case("php"));
        let mut elements = path.split('/').enumerate();
        let (depth, name) = elements.find(|(_, name)| is_script(name))?;
        Some(Self { depth, name }).filter(|script| script.is_index() || elements.next().is_some())
    }

    /// Whether servers run this script for paths that name no script.
    pub fn is_index(self) -> bool {
        self.name.eq_ignore_ascii_case("index.php")
    }

    /// Whether `path` has no element after the position of the script.
    pub fn is_last_in(self, path: &str) -> bool {
        path.split('/').skip(self.depth + 1).all(str::is_empty)
    }

    /// `path` without the script, or `None` if `path` does not have the script at the same position.
    pub fn remove_from(self, path: &str) -> Option<String> {
        let (slash, _) = path.match_indices('/').nth(self.depth.checked_sub(1)?)?;
        let (directory, rest) = path.split_at(slash + 1);
        let (name, rest) = rest.split_once('/').unwrap_or((rest, ""));
        name.eq_ignore_ascii_case(self.name).then(|| [directory, rest].concat())
    }
}
