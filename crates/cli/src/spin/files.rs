//! Expands the glob patterns of `files` and `watch`, which a manifest does not have.

use std::path::{Path, PathBuf};

use glob::Pattern;
use serde_json::{Value, json};

use super::variables::literal;

/// Of one pattern without a fixed directory, such as `**/*.py`: each file is watched by itself.
const WATCHED_MAX: usize = 200;

/// The files that `pattern` matches, or that are below it, relative to `directory`.
fn matches(directory: &Path, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let is_directory = directory.join(pattern).is_dir();
    let pattern = if is_directory { format!("{}/**/*", Pattern::escape(pattern.trim_end_matches('/'))) } else { pattern.to_owned() };
    let root = std::path::absolute(directory).map_err(|error| error.to_string())?;
    let found = glob::glob(&format!("{}/{pattern}", Pattern::escape(&root.to_string_lossy()))).map_err(|error| error.to_string())?;
    Ok(found.flatten().filter(|path| path.is_file()).filter_map(|path| Some(path.strip_prefix(&root).ok()?.to_owned())).collect())
}

/// The `files` of a manifest for one entry of Spin's.
pub(super) fn mounts(entry: &Value, excluded: &[&str], directory: &Path) -> Result<Vec<Value>, String> {
    let excluded: Vec<Pattern> =
        excluded.iter().map(|pattern| Pattern::new(pattern)).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let is_excluded = |path: &PathBuf| path.ancestors().any(|part| excluded.iter().any(|pattern| pattern.matches_path(part)));
    let mount = |from: &Path, to: PathBuf| json!({"from": literal(&from.to_string_lossy()), "to": literal(&to.to_string_lossy())});
    if let Some(pattern) = entry.as_str() {
        let found = matches(directory, pattern)?;
        if found.is_empty() && !pattern.contains(['*', '?', '[']) && !directory.join(pattern).exists() {
            return Err(format!("there is no `{pattern}`"));
        }
        return Ok(found.iter().filter(|path| !is_excluded(path)).map(|path| mount(path, Path::new("/").join(path))).collect());
    }
    let (source, destination) =
        entry["source"].as_str().zip(entry["destination"].as_str()).ok_or("it is neither a pattern nor a mapping")?;
    let destination: PathBuf = Path::new("/").join(destination).components().collect();
    let found = if directory.join(source).is_dir() { matches(directory, source)? } else { Vec::new() };
    if found.is_empty() || destination.parent().is_some() && !found.iter().any(is_excluded) {
        return Ok(vec![mount(Path::new(source), destination)]);
    }
    let below = |path: &Path| destination.join(path.strip_prefix(source.trim_start_matches("./")).unwrap_or(path));
    Ok(found.iter().filter(|path| !is_excluded(path)).map(|path| mount(path, below(path))).collect())
}

/// The paths to watch for `pattern`.
pub(super) fn watched(pattern: &str, directory: &Path) -> Vec<String> {
    let fixed: Vec<&str> = pattern.split('/').take_while(|part| !part.contains(['*', '?', '[', '{'])).filter(|part| *part != ".").collect();
    if !fixed.is_empty() {
        return Some(fixed.join("/")).filter(|path| directory.join(path).exists()).into_iter().collect();
    }
    let is_tool = |part: &str| part.starts_with('.') || ["node_modules", "target", "venv"].contains(&part);
    let found = matches(directory, pattern).unwrap_or_default().into_iter().map(|path| path.to_string_lossy().into_owned());
    found.filter(|path| !path.split('/').any(is_tool)).take(WATCHED_MAX).collect()
}
