//! `shoal inspect`: describes a .wasm file without running or compiling it, or lists the parts of a manifest.

mod parts;

use std::path::{Path, PathBuf};

use ::inspect::{Handler, Import, Inspection, estimate, host_interfaces, inspect};
use clap::Args;
use model::{Code, problem::Problem};

use crate::{
    failure::{Exit, Failure, Outcome, io_error_text},
    input::{manifests::shell_quoted, sources, temporary_app},
    output::{
        style::{Style, paint},
        views::bytes,
    },
    session::Session,
};

#[derive(Debug, Args)]
pub struct InspectArgs {
    /// The component, or a manifest (.yaml, .yml or .toml).
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print JSON.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

/// # Errors
/// `file` cannot be read, or is no component.
pub(super) fn read(file: &Path) -> Result<(Vec<u8>, Inspection), Failure> {
    let shown = file.display();
    let unreadable = |error: std::io::Error| {
        Failure::from_problem(Problem::new(Code::E0207, format!("cannot read `{shown}`: {}", io_error_text(&error))))
    };
    let content = std::fs::read(file).map_err(unreadable)?;
    let content = sources::converted(&content).map_or(content, Vec::from);
    let inspection = inspect(&content).map_err(|error| {
        // The problem text names a component of an app; here there is only a file.
        let problem = error.problem(&temporary_app::name_for_file(file));
        Failure::from_problem(Problem { message: format!("`{shown}` {error}"), path: String::new(), label: String::new(), ..problem })
    })?;
    Ok((content, inspection))
}

pub fn run(args: &InspectArgs, session: &Session) -> Outcome {
    if args.file.extension().is_some_and(|ending| ["yaml", "yml", "toml"].iter().any(|known| ending == *known)) {
        return parts::run(&args.file, args.output.is_some(), session);
    }
    let (shown, (_, inspection)) = (args.file.display(), read(&args.file)?);
    let terminal = &session.terminal;
    if args.output.is_some() {
        terminal.print(serde_json::to_string_pretty(&inspection).expect("an inspection has string keys only"));
    } else {
        terminal.print(text(&shown.to_string(), &inspection, terminal.out_color));
    }
    terminal.hint(match inspection.handler {
        _ if inspection.imports.iter().any(|import| !host_interfaces::is_offered(&import.name)) => "next: shoal explain E0204".to_owned(),
        _ if host_interfaces::handles_http(&inspection) => format!("next: shoal run {}", shell_quoted(&args.file)),
        _ => "it answers no HTTP requests, so it cannot have routes".to_owned(),
    });
    Ok(Exit::Done)
}

fn text(file: &str, inspection: &Inspection, color: bool) -> String {
    let handler = match inspection.handler {
        Handler::Http02 => "answers HTTP requests (wasi:http 0.2)",
        Handler::Http03 => "answers HTTP requests (wasi:http 0.3)",
        Handler::Command => "runs once and exits (wasi:cli/run)",
        Handler::None => "exports no entry point",
    };
    let mut lines = vec![
        format!("{:<10}{file}", "File:"),
        format!("{:<10}{} ({} bytes)", "Size:", bytes(inspection.size), inspection.size),
        format!("{:<10}{} to compile", "Cost:", estimate::compile_time_text(inspection.size)),
        format!("{:<10}{}", "Digest:", inspection.digest),
        format!("{:<10}{}", "Language:", inspection.language.as_deref().unwrap_or("unknown")),
        format!("{:<10}{handler}", "Handler:"),
    ];
    let (runtime, own): (Vec<_>, Vec<_>) = inspection.imports.iter().partition(|import| inspection.is_runtime_import(import));
    let language = inspection.language.as_deref().unwrap_or("language");
    for (title, imports) in [("Imports:".to_owned(), own), (format!("Imported by the {language} runtime:"), runtime)] {
        if !imports.is_empty() || title == "Imports:" {
            lines.push(title);
        }
        lines.extend(imports.into_iter().map(|import| self::import(import, color)));
    }
    lines.push("Exports:".to_owned());
    lines.extend(inspection.exports.iter().map(|export| format!("  {}", export.name)));
    lines.join("\n")
}

fn import(import: &Import, color: bool) -> String {
    let missing = if host_interfaces::is_offered(&import.name) {
        String::new()
    } else if host_interfaces::is_next_handler(&import.name) {
        "  (needs `next`)".to_owned()
    } else {
        format!("  {}", paint(color, Style::Error, "(nothing provides it)"))
    };
    format!("  {}{missing}", import.name)
}
