//! Parses object names on the command line: `hello`, `app/hello`, `hello/web`, `hello/web.1`, `KIND NAME`. Pure.

use model::{
    Code,
    id::{AppId, Name},
    problem::Problem,
};

use crate::failure::Failure;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    App,
    Job,
    Component,
    Instance,
    Revision,
    Node,
    Event,
    Route,
    Config,
    Secret,
    Store,
    Queue,
    Namespace,
    Member,
    Cluster,
}

impl Kind {
    const NAMES: [(Self, &'static [&'static str]); 15] = [
        (Self::App, &["apps", "app"]),
        (Self::Job, &["jobs", "job"]),
        (Self::Component, &["components", "component", "comp"]),
        (Self::Instance, &["instances", "instance", "inst"]),
        (Self::Revision, &["revisions", "revision", "rev"]),
        (Self::Node, &["nodes", "node", "no"]),
        (Self::Event, &["events", "event", "ev"]),
        (Self::Route, &["routes", "route"]),
        (Self::Config, &["configs", "config", "cfg"]),
        (Self::Secret, &["secrets", "secret", "sec"]),
        (Self::Store, &["stores", "store", "buckets", "bucket"]),
        (Self::Queue, &["queues", "queue", "topics", "topic"]),
        (Self::Namespace, &["namespaces", "namespace", "ns"]),
        (Self::Member, &["members", "member"]),
        (Self::Cluster, &["cluster", "cluster"]),
    ];

    /// The names in other orchestrators.
    const FOREIGN_NAMES: [(Self, &'static [&'static str]); 7] = [
        (Self::Job, &["cronjobs", "cronjob", "cj"]),
        (Self::App, &["deployments", "deployment", "deploy", "statefulsets", "statefulset", "sts", "daemonsets", "daemonset", "ds"]),
        (Self::Instance, &["pods", "pod", "po", "containers", "container", "allocations", "allocs", "tasks", "machines"]),
        (Self::Revision, &["replicasets", "replicaset", "rs", "releases"]),
        (Self::Route, &["services", "service", "svc", "ingresses", "ingress", "ing"]),
        (Self::Config, &["configmaps", "configmap", "cm"]),
        (Self::Member, &["servers", "managers"]),
    ];

    /// Parses a kind in singular, plural or short form.
    ///
    /// # Errors
    /// A usage failure with the known kinds, or with the name here of a kind in another orchestrator.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let word = text.to_lowercase();
        let find = |names: &[(Self, &[&str])]| names.iter().find(|(_, names)| names.contains(&word.as_str())).map(|(kind, _)| *kind);
        if let Some(kind) = find(&Self::NAMES) {
            return Ok(kind);
        }
        Err(match find(&Self::FOREIGN_NAMES) {
            Some(kind) => {
                let plural = kind.plural();
                Failure::usage(format!("`{text}` is not a kind: they are called {plural} here"), format!("write {plural}"))
            }
            None if word == "all" => {
                let help = "`shoal get apps` lists what runs, `shoal describe app/NAME` shows everything about one app";
                Failure::usage("`all` is not a kind", help)
            }
            None => Failure::usage(format!("`{text}` is not a kind"), format!("one of {}", Self::list_plurals())),
        })
    }

    /// As [`Kind::parse`]; for a name without a kind the error suggests `KIND/NAME`.
    fn parse_before_name(text: &str) -> Result<Self, Failure> {
        Self::parse(text).map_err(|failure| {
            let is_foreign = Self::FOREIGN_NAMES.iter().any(|(_, names)| names.contains(&text.to_lowercase().as_str()));
            if is_foreign || text == "all" || text.parse::<Name>().is_err() {
                return failure;
            }
            Failure::usage(format!("`{text}` is not a kind"), format!("did you mean `app/{text}`? The kinds are {}", Self::list_plurals()))
        })
    }

    fn list_plurals() -> String {
        Self::NAMES.iter().map(|(_, names)| names[0]).collect::<Vec<_>>().join(", ")
    }

    fn plural(self) -> &'static str {
        Self::NAMES.iter().find(|(kind, _)| *kind == self).map(|(_, names)| names[0]).expect("every kind has names")
    }

    pub fn singular(self) -> &'static str {
        Self::NAMES.iter().find(|(kind, _)| *kind == self).map(|(_, names)| names[1]).expect("every kind has names")
    }
}

/// Splits `KIND NAME`, `KIND/NAME` and `KIND` as kubectl does.
pub fn kind_and_name(kind: &str, name: Option<&str>) -> Result<(Kind, Option<String>), Failure> {
    match (kind.split_once('/'), name) {
        (Some((kind, name)), None) => Ok((Kind::parse(kind)?, Some(name.to_owned()))),
        _ => Ok((Kind::parse_before_name(kind)?, name.map(str::to_owned))),
    }
}

/// As [`kind_and_name`] with several names. After `KIND/NAME` all names need the same kind.
pub fn kind_and_names(kind: &str, names: &[String]) -> Result<(Kind, Vec<String>), Failure> {
    let Some((word, first)) = kind.split_once('/') else { return Ok((Kind::parse_before_name(kind)?, names.to_vec())) };
    let kind = Kind::parse(word)?;
    let same = |name: &String| match name.split_once('/') {
        Some((word, name)) if Kind::parse(word).is_ok_and(|other| other == kind) => Ok(name.to_owned()),
        _ => Err(Failure::usage(format!("`{name}` is not written as {}/NAME", kind.singular()), "name one kind at a time")),
    };
    let more: Vec<String> = names.iter().map(same).collect::<Result<_, _>>()?;
    Ok((kind, std::iter::once(first.to_owned()).chain(more).collect()))
}

/// An app, one of its components, or one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub app: AppId,
    pub component: Option<Name>,
    pub ordinal: Option<u32>,
}

impl Target {
    /// Parses `[app/]APP[/COMPONENT[.N]]` in `namespace`. A leading `app/` is the kind, so a component of an app named
    /// `app` is `app/app/web`.
    pub fn parse(text: &str, namespace: &Name) -> Result<Self, Failure> {
        let wrong = |rule: String| {
            Failure::usage(
                format!("`{text}` names no app, component or instance: {rule}"),
                "write it as APP, APP/COMPONENT or APP/COMPONENT.N",
            )
        };
        let name = |part: &str| part.parse::<Name>().map_err(|error| wrong(error.rule.to_owned()));
        let bare = ["app/", "apps/"].iter().find_map(|kind| text.strip_prefix(kind)).unwrap_or(text);
        let (app, rest) = bare.split_once('/').map_or((bare, None), |(app, rest)| (app, Some(rest)));
        let (component, ordinal) = match rest.map(|rest| rest.split_once('.').map_or((rest, None), |(name, number)| (name, Some(number)))) {
            None => (None, None),
            Some((component, None)) => (Some(name(component)?), None),
            Some((component, Some(number))) => {
                (Some(name(component)?), Some(number.parse().map_err(|_| wrong(format!("`{number}` is not a number")))?))
            }
        };
        Ok(Self { app: AppId { namespace: namespace.clone(), name: name(app)? }, component, ordinal })
    }

    /// Accepts only an app.
    pub fn app(text: &str, namespace: &Name) -> Result<AppId, Failure> {
        let Self { app, component, .. } = Self::parse(text, namespace)?;
        let Some(component) = component else { return Ok(app) };
        // `deployment/hello` of another orchestrator is the app `hello`.
        let is_kind = |(kind, names): &(Kind, &[&str])| *kind == Kind::App && names.contains(&app.name.as_str());
        let name = if Kind::FOREIGN_NAMES.iter().any(is_kind) { &component } else { &app.name };
        Err(Failure::usage(format!("`{text}` is not an app"), format!("write it as app/{name}")))
    }

    /// Parses `[job/]JOB`.
    pub fn job(text: &str, namespace: &Name) -> Result<AppId, Failure> {
        let bare = ["job/", "jobs/"].iter().find_map(|kind| text.strip_prefix(kind)).unwrap_or(text);
        let wrong =
            |error: model::id::InvalidId| Failure::usage(format!("`{text}` names no job: {}", error.rule), "write it as NAME or job/NAME");
        Ok(AppId { namespace: namespace.clone(), name: bare.parse().map_err(wrong)? })
    }

    /// Accepts only a component.
    pub fn component(text: &str, namespace: &Name) -> Result<(AppId, Name), Failure> {
        let target = Self::parse(text, namespace)?;
        match (target.component, target.ordinal) {
            (Some(component), None) => Ok((target.app, component)),
            _ => Err(Failure::usage(format!("`{text}` is not a component"), "write it as APP/COMPONENT")),
        }
    }
}

/// E0402 for an unknown component of `app`. `within` is the `-n` option for the next command.
pub fn no_component(app: &AppId, component: &Name, within: &str) -> Failure {
    let problem = Problem::new(Code::E0402, format!("app `{app}` has no component `{component}`"));
    Failure::from_problem(problem.help(format!("`shoal get components {}{within}` lists them", app.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<(&str, Option<&str>, Option<u32>)>) {
        let namespace = Name::default_namespace();
        let found = Target::parse(text, &namespace).ok();
        let shown = found.as_ref().map(|target| (target.app.name.as_str(), target.component.as_ref().map(Name::as_str), target.ordinal));
        assert_eq!(shown, expected, "{text}");
    }

    #[test]
    fn parses_apps_components_and_instances() {
        check("hello", Some(("hello", None, None)));
        check("app/hello", Some(("hello", None, None)));
        check("hello/web", Some(("hello", Some("web"), None)));
        check("hello/web.3", Some(("hello", Some("web"), Some(3))));
        check("app/app/web", Some(("app", Some("web"), None)));
        for wrong in ["", "Hello", "hello/", "hello/web.x", "hello/web/more", "app/"] {
            check(wrong, None);
        }
    }

    #[test]
    fn kinds_have_plurals_and_short_names() {
        for (text, kind) in [("apps", Kind::App), ("inst", Kind::Instance), ("Nodes", Kind::Node), ("ev", Kind::Event)] {
            assert_eq!(Kind::parse(text).ok(), Some(kind));
        }
        let (kind, name) = kind_and_name("app/hello", None).expect("a kind and a name");
        assert_eq!((kind, name.as_deref()), (Kind::App, Some("hello")));
        for (words, names) in [
            ("apps", Some(vec![])),
            ("app a b", Some(vec!["a", "b"])),
            ("app/a apps/b", Some(vec!["a", "b"])),
            ("inst a/web.1 a/web.2", Some(vec!["a/web.1", "a/web.2"])),
            ("app/a config/b", None),
            ("app/a b", None),
        ] {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            let found = kind_and_names(&words[0], &words[1..]).ok().map(|(_, names)| names);
            assert_eq!(found, names.map(|names| names.into_iter().map(str::to_owned).collect()), "{words:?}");
        }
    }

    #[test]
    fn suggests_the_app_for_its_parts_and_foreign_kinds() {
        for text in ["hello/web", "hello/web.1", "deployment/hello"] {
            let message = Target::app(text, &Name::default_namespace()).expect_err(text).render(false);
            assert_eq!(message, format!("error: `{text}` is not an app\n  = help: write it as app/hello"));
        }
    }

    #[test]
    fn suggests_kind_for_foreign_names() {
        let message = |text: &str| {
            let failure = kind_and_names(text, &[]).expect_err(text);
            assert_eq!(failure.exit as u8, 64, "{text}");
            failure.render(false)
        };
        for (text, expected) in [
            ("pods", "they are called instances here"),
            ("SVC", "they are called routes here"),
            ("cm", "they are called configs here"),
            ("all", "`shoal get apps` lists what runs"),
            ("thief", "did you mean `app/thief`?"),
            ("No_Name", "one of apps, jobs, components"),
        ] {
            assert!(message(text).contains(expected), "{}", message(text));
        }
        assert!(Kind::parse("hello").is_err_and(|failure| !failure.render(false).contains("app/hello")), "not every command takes a name");
    }
}
