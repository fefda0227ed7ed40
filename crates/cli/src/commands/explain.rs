//! `shoal explain`: prints the page of an error code or of a manifest field, without a server.

use clap::Args;
use model::Code;

use crate::{
    failure::{Exit, Failure, Outcome},
    session::Session,
};

#[derive(Debug, Args)]
pub struct ExplainArgs {
    /// An error code (E0204) or the path of a field (app.spec.components.routes); without it, all error codes.
    #[arg(value_name = "CODE|FIELD")]
    topic: Option<String>,
}

pub fn run(args: &ExplainArgs, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let Some(topic) = args.topic.as_deref() else {
        for code in Code::ALL {
            terminal.print(format!("{code}  {}", code.title()));
        }
        return Ok(Exit::Done);
    };
    if let Some(code) = Code::parse(&topic.to_uppercase()) {
        terminal.print(page(code).trim_end());
        return Ok(Exit::Done);
    }
    match model::schema::explain(topic) {
        Some(page) => {
            terminal.print(page.trim_end());
            Ok(Exit::Done)
        }
        None => {
            let help = "`shoal explain` lists the error codes, `shoal explain app` the fields of an app";
            Err(Failure::new(Exit::NotFound, format!("`{topic}` is neither an error code nor a field of a manifest"), help))
        }
    }
}

// `fn page(code: Code) -> &'static str`. A code without a page, or a page without a code, does not compile.
include!(concat!(env!("OUT_DIR"), "/error_pages.rs"));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_has_the_title_and_a_remedy() {
        for &code in Code::ALL {
            let heading = format!("# {code}: {}\n", code.title());
            assert!(page(code).starts_with(&heading), "the page of {code} opens with {heading}");
            assert!(page(code).contains("\n## How to fix it\n"), "the page of {code} has a remedy");
        }
    }

    #[test]
    fn error_page_index_is_current() {
        let mut list =
            String::from("# Error codes\n\nMost errors have a code; `shoal explain CODE` prints its page.\n\n| code | what |\n|---|---|\n");
        for code in Code::ALL {
            list.push_str(&format!("| [{code}]({code}.md) | {} |\n", code.title()));
        }
        expect_test::expect_file!["../../../../docs/reference/errors/README.md"].assert_eq(&list);
    }
}
