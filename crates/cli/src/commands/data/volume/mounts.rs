//! Keeps an upload from putting files where no app can see them.

use std::{collections::BTreeMap, path::Path};

use crate::{failure::Failure, output::sanitize::sanitize_line};

/// Refuses `path` unless it is in a mounted directory. `mounts` maps these directories to their paths in the guest. A Volume that nothing
/// mounts yet accepts any directory.
pub(super) fn check_visible(volume: &str, mounts: &BTreeMap<String, String>, path: &str) -> Result<(), Failure> {
    let top = path.split('/').next().unwrap_or_default();
    if mounts.is_empty() || mounts.contains_key(top) {
        return Ok(());
    }
    let keys: Vec<_> = mounts.keys().map(|key| format!("`{key}`")).collect();
    let message = format!("no app could see {volume}:/{top}: `volume.paths` mounts only {}", keys.join(", "));
    let absolute = Path::new("/").join(path);
    let meant = mounts.iter().filter(|(_, guest)| absolute.starts_with(guest)).max_by_key(|(_, guest)| guest.len());
    let help = match meant {
        Some((key, guest)) => format!("the program's {guest} is {volume}:/{key}, so name that directory"),
        None => format!("give the directory one of these names, or first add `{top}` to `volume.paths`"),
    };
    Err(Failure::usage(sanitize_line(&message), sanitize_line(&help)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_outside_all_mounts_is_refused_with_the_directory_that_was_meant() {
        let mounts = BTreeMap::from([("db", "/data"), ("media", "/app/media")].map(|(key, path)| (key.to_owned(), path.to_owned())));
        let said = |mounts, path| check_visible("notes", mounts, path).err().map(|failure| failure.render(false)).unwrap_or_default();
        assert_eq!(said(&mounts, "db/f.txt"), "");
        assert!(said(&mounts, "data/f.txt").contains("the program's /data is notes:/db"));
        assert!(said(&mounts, "app/media").contains("the program's /app/media is notes:/media"));
        assert!(said(&mounts, "_data").contains("mounts only `db`, `media`"));
        assert!(check_visible("notes", &BTreeMap::new(), "_data").is_ok());
    }
}
