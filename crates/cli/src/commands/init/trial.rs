//! Runs the program on a temporary node, and corrects the manifest by what the program was refused.

mod assets;
mod attempt;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::client::Server;
use model::{listen::PORT_VARIABLE, upstream::Protocol};

use self::attempt::{Attempt, Observation};
use super::{
    dependencies,
    draft::Draft,
    manifest_file::{MANIFEST, ManifestFile},
    variables::{self, STAND_IN_HOST},
    verdict::{Evidence, UPSTREAM_OFFER, Verdict},
};
use crate::{
    commands::componentize,
    failure::{Failure, Outcome},
    input::{
        builds::{self, BuildCommand},
        documents::{Documents, FileArgs},
    },
    needs::Need,
    output::{sanitize::sanitize_line, style::Style},
    session::Session,
    terminal::Terminal,
};

/// A program usually stops at the first thing that it lacks, so each attempt may find only one.
const ATTEMPTS_MAX: usize = 8;

pub struct Trial {
    draft: Draft,
    file: ManifestFile,
    /// A package of the project that is known not to work.
    blocker: Option<String>,
    /// Only the temporary node gets these variables.
    stand_ins: BTreeMap<String, String>,
    /// The variables that a failed attempt has named.
    named: BTreeSet<String>,
    /// The variables whose stand-ins have not changed the failure.
    optional: BTreeSet<String>,
    built: Vec<BuildCommand>,
}

impl Trial {
    pub(super) fn new(draft: Draft, file: ManifestFile, blocker: Option<String>) -> Self {
        Self { draft, file, blocker, stand_ins: BTreeMap::new(), named: BTreeSet::new(), optional: BTreeSet::new(), built: Vec::new() }
    }

    /// Prints the verdict. `node` must be empty, and is not used afterwards.
    pub async fn run(mut self, node: Server, session: &Session) -> Outcome {
        let (terminal, silent) = (&session.terminal, Arc::new(Terminal::detect(true)));
        silent.divert(true);
        // A failed build is the project's fault only if the machine has its tools.
        let prepared = componentize::prepare(self.draft.language, terminal).await;
        prepared.inspect_err(|_| terminal.eprint("nothing was checked; after the following error is fixed, continue with `shoal dev`"))?;
        let node = Session::with_server(session.globals.clone(), silent, node);
        let (mut attempts, mut earlier) = (1, (BTreeSet::new(), BTreeSet::new()));
        let last = loop {
            let seen = self.attempt(&node, terminal).await?;
            let (stand_ins, lines) = std::mem::replace(&mut earlier, (self.stand_ins.keys().cloned().collect(), seen.lines.clone()));
            if !seen.has_answered && seen.lines.is_subset(&lines) {
                self.optional.extend(earlier.0.difference(&stand_ins).cloned());
            }
            let correction = if seen.has_answered || attempts == ATTEMPTS_MAX { None } else { self.correct(&seen)? };
            let Some(correction) = correction else { break seen };
            terminal.hint(format!("{correction}; trying again"));
            self.file.replace(&self.draft.render())?;
            attempts += 1;
        };
        last.print_details(&node, terminal).await;
        self.conclude(last, terminal)
    }

    async fn attempt(&mut self, node: &Session, terminal: &Terminal) -> Result<Observation, Failure> {
        let mut documents = Documents::load(&FileArgs { files: vec![MANIFEST.into()], ..FileArgs::default() }, None)?;
        let due: Vec<_> = builds::of(&documents).filter(|(_, build)| !self.built.contains(build)).collect();
        if builds::run_all(&due, terminal).await.is_err() {
            return Ok(Observation::failed("its build fails, for the reason above".to_owned()));
        }
        if !due.is_empty() {
            terminal.hint("starting the program on a temporary node, without egress and Secrets");
        }
        self.built.extend(due.into_iter().map(|(_, build)| build));
        for component in documents.apps.iter_mut().flat_map(|loaded| loaded.app.spec.components.values_mut()) {
            component.env.extend(self.stand_ins.clone());
        }
        let is_grpc = self.draft.server.listen.as_ref().is_some_and(|listen| listen.protocol == Protocol::Http2);
        Attempt { node, terminal, is_grpc }.run(documents).await
    }

    /// Removes the most likely cause of a failure, and says what it was. None if no known cause is left.
    fn correct(&mut self, seen: &Observation) -> Result<Option<String>, Failure> {
        if let Some(port) = seen.port.filter(|port| self.draft.set_port(*port)) {
            return Ok(Some(format!("the program listens on port {port}")));
        }
        let named = seen.needs.iter().filter_map(|need| if let Need::Variable(name) = need { Some(name.clone()) } else { None });
        let named = self.add_stand_ins(named.collect());
        if !named.is_empty() {
            self.named.extend(named.iter().cloned());
            return Ok(Some(format!("the program needs {}, so the trial makes up a value", named.join(", "))));
        }
        for need in &seen.needs {
            if let Need::Write(path) = need
                && self.draft.mount(path)?
            {
                return Ok(Some(format!("the program writes {path}, so it gets a Volume")));
            }
        }
        // A program may fail for a missing variable without naming it.
        let is_explained = self.built.is_empty() || seen.needs.iter().any(|need| matches!(need, Need::Connection(_)));
        let declared = if is_explained { Vec::new() } else { self.add_stand_ins(variables::declared(&self.draft.directory)) };
        Ok((!declared.is_empty()).then(|| format!("the program may need {}, so the trial makes up a value", declared.join(", "))))
    }

    /// Returns the names that had no value.
    fn add_stand_ins(&mut self, names: BTreeSet<String>) -> Vec<String> {
        let Draft { directory, server, .. } = &self.draft;
        let is_set = |name: &String| self.stand_ins.contains_key(name) || server.env.contains_key(name) || name == PORT_VARIABLE;
        let new: Vec<_> = names.into_iter().filter(|name| !is_set(name)).collect();
        self.stand_ins.extend(new.iter().map(|name| (name.clone(), variables::stand_in(directory, name))));
        new
    }

    fn conclude(mut self, last: Observation, terminal: &Terminal) -> Outcome {
        let (mentioned, refused): (BTreeSet<_>, BTreeSet<_>) = last.needs.into_iter().partition(|need| matches!(need, Need::Variable(_)));
        let is_required = |name: &String| !self.optional.contains(name) && (last.has_answered || self.named.contains(name));
        let secrets = variables::local_secrets(&self.draft.directory).filter(|_| last.has_answered);
        let required = self.stand_ins.into_keys().filter(is_required).chain(secrets).map(Need::Variable);
        let needs: BTreeSet<_> = refused.into_iter().chain(required).collect();
        let verdict = match Verdict::of(&Evidence {
            has_answered: last.has_answered,
            has_page: last.has_page,
            needs: &needs,
            has_database_client: dependencies::has_database_client(&self.draft.directory, self.draft.language),
            has_blocker: self.blocker.is_some(),
        }) {
            Verdict::CannotRun if last.is_too_large => Verdict::NeedsSettings,
            verdict => verdict,
        };
        let is_open = |need: &Need| !matches!(need, Need::Variable(name) if self.draft.server.env.contains_key(name));
        let real = |need| if let Need::Connection(rule) = need { Need::Connection(rule.replace(STAND_IN_HOST, "HOST")) } else { need };
        let open: Vec<_> = needs.into_iter().chain(mentioned).filter(is_open).map(real).collect();
        self.draft.needs.extend(open);
        self.file.replace(&self.draft.render())?;

        let (style, next) = match verdict {
            Verdict::Runs => (Style::Success, "next: shoal dev, or on a cluster: shoal apply".to_owned()),
            Verdict::CannotRun if self.built.is_empty() && self.blocker.is_none() => {
                let other = format!("or remove {MANIFEST}, and {UPSTREAM_OFFER}");
                (Style::Error, format!("next: follow the help of that error, and run `shoal init --check` again; {other}"))
            }
            Verdict::CannotRun => (Style::Error, format!("to do without a sandbox, remove {MANIFEST}, and {UPSTREAM_OFFER}")),
            _ => (Style::Warning, format!("next: complete the settings in {MANIFEST}, and run `shoal dev`")),
        };
        self.draft.summary().iter().filter(|_| verdict != Verdict::CannotRun).for_each(|line| terminal.hint(line));
        let with = if last.has_answered && verdict != Verdict::Runs { " in the trial" } else { "" };
        let known = self.blocker.map(|blocker| format!("; {}{blocker}", if last.has_answered { "but " } else { "" })).unwrap_or_default();
        terminal.print(terminal.out(style, &sanitize_line(&format!("{}: {}{with}{known}", verdict.words(), last.result))));
        terminal.hint(next);
        Ok(verdict.exit())
    }
}
