//! Reads from the scripts of package.json how the server of a project is started.

use std::path::Path;

use serde_json::Value;

use super::project::read_text;

pub const EXTENSIONS: [&str; 6] = ["ts", "js", "mts", "mjs", "cjs", "tsx"];

/// These commands pass the words after the entry on to the program.
const RUNNERS: [&str; 4] = ["node", "tsx", "ts-node", "bun"];

/// The scripts that start the server in production, the most likely first. `start` of an MCP server often uses standard input.
pub fn start_scripts(package: &Value) -> Vec<&str> {
    let over_http = names(package).filter(|name| name.starts_with("start:") && name.to_lowercase().ends_with("http"));
    over_http.chain(["start:prod", "start"]).collect()
}

/// The scripts that may start the server too.
pub fn other_scripts(package: &Value) -> Vec<&str> {
    ["serve", "server"].into_iter().chain(names(package).filter(|name| name.starts_with("start:"))).chain(["dev"]).collect()
}

/// The files in `bin`, which is one path or a map of commands.
pub fn commands(package: &Value) -> impl Iterator<Item = &str> {
    package["bin"].as_str().into_iter().chain(package["bin"].as_object().into_iter().flatten().filter_map(|(_, path)| path.as_str()))
}

fn names(package: &Value) -> impl Iterator<Item = &str> {
    package["scripts"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

/// The last command of `script`, or of the script that it runs.
fn last_command<'a>(script: &str, package: &'a Value) -> &'a str {
    let command_of = |script: &str| package["scripts"][script].as_str().unwrap_or_default();
    let command = command_of(script).rsplit("&&").next().unwrap_or_default().trim();
    let named = ["npm run ", "pnpm run ", "yarn run ", "pnpm ", "yarn "].iter().find_map(|run| command.strip_prefix(run)).map(command_of);
    named.filter(|named| !named.is_empty()).unwrap_or(command)
}

/// The words of `script` that may name its entry, the most likely first.
pub fn started_by(script: &str, directory: &Path, package: &Value) -> Vec<String> {
    let command = last_command(script, package);
    if command.ends_with(" .") {
        return vec![package["main"].as_str().unwrap_or("index").to_owned()];
    }
    if command.contains("nest start") {
        return vec!["dist/main".to_owned()];
    }
    let words = command
        .split_whitespace()
        .rev()
        .map(|word| word.trim_matches(['"', '\'']))
        .filter(|word| !word.starts_with(['-', '/']) && !["", "."].contains(word));
    let entry_of = |word: &str| {
        let is_process_file = command.contains("pm2") && (word.contains(".config.") || !is_script(word));
        if is_process_file { pm2_script(&read_text(directory.join(word)).ok()?) } else { Some(word.to_owned()) }
    };
    words.filter_map(entry_of).collect()
}

/// The arguments that the first start script for `entry` gives it. Those that the shell computes are left to the user.
pub fn arguments_of(entry: &str, package: &Value) -> Vec<String> {
    let in_script = |script: &str| {
        let words = shlex::split(last_command(script, package).split(['|', '&', '>', ';']).next()?)?;
        let after_runner = words.iter().skip_while(|word| !RUNNERS.contains(&word.as_str()));
        let mut rest = after_runner.skip_while(|word| word.trim_start_matches("./") != entry.trim_start_matches("./"));
        rest.next().map(|_| rest.cloned().collect::<Vec<_>>())
    };
    let arguments = start_scripts(package).into_iter().find_map(in_script);
    arguments.filter(|words| !words.iter().any(|word| word.contains('$'))).unwrap_or_default()
}

/// The first `script` of a pm2 process file in JSON, YAML or JavaScript.
fn pm2_script(text: &str) -> Option<String> {
    let words = text.split(|letter: char| letter.is_whitespace() || "\"':,{}".contains(letter)).filter(|word| !word.is_empty());
    words.skip_while(|word| *word != "script").nth(1).map(str::to_owned)
}

pub fn is_script(file: &str) -> bool {
    let name = file.rsplit('/').next().unwrap_or_default();
    name.rsplit_once('.').is_none_or(|(_, extension)| extension == "jsx" || EXTENSIONS.contains(&extension))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_entry_gets_the_arguments_of_its_start_script() {
        for (scripts, expected) in [
            (json!({"start": "node a.js", "start:streamableHttp": "node ./a.js http --port 81 | pino"}), "http --port 81"),
            (json!({"start": "nodemon a.js --watch src"}), ""),
            (json!({"start": "node a.js --port $PORT"}), ""),
        ] {
            assert_eq!(arguments_of("a.js", &json!({"scripts": scripts})).join(" "), expected, "{scripts}");
        }
    }
}
