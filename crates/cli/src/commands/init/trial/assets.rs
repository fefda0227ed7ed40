//! The scripts and stylesheets that the first page needs, and that the project's `files` leave out. Pure.
//!
//! An incremental build does not write such a file again, so only the program can show that it needs the file. The user decides
//! whether it is public.

use std::{collections::BTreeSet, path::Path};

/// Limits the requests for one page.
const ASSETS_MAX: usize = 32;

/// The addresses in `page` as they are written, without their queries.
pub fn named_in(page: &str) -> BTreeSet<&str> {
    let values = ["src=", "href="].into_iter().flat_map(|name| page.split(name).skip(1)).map(|rest| rest.trim_start_matches(['"', '\'']));
    let words = values.filter_map(|value| value.split(|letter: char| letter.is_whitespace() || "\"'>?#".contains(letter)).next());
    words.filter(|word| [".js", ".mjs", ".css"].iter().any(|suffix| word.ends_with(suffix))).take(ASSETS_MAX).collect()
}

/// The file among `ignored` whose path has the longest common end with the `path` of a request. None if several have.
pub fn file_for<'a>(path: &str, ignored: &'a [String]) -> Option<&'a String> {
    let common =
        |file: &String| Path::new(file).iter().rev().zip(Path::new(path).iter().rev()).take_while(|(one, other)| one == other).count();
    let longest = ignored.iter().map(common).max().filter(|count| *count > 0)?;
    let mut files = ignored.iter().filter(|file| common(file) == longest);
    files.next().filter(|_| files.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_stands_for_the_ignored_file_with_the_same_end() {
        let page = r#"<link href=/a.css?v=1><script src="js/b.js"></script><a href='/c.json'>edit d.js"#;
        assert_eq!(Vec::from_iter(named_in(page)), ["/a.css", "js/b.js"]);
        let ignored = ["public/a.css", "public/js/b.js", "tools/b.js"].map(str::to_owned);
        for (path, expected) in
            [("/static/a.css", Some("public/a.css")), ("/js/b.js", Some("public/js/b.js")), ("/b.js", None), ("/c.js", None)]
        {
            assert_eq!(file_for(path, &ignored).map(String::as_str), expected, "{path}");
        }
    }
}
