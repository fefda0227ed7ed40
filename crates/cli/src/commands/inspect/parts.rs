//! `shoal inspect` of a manifest: the parts of each component, and what each dependency may use.

use std::{collections::BTreeMap, path::Path};

use ::inspect::dependency_access::Access;
use model::{
    app::{Component, Part},
    dependency::Group,
    id::{ComponentId, Digest, Name},
};
use serde::Serialize;

use crate::{
    failure::{Exit, Outcome},
    input::{
        artifact::Artifacts,
        documents::{Documents, FileArgs},
        sources,
    },
    output::{sanitize::sanitize_line, table::Table, views},
    session::Session,
};

/// The program of a component, or one of its dependencies.
#[derive(Serialize)]
struct Row<'a> {
    component: ComponentId,
    /// The key in `uses`.
    dependency: Option<&'a str>,
    source: &'a str,
    digest: Option<Digest>,
    size: Option<u64>,
    next: Option<&'a Name>,
    inherits: Vec<Group>,
    /// The groups whose interfaces it imports without inheriting them.
    denied: Vec<Group>,
}

pub(super) fn run(file: &Path, as_json: bool, session: &Session) -> Outcome {
    let mut documents =
        Documents::load(&FileArgs { files: vec![file.to_owned()], ..FileArgs::default() }, session.globals.namespace.as_ref())?;
    documents.apply_limits(BTreeMap::new())?;
    let artifacts = sources::resolve(&mut documents, &BTreeMap::new())?;
    let mut rows = Vec::new();
    for app in documents.apps.iter().map(|loaded| &loaded.app) {
        for (name, component) in app.spec.components.iter().filter(|(_, component)| component.upstream.is_none()) {
            rows.extend(component.parts().map(|part| Row::of(app.id().component(name.clone()), component, part, &artifacts)));
        }
    }
    let terminal = &session.terminal;
    terminal.print(if as_json { format!("{:#}", serde_json::json!(rows)) } else { table(&rows).render(terminal.width) });
    if rows.iter().any(|row| row.digest.is_none()) {
        terminal.hint("sources in registries and on web servers are not fetched; `shoal plan` checks them");
    }
    Ok(Exit::Done)
}

impl<'a> Row<'a> {
    fn of(id: ComponentId, component: &'a Component, part: Part<'a>, artifacts: &Artifacts) -> Self {
        let facts = part.source.digest().and_then(|digest| artifacts.get(&digest)).map(|artifact| &artifact.facts);
        let inherits: Vec<Group> = part.key.iter().flat_map(|key| component.uses[*key].inherit.iter().copied()).collect();
        let imports = facts.filter(|_| part.key.is_some()).into_iter().flat_map(|facts| &facts.imports);
        let groups = imports.filter_map(|import| if let Access::Inherited(group) = Access::of(import) { Some(group) } else { None });
        let denied: std::collections::BTreeSet<Group> = groups.filter(|group| !inherits.contains(group)).collect();
        Self {
            component: id,
            dependency: part.key,
            source: part.source.written().split('?').next().unwrap_or_default(),
            digest: part.source.digest(),
            size: facts.map(|facts| facts.size),
            next: component.next.as_ref().filter(|_| part.key.is_none()),
            inherits,
            denied: denied.into_iter().collect(),
        }
    }
}

fn table(rows: &[Row<'_>]) -> Table {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let list = |groups: &[Group]| or_dash(groups.iter().map(ToString::to_string).reduce(|list, group| format!("{list},{group}")));
    let mut table = Table::new(["COMPONENT", "DEPENDENCY", "NEXT", "INHERITS", "DENIED", "DIGEST", "SIZE", "SOURCE"]);
    for row in rows {
        table.row([
            row.component.to_string(),
            or_dash(row.dependency.map(str::to_owned)),
            or_dash(row.next.map(ToString::to_string)),
            list(&row.inherits),
            list(&row.denied),
            or_dash(row.digest.as_ref().map(Digest::short)),
            or_dash(row.size.map(views::file_size)),
            sanitize_line(row.source),
        ]);
    }
    table
}
