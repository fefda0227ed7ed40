//! `shoal scale app/comp=N`: sets a fixed number of instances.

use std::{collections::BTreeMap, time::Duration};

use api::v1::{AppView, ObjectAnswer, ScaleRequest};
use clap::Args;
use futures_util::future::join_all;
use model::{
    id::{AppId, Name},
    scale::Scale,
};
use tokio::time::Instant;

use super::apply;
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    output::{age::parse_span, style::Style},
    rollout_watch::{self, Deadline, ExpectedRollout, Goal, RolloutEnd},
    session::Session,
    verdict,
};

#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Component and number of instances; 0 stops it. Components of the same app are scaled together.
    #[arg(value_name = "APP/COMPONENT=N", required = true)]
    targets: Vec<String>,
    /// The number of instances of all components that are named without a count, as in kubectl.
    #[arg(long, value_name = "N", hide = true)]
    replicas: Option<u32>,
    /// Submit the change and return without waiting for the rollout.
    #[arg(long)]
    detach: bool,
    /// How long to wait until the rollout has succeeded or failed.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_span)]
    timeout: Duration,
}

pub async fn run(args: ScaleArgs, session: &Session) -> Outcome {
    let targets = with_replicas(args.targets, args.replicas);
    let requests = parse_all(&targets, &session.namespace(), &session.namespace_flag(&session.namespace()))?;
    let mut apps: BTreeMap<AppId, BTreeMap<Name, Scale>> = BTreeMap::new();
    for (app, component, instances) in requests {
        apps.entry(app).or_default().insert(component, Scale::Fixed { instances });
    }
    let client = session.client().await?;
    let mut scaled = Vec::new();
    for (app, components) in apps {
        let was_auto = autoscaled(&client.app(&app).await?, &components);
        let names: Vec<Name> = components.keys().cloned().collect();
        let object = client.scale(&app, &ScaleRequest { components, by: session.by() }).await?;
        session.terminal.hint(format!("{} {} ({})", object.app, apply::outcome_word(object.outcome), object.revision));
        for component in was_auto {
            session
                .terminal
                .hint(format!("autoscaling of {app}/{component} is off until you apply a manifest with   scale: {{min: N, max: N}}"));
        }
        scaled.push((object, names));
    }
    if args.detach { Ok(Exit::Done) } else { wait(&scaled, args.timeout, session).await }
}

/// Waits until the components of each app have their instances. Returns the worst exit code.
async fn wait(scaled: &[(ObjectAnswer, Vec<Name>)], timeout: Duration, session: &Session) -> Outcome {
    let since = Instant::now();
    let deadline = &Deadline::after(Some(timeout));
    let ends = scaled.iter().map(|(object, _)| {
        let expected =
            ExpectedRollout { app: object.app.clone(), revision: object.revision, min_index: object.version, since, goal: Goal::Size };
        async move { rollout_watch::until_verdict(session, &expected, deadline).await }
    });
    let mut exit = Exit::Done;
    for ((object, components), ended) in scaled.iter().zip(join_all(ends).await) {
        let ended = ended?;
        let is_done = ended.verdict.exit() == Exit::Done;
        let style = if is_done { Style::Success } else { Style::Error };
        summary_lines(object, components, &ended).iter().for_each(|line| session.terminal.print(session.terminal.out(style, line)));
        if !is_done {
            session.terminal.hint(format!("next: shoal why {}{}", object.app.name, session.namespace_flag(&object.app.namespace)));
        }
        exit = exit.worse(ended.verdict.exit());
    }
    Ok(exit)
}

/// The final lines about an app: its error, if any, and the instances of `components`.
fn summary_lines(object: &ObjectAnswer, components: &[Name], ended: &RolloutEnd) -> Vec<String> {
    let is_done = ended.verdict.exit() == Exit::Done;
    let wrong = (!is_done).then(|| ended.verdict.sentence(&object.app, object.revision, ended.took));
    let sizes = ended.app.iter().flat_map(|app| components.iter().map(move |component| verdict::scaled_size(app, component)));
    wrong.into_iter().chain(sizes).collect()
}

/// The components that were autoscaled until now.
fn autoscaled(app: &AppView, components: &BTreeMap<Name, Scale>) -> Vec<Name> {
    let is_auto = |name: &&Name| matches!(app.scale.get(*name), Some(Scale::Auto(_)));
    components.keys().filter(is_auto).cloned().collect()
}

/// Converts `APP/COMPONENT --replicas N` to `APP/COMPONENT=N`.
fn with_replicas(words: Vec<String>, replicas: Option<u32>) -> Vec<String> {
    let Some(replicas) = replicas else { return words };
    words.into_iter().map(|word| if word.contains('=') { word } else { format!("{word}={replicas}") }).collect()
}

/// Parses all arguments. For the form `hello web=3` the error shows the correct command. `within` is the `-n` option
/// for it.
fn parse_all(words: &[String], namespace: &Name, within: &str) -> Result<Vec<(AppId, Name, u32)>, Failure> {
    if let [first, parts @ ..] = words
        && !parts.is_empty()
        && parts.iter().all(|part| part.contains('=') && !part.contains('/'))
        && let Ok(app) = Target::app(first, namespace)
    {
        let written: String = parts.iter().map(|part| format!(" {}/{part}", app.name)).collect();
        return Err(Failure::usage(format!("`{first}` does not say how many instances"), format!("shoal scale{written}{within}")));
    }
    words.iter().map(|text| parse(text, namespace, within)).collect()
}

fn parse(text: &str, namespace: &Name, within: &str) -> Result<(AppId, Name, u32), Failure> {
    let Some((component, number)) = text.split_once('=') else {
        let Target { app, component, .. } = Target::parse(text, namespace)?;
        let component = component.as_ref().map_or("COMPONENT", Name::as_str);
        let written = format!("shoal scale {}/{component}=N{within}", app.name);
        return Err(Failure::usage(format!("`{text}` does not say how many instances"), written));
    };
    let (app, component) = match Target::parse(component, namespace)? {
        Target { app, component: None, .. } => {
            let written = format!("shoal scale {}/COMPONENT={number}{within}", app.name);
            return Err(Failure::usage(format!("`{component}` is not a component"), written));
        }
        _ => Target::component(component, namespace)?,
    };
    let number =
        number.parse().map_err(|_| Failure::usage(format!("`{number}` is not a valid number of instances"), "write it as APP/COMPONENT=N"));
    Ok((app, component, number?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    #[test]
    fn reports_missing_instance_count() {
        let namespace = Name::default_namespace();
        let result = |text: &str| parse(text, &namespace, " -n team").map_err(|failure| failure.render(false));
        assert!(result("hello/web=3").is_ok_and(|(_, _, replicas)| replicas == 3));
        let check = |text: &str, message: &str, help: &str| {
            let error = result(text).expect_err("an invalid argument");
            assert!(error.contains(message) && error.contains(help), "{error}");
        };
        check("hello", "`hello` does not say how many instances", "shoal scale hello/COMPONENT=N -n team");
        check("hello/web", "`hello/web` does not say how many instances", "shoal scale hello/web=N -n team");
        check("app/hello", "`app/hello` does not say how many instances", "shoal scale hello/COMPONENT=N -n team");
        check("hello=3", "`hello` is not a component", "shoal scale hello/COMPONENT=3 -n team");
        check("hello/web=many", "`many` is not a valid number of instances", "APP/COMPONENT=N");
    }

    #[test]
    fn summary_covers_only_scaled_components() {
        let lines = |status: serde_json::Value| {
            let app = samples::app("hello", status);
            let object = json!({"app": "hello", "outcome": "scaled", "revision": 2, "version": 7, "urls": []});
            let object: ObjectAnswer = serde_json::from_value(object).expect("valid API JSON");
            let verdict = verdict::evaluate(&app, object.revision).expect("it has ended");
            let ended = RolloutEnd { verdict, app: Some(app), took: Duration::from_millis(1_200) };
            summary_lines(&object, &["x".parse().expect("a name")], &ended)
        };
        let others = samples::component("web", 2, 2);
        assert_eq!(lines(json!({"components": [others, samples::component("x", 0, 0)]})), ["hello/x is scaled to 0"]);
        assert_eq!(lines(json!({"components": [others, samples::component("x", 3, 3)]})), ["hello/x has 3 instances ready"]);
        let reason = "waits for memory: no node has 1Gi";
        let waits = json!([{"instance": "hello/x.2", "reason": reason, "cause": "memory", "missing": 4, "size": 5}]);
        let stuck = "hello r2 cannot be placed: 4 of 5 instances of hello/x wait for memory: no node has 1Gi";
        assert_eq!(
            lines(json!({"components": [others, samples::component("x", 5, 1)], "waits": waits})),
            [stuck, "hello/x has 1 of 5 instances ready"]
        );
    }

    #[test]
    fn accepts_replicas_flag() {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(with_replicas(words(&["hello/web", "hello/api=1"]), Some(3)), ["hello/web=3", "hello/api=1"]);
        assert_eq!(with_replicas(words(&["hello/web"]), None), ["hello/web"]);
    }

    #[test]
    fn suggests_form_for_app_before_components() {
        let result = |typed: &str| {
            let words: Vec<String> = typed.split(' ').map(str::to_owned).collect();
            parse_all(&words, &Name::default_namespace(), " -n team").map(|targets| targets.len()).map_err(|failure| failure.render(false))
        };
        assert_eq!(result("hello/web=3 hello/api=2"), Ok(2));
        assert!(result("app/hello web=3").is_err_and(|error| error.ends_with("shoal scale hello/web=3 -n team")));
        assert!(result("hello web=3 api=2").is_err_and(|error| error.ends_with("shoal scale hello/web=3 hello/api=2 -n team")));
        assert!(result("hello=3 web=3").is_err_and(|error| error.contains("`hello` is not a component")));
    }
}
