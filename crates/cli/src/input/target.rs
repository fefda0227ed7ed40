//! Parses object names on the command line: `hello`, `app/hello`, `hello/web`, `hello/web.1`, `KIND NAME`. Pure.

use model::{
    Code,
    id::{AppId, Name},
    kinds::Kind,
    problem::Problem,
};

use crate::failure::Failure;

/// The plural, then further names beside the singular.
fn names(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::App => &["apps"],
        Kind::Job => &["jobs"],
        Kind::Component => &["components", "comp"],
        Kind::Instance => &["instances", "inst"],
        Kind::Revision => &["revisions", "rev"],
        Kind::Node => &["nodes", "no"],
        Kind::Event => &["events", "ev"],
        Kind::Route => &["routes"],
        Kind::Config => &["configs", "cfg"],
        Kind::Secret => &["secrets", "sec"],
        Kind::Store => &["stores", "buckets", "bucket"],
        Kind::Queue => &["queues", "topics", "topic"],
        Kind::Volume => &["volumes", "vol"],
        Kind::Namespace => &["namespaces", "ns"],
        Kind::Member => &["members"],
        Kind::Cluster => &["cluster"],
    }
}

/// The names in other orchestrators.
const FOREIGN_NAMES: [(Kind, &[&str]); 7] = [
    (Kind::Job, &["cronjobs", "cronjob", "cj"]),
    (Kind::App, &["deployments", "deployment", "deploy", "statefulsets", "statefulset", "sts", "daemonsets", "daemonset", "ds"]),
    (Kind::Instance, &["pods", "pod", "po", "containers", "container", "allocations", "allocs", "tasks", "machines"]),
    (Kind::Revision, &["replicasets", "replicaset", "rs", "releases"]),
    (Kind::Route, &["services", "service", "svc", "ingresses", "ingress", "ing"]),
    (Kind::Config, &["configmaps", "configmap", "cm"]),
    (Kind::Member, &["servers", "managers"]),
];

/// Parses a kind in singular, plural or short form.
///
/// # Errors
/// A usage failure with the known kinds, or with the name here of a kind in another orchestrator.
pub fn parse_kind(text: &str) -> Result<Kind, Failure> {
    let word = text.to_lowercase();
    if let Some(&kind) = Kind::ALL.iter().find(|kind| kind.singular() == word || names(**kind).contains(&word.as_str())) {
        return Ok(kind);
    }
    Err(match FOREIGN_NAMES.iter().find(|(_, names)| names.contains(&word.as_str())) {
        Some((kind, _)) => {
            let plural = names(*kind)[0];
            Failure::usage(format!("`{text}` is not a kind: they are called {plural} here"), format!("write {plural}"))
        }
        None if word == "all" => {
            let help = "`shoal get apps` lists what runs, `shoal describe app/NAME` shows everything about one app";
            Failure::usage("`all` is not a kind", help)
        }
        None => Failure::usage(format!("`{text}` is not a kind"), format!("one of {}", list_plurals())),
    })
}

/// As [`parse_kind`]; for a name without a kind the error suggests `KIND/NAME`.
fn parse_before_name(text: &str) -> Result<Kind, Failure> {
    parse_kind(text).map_err(|failure| {
        let is_foreign = FOREIGN_NAMES.iter().any(|(_, names)| names.contains(&text.to_lowercase().as_str()));
        if is_foreign || text == "all" || text.parse::<Name>().is_err() {
            return failure;
        }
        Failure::usage(format!("`{text}` is not a kind"), format!("did you mean `app/{text}`? The kinds are {}", list_plurals()))
    })
}

/// All kinds, for a message.
pub fn list_plurals() -> String {
    Kind::ALL.iter().map(|kind| names(*kind)[0]).collect::<Vec<_>>().join(", ")
}

/// Splits `KIND NAME`, `KIND/NAME` and `KIND` as kubectl does.
pub fn kind_and_name(kind: &str, name: Option<&str>) -> Result<(Kind, Option<String>), Failure> {
    match (kind.split_once('/'), name) {
        (Some((kind, name)), None) => Ok((parse_kind(kind)?, Some(name.to_owned()))),
        _ => Ok((parse_before_name(kind)?, name.map(str::to_owned))),
    }
}

/// As [`kind_and_name`] with several names. After `KIND/NAME` all names need the same kind.
pub fn kind_and_names(kind: &str, names: &[String]) -> Result<(Kind, Vec<String>), Failure> {
    let Some((word, first)) = kind.split_once('/') else { return Ok((parse_before_name(kind)?, names.to_vec())) };
    let kind = parse_kind(word)?;
    let same = |name: &String| match name.split_once('/') {
        Some((word, name)) if parse_kind(word).is_ok_and(|other| other == kind) => Ok(name.to_owned()),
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
                format!("`{text}` is not a valid app, component or instance: {rule}"),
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
        let name = if app.name.as_str() == "job" || FOREIGN_NAMES.iter().any(is_kind) { &component } else { &app.name };
        Err(Failure::usage(format!("`{text}` is not an app"), format!("write it as app/{name}")))
    }

    /// Parses `[job/]JOB`.
    pub fn job(text: &str, namespace: &Name) -> Result<AppId, Failure> {
        let bare = ["job/", "jobs/"].iter().find_map(|kind| text.strip_prefix(kind)).unwrap_or(text);
        let wrong = |error: model::id::InvalidId| {
            Failure::usage(format!("`{text}` is not a valid job name: {}", error.rule), "write it as NAME or job/NAME")
        };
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
            assert_eq!(parse_kind(text).ok(), Some(kind));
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
            ("No_Name", "one of apps, jobs, stores"),
        ] {
            assert!(message(text).contains(expected), "{}", message(text));
        }
        assert!(parse_kind("hello").is_err_and(|failure| !failure.render(false).contains("app/hello")), "not every command takes a name");
    }
}
