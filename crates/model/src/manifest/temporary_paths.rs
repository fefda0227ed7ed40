//! Refuses settings that point a program's data at `/tmp`. Without a Volume no other directory is writable, so it is the obvious way to
//! make a program start that expects a disk, and the program would then lose its files without an error.

use super::field_path::component_path;
use crate::{Code, app::App, problem::Problem};

/// A database with one of these words in its path is disposable. The language runtimes have the same list.
const DISPOSABLE: [&str; 4] = ["tmp", "temp", "cache", "scratch"];

/// Other files are disposable also with one of these words, and also if the word is in the name of their setting.
const OPERATIONAL: [&str; 4] = ["pid", "lock", "sock", "log"];

/// How the names of SQLite databases end.
pub const DATABASE_SUFFIXES: [&str; 4] = [".db", ".db3", ".sqlite", ".sqlite3"];

/// A stored revision may have such settings. A Job is exempt: its files last for its whole task.
pub(super) fn lost_data(app: &App) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, component) in app.spec.components.iter().filter(|_| app.spec.job.is_none()) {
        let mut refuse = |field: String| {
            let message = format!("`{field}` of component `{name}` points to `/tmp`, whose files are lost whenever a sandbox ends");
            let help = "point it to a Volume; if the files are disposable, point it to /tmp/scratch";
            problems.push(Problem::new(Code::E0115, message).at(component_path(name.as_str(), &field)).help(help));
        };
        component.env.iter().filter(|(key, value)| keeps_data_in_tmp(key, value)).for_each(|(key, _)| refuse(format!("env.{key}")));
        let mut flag = "";
        for (index, argument) in component.args.iter().enumerate() {
            if keeps_data_in_tmp(flag, argument) {
                refuse(format!("args[{index}]"));
            }
            flag = if argument.starts_with('-') && !argument.contains('=') { argument } else { "" };
        }
    }
    problems
}

/// Whether the setting `name` points to files in `/tmp` that are not declared disposable. `value` may be a path, a flag
/// such as `--dir=PATH`, or a URL such as `sqlite:///PATH`.
pub fn keeps_data_in_tmp(name: &str, value: &str) -> bool {
    let Some((before, after)) = value.split_once("/tmp") else { return false };
    let start = before.trim_end_matches('/');
    // In `https://tmp/` the name is a host.
    let is_root = (start.is_empty() || start.ends_with(['=', ':'])) && !before.ends_with(":/");
    let path = after.split('?').next().unwrap_or_default();
    let is_disposable = if before.contains("sqlite") || DATABASE_SUFFIXES.iter().any(|suffix| path.ends_with(suffix)) {
        path.contains("/tmp") || has_word(path, &DISPOSABLE)
    } else {
        has_word(&format!("{name} {before} {path}"), &[DISPOSABLE, OPERATIONAL].concat())
    };
    is_root && (after.is_empty() || after.starts_with('/')) && !is_disposable
}

fn has_word(text: &str, stems: &[&str]) -> bool {
    let is_listed = |word: &str| {
        stems.iter().filter_map(|stem| word.strip_prefix(stem)).any(|rest| ["", "s", "dir", "file", "et", "orary"].contains(&rest))
    };
    text.to_lowercase().split(|letter: char| !letter.is_ascii_alphabetic()).any(is_listed)
}

#[cfg(test)]
mod tests {
    use crate::manifest::parse;

    #[test]
    fn only_data_in_tmp_is_refused() {
        for (fields, expected) in [
            ("env: {MEMOS_DATA: /tmp}", "env.MEMOS_DATA"),
            ("env: {BLOG_DIR: /tmp/templates/}", "env.BLOG_DIR"),
            ("env: {DATABASE_URL: 'sqlite:////tmp/app.db'}", "env.DATABASE_URL"),
            ("env: {DSN: 'file:/tmp/app.db?cache=shared'}", "env.DSN"),
            ("env: {A: /tmp/audit_log.db, B: 'sqlite:////tmp/locks', LOG_DB: /tmp/a.sqlite3}", "env.A env.B env.LOG_DB"),
            ("env: {CACHE: /tmp/a.db, B: /tmp/cache.db, C: 'sqlite:////tmp/scratch/log.db'}", "env.CACHE"),
            ("args: [serve, --dir=/tmp/data]", "args[1]"),
            ("args: [--cache, /tmp/a, --data, /tmp/b]", "args[3]"),
            ("args: [--log=off, /tmp/data]", "args[1]"),
            ("env: {TMPDIR: /tmp, XDG_CACHE_HOME: /tmp/a, FILE: /tmp/app.log}", ""),
            ("args: [--pid-file=/tmp/a, --data, /tmp/scratch/app.db]", ""),
            ("env: {A: /app/tmp, B: /tmpl, C: 'https://a.test/tmp/a', D: 'http://tmp/a', E: ./tmp}", ""),
        ] {
            let web = format!("{{source: a.wasm, {fields}}}");
            let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: a}}, spec: {{components: {{web: {web}}}}}}}");
            let found: Vec<_> = parse(&text, "", &Default::default())
                .err()
                .into_iter()
                .flatten()
                .map(|problem| problem.path.replace("spec.components.web.", ""))
                .collect();
            assert_eq!(found.join(" "), expected, "{fields}");
        }
    }
}
