//! No files of a crate import each other in a cycle. Imports between a module and its descendants do not count, and neither do tests.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    mask::mask,
    offence::{File, Offence},
};

/// The directory of a crate's sources, followed by the names of the modules.
type Module = Vec<String>;

/// Reports each file that is part of a cycle.
pub fn check(files: &[File]) -> Vec<Offence> {
    let modules: BTreeMap<Module, &File> = files.iter().filter_map(|file| Some((module_of(&file.path)?, file))).collect();
    let imports: BTreeMap<&Module, BTreeSet<&Module>> =
        modules.iter().map(|(module, file)| (module, imported_modules(module, &file.text, &modules))).collect();
    let offence = |(module, direct): (&&Module, &BTreeSet<&Module>)| {
        let next = direct.iter().find(|next| reaches(&imports, next, module))?;
        let message = format!("it imports {}, which leads back to it; move what both need into a third file", modules[*next].path);
        Some(Offence { path: modules[*module].path.clone(), line: 0, rule: "cycle", message })
    };
    imports.iter().filter_map(offence).collect()
}

fn module_of(path: &str) -> Option<Module> {
    let (root, rest) = path.strip_suffix(".rs")?.split_once("/src/")?;
    let names = rest.split('/').filter(|name| !["mod", "lib", "main"].contains(name));
    let is_test = rest.split('/').any(|name| name.ends_with("tests") || name.starts_with("fixture"));
    (!is_test).then(|| std::iter::once(root).chain(names).map(str::to_owned).collect())
}

fn imported_modules<'a>(module: &Module, text: &str, modules: &'a BTreeMap<Module, &File>) -> BTreeSet<&'a Module> {
    let code = mask(text);
    let has_body = |at: &usize| code[*at..].lines().nth(1).is_some_and(|line| line.contains("mod ") && line.ends_with('{'));
    let code = &code[..code.match_indices("#[cfg(test)]").map(|(at, _)| at).find(has_body).unwrap_or(code.len())];
    let starts = code.match_indices("crate::").chain(code.match_indices("super::")).filter(|(at, _)| !code[..*at].ends_with("::"));
    let resolve = |path: Vec<String>| {
        let mut target = module.clone();
        for name in path {
            match name.as_str() {
                "crate" => target.truncate(1),
                "super" => drop(target.pop()),
                _ => target.push(name),
            }
        }
        (1..=target.len()).rev().find_map(|length| modules.get_key_value(&target[..length]).map(|(found, _)| found))
    };
    let imported = starts.flat_map(|(at, _)| paths(&code[at..])).filter_map(resolve);
    imported.filter(|other| !other.starts_with(module) && !module.starts_with(other)).collect()
}

/// Expands the path at the start of `code`, which may end in nested braces.
fn paths(code: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut path = vec![String::new()];
    let mut prefix_lengths = Vec::new();
    for character in code.chars() {
        let name = path.last_mut().expect("a path has a last name");
        match (character, prefix_lengths.last().copied()) {
            _ if character.is_alphanumeric() || matches!(character, '_' | '*') => name.push(character),
            (':', _) | (' ', Some(_)) if !name.is_empty() => path.push(String::new()),
            (':', _) => {}
            ('{', _) if name.is_empty() => prefix_lengths.push(path.len() - 1),
            (',' | '}', Some(length)) => {
                // Nothing is named between a closing brace or a last comma and this character.
                let is_named = !name.is_empty();
                found.extend(is_named.then(|| path.clone()));
                path.truncate(length);
                path.push(String::new());
                if character == '}' && prefix_lengths.pop().is_some() && prefix_lengths.is_empty() {
                    return found;
                }
            }
            (_, Some(_)) => {}
            (_, None) => break,
        }
    }
    found.push(path);
    found
}

fn reaches(imports: &BTreeMap<&Module, BTreeSet<&Module>>, from: &Module, to: &Module) -> bool {
    let mut seen = BTreeSet::from([from]);
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        pending.extend(imports[module].iter().copied().filter(|next| seen.insert(*next)));
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offenders(files: &[(&str, &str)]) -> Vec<String> {
        let file = |(name, text): &(&str, &str)| File { path: format!("crates/a/src/{name}.rs"), text: (*text).to_owned() };
        check(&files.iter().map(file).collect::<Vec<_>>()).into_iter().map(|offence| offence.path.replace("crates/a/src/", "")).collect()
    }

    #[test]
    fn finds_cycles_through_nested_imports_and_paths_in_code() {
        let files = [
            ("one", "use crate::{\n    other::{Thing, more},\n    two::three as three,\n};"),
            ("two/three", "fn f() { super::four::g() }"),
            ("two/four", "use super::super::one::One;"),
            ("other", ""),
            ("user", "use crate::one;"),
        ];
        assert_eq!(offenders(&files), ["one.rs", "two/four.rs", "two/three.rs"]);
    }

    #[test]
    fn allows_children_tests_and_comments() {
        assert!(offenders(&[("one/mod", "use crate::one::child;"), ("one/child", "use super::One;")]).is_empty());
        let only_children = "use crate::{\n    two::{a::A, b::B},\n};";
        assert!(offenders(&[("one", only_children), ("two/mod", "use crate::one;"), ("two/a", ""), ("two/b", "")]).is_empty());
        let test = "// See crate::one.\n#[cfg(test)]\nmod tests {\n    use crate::one;\n}\n";
        assert!(offenders(&[("one", "use crate::two;"), ("two", test)]).is_empty());
    }
}
