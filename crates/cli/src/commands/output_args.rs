//! The `-o` option of the cluster commands.

use clap::Args;
use serde::Serialize;
use serde_json::json;

use crate::{
    failure::{Exit, Failure, Outcome},
    output::{
        age,
        format::{Format, Listing},
        views::TableShape,
        yaml::to_yaml,
    },
    session::Session,
};

/// `-o` of commands that list objects.
#[derive(Debug, Clone, Args)]
pub struct ListOutputArgs {
    /// wide, json, yaml, name or custom-columns=TITLE:.path,…
    #[arg(short, long, value_name = "FORM")]
    output: Option<Format>,
}

impl ListOutputArgs {
    pub fn format(&self) -> Format {
        self.output.clone().unwrap_or_default()
    }

    pub fn shape(&self) -> TableShape {
        TableShape { wide: self.format() == Format::Wide, ..TableShape::plain(age::now()) }
    }

    /// Prints the listing, or the hint `none` when it is empty.
    pub fn print(&self, listing: &Listing, none: &str, session: &Session) -> Outcome {
        let text = listing.text(&self.format(), session.terminal.width);
        if text.is_empty() {
            session.terminal.hint(none)
        } else {
            session.terminal.print(text)
        }
        Ok(Exit::Done)
    }
}

/// `-o` of commands that create or change one object.
#[derive(Debug, Clone, Args)]
pub struct ObjectOutputArgs {
    /// json, yaml or name.
    #[arg(short, long, value_name = "FORM", value_parser = parse_object_format)]
    output: Option<Format>,
}

impl ObjectOutputArgs {
    /// The object as JSON or YAML, its name, or `plain` without `-o`.
    pub fn text(&self, object: &impl Serialize, name: &str, plain: String) -> String {
        match self.output {
            Some(Format::Json) => format!("{:#}", json!(object)),
            Some(Format::Yaml) => to_yaml(&json!(object)),
            Some(Format::Name) => name.to_owned(),
            _ => plain,
        }
    }

    /// Rejects `-o name` for an object whose secret is shown only once.
    pub fn reject_name_format(&self, what: &str) -> Result<(), Failure> {
        match self.output {
            Some(Format::Name) => {
                let message = format!("-o name omits {what}, which is shown only once");
                Err(Failure::usage(message, format!("without -o only {what} is printed, and -o json prints everything")))
            }
            _ => Ok(()),
        }
    }

    pub fn is_plain(&self) -> bool {
        self.output.is_none()
    }
}

fn parse_object_format(text: &str) -> Result<Format, String> {
    match text.parse()? {
        form @ (Format::Json | Format::Yaml | Format::Name) => Ok(form),
        _ => Err(format!("`{text}` is not an output format here: json, yaml or name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_output_rejects_table_formats() {
        for form in ["json", "yaml", "name"] {
            assert!(parse_object_format(form).is_ok(), "{form}");
        }
        for form in ["wide", "custom-columns=A:.a", "table"] {
            assert!(parse_object_format(form).is_err(), "{form}");
        }
        let args = ObjectOutputArgs { output: Some(Format::Name) };
        assert_eq!(args.text(&json!({"id": 1}), "token/1", "secret".to_owned()), "token/1");
        assert_eq!(ObjectOutputArgs { output: None }.text(&json!({}), "token/1", "secret".to_owned()), "secret");
    }
}
