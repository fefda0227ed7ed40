//! `shoal lint`: checks manifests and components without a server.

use std::collections::BTreeMap;

use clap::Args;
use model::{data_parts::mistyped_links, manifest};

use crate::{
    failure::{Exit, Outcome},
    input::{
        documents::Documents,
        manifests::{self, ManifestArgs},
        sources,
    },
    output::plan_text,
    session::Session,
};

#[derive(Debug, Args)]
pub struct LintArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
}

pub fn run(args: &LintArgs, session: &Session) -> Outcome {
    let files = args.manifests.files()?;
    let mut documents = Documents::load(&files, session.globals.namespace.as_ref())?;
    documents.warn_of_skipped(&session.terminal);
    documents.apply_limits(BTreeMap::new())?;
    let artifacts = sources::resolve(&mut documents, &BTreeMap::new())?;
    let sources = documents.apps.iter().flat_map(|loaded| loaded.app.spec.components.values());
    if sources.into_iter().any(|component| component.digest().is_none()) {
        session.terminal.hint("sources in registries and on web servers are not fetched; `shoal plan` checks them");
    }
    documents.notes.iter().for_each(|note| session.terminal.hint(format!("note: {note}")));
    let count = |number: usize, what: &str| format!("{number} {what}{}", if number == 1 { "" } else { "s" });
    let apps = count(documents.apps.len(), "app");
    let objects =
        if documents.objects.is_empty() { String::new() } else { format!(", {}", count(documents.objects.len(), "other object")) };
    let apps = format!("{apps}{objects}");
    let mut warnings = documents.plaintext_secrets();
    warnings.extend(documents.written_without_effect());
    warnings.extend(sources::warnings(&documents, &artifacts));
    for app in documents.apps.iter().map(|loaded| &loaded.app) {
        let mistyped = mistyped_links(app, documents.objects.iter().map(|object| &object.document));
        warnings.extend(manifest::warnings(app, &[]).into_iter().chain(mistyped).map(|warning| (app.id(), warning)));
    }
    for (object, warning) in &warnings {
        session.terminal.hint(plan_text::warning(object, warning, session.terminal.err_color));
    }
    let found = if warnings.is_empty() { "no problems found".to_owned() } else { count(warnings.len(), "warning") };
    session.terminal.print(format!("{apps} and {} checked, {found}", count(artifacts.len(), "component file")));
    if let Some(typed) = manifests::command_arguments(&files) {
        session.terminal.hint(format!("next: shoal plan{typed}{}", session.namespace_flag(&session.namespace())));
    }
    Ok(Exit::Done)
}
