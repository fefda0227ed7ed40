//! Paths of routes with parameters, such as `/users/:id/edit`, which match as in Spin. Pure.

/// The higher one is more specific.
pub type Rank = (Vec<bool>, bool);

/// From the left, a word goes before a parameter, and that before the rest below a prefix.
pub fn rank(pattern: &str, is_exact: bool) -> Rank {
    (elements(pattern).map(|element| !element.starts_with(':')).collect(), is_exact)
}

/// A last slash makes no difference.
pub fn matches(pattern: &str, is_exact: bool, path: &str) -> bool {
    let mut given = elements(path);
    elements(pattern).all(|element| given.next().is_some_and(|given| element.starts_with(':') || element == given))
        && (!is_exact || given.next().is_none())
}

/// `pattern` without the names of its parameters: equal for patterns that match the same.
pub fn shape(pattern: &str) -> String {
    elements(pattern).flat_map(|element| ["/", if element.starts_with(':') { ":" } else { element }]).collect()
}

/// The parts of `path` between its slashes.
pub fn elements(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|element| !element.is_empty())
}
