//! `shoal run x.wasm`: deploys a temporary app, shows its log and deletes it at Ctrl-C.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use model::{
    Code,
    id::{AppId, Index, Name},
    problem::Problem,
};
use tokio::time::Instant;

use super::apply;
use crate::{
    failure::{Exit, Failure, Outcome, io_error_text},
    inline_logs,
    input::{desired_objects::DesiredObjects, documents::Documents, temporary_app},
    interrupt,
    output::urls,
    rollout_watch,
    session::Session,
};

/// Running requests finish within this time.
const DELETE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct RunArgs {
    /// The component.
    #[arg(value_name = "FILE.wasm")]
    file: PathBuf,
    /// The app's name [default: the file's name and the process id].
    #[arg(long)]
    name: Option<Name>,
    /// The host of its route, which anybody who reaches a gateway can then call [default: NAME.localhost, only for a node's own machine].
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// An environment variable of the guest; can be repeated.
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
}

pub async fn run(args: RunArgs, session: &Session) -> Outcome {
    let desired = desired_objects(&args, session).await?;
    let id = desired.documents.apps.first().map(|loaded| loaded.app.id()).expect("the manifest has one app");
    if session.client().await?.app(&id).await.is_ok() {
        // An existing app must be neither replaced nor deleted afterwards.
        let problem = Problem::new(Code::E0403, format!("an app `{id}` already exists")).help("choose another name with --name");
        return Err(Failure::from_problem(problem));
    }
    let ended = tokio::select! {
        ended = serve(&desired, &id, session) => ended,
        () = interrupt::requested() => Ok(Exit::Done),
    };
    let gone = tokio::select! {
        gone = remove(&id, session) => gone,
        () = interrupt::requested() => {
            let within = session.namespace_flag(&id.namespace);
            session.terminal.eprint(format!("app/{id} may still exist; next: shoal delete app {}{within}", id.name));
            return Ok(Exit::Error);
        }
    };
    ended.and_then(|exit| gone.map(|()| exit))
}

async fn desired_objects(args: &RunArgs, session: &Session) -> Result<DesiredObjects, Failure> {
    std::fs::metadata(&args.file).map_err(|error| {
        let problem = Problem::new(Code::E0207, format!("cannot read `{}`: {}", args.file.display(), io_error_text(&error)));
        Failure::from_problem(problem.help("name the file of a component, such as ./hello.wasm"))
    })?;
    let default = || {
        format!("{}-{}", temporary_app::name_for_file(&args.file), std::process::id())
            .parse()
            .unwrap_or_else(|_| temporary_app::name_for_file(&args.file))
    };
    let name = args.name.clone().unwrap_or_else(default);
    let text = temporary_app::manifest_with_host(&name, &args.file, &args.host.clone().unwrap_or_else(|| format!("{name}.localhost")));
    let mut documents = Documents::from_text(text, format!("(the app of {})", args.file.display()), session.globals.namespace.as_ref())?;
    for pair in &args.env {
        let (name, value) =
            pair.split_once('=').ok_or_else(|| Failure::usage(format!("`--env {pair}` has no value"), "write it as --env NAME=VALUE"))?;
        let components = documents.apps.iter_mut().flat_map(|loaded| loaded.app.spec.components.values_mut());
        components.for_each(|component| drop(component.env.insert(name.to_owned(), value.to_owned())));
    }
    Ok(DesiredObjects { expected_version: Some(Index(0)), accept_permissions: true, ..DesiredObjects::resolve(documents, session).await? })
}

async fn serve(desired: &DesiredObjects, id: &AppId, session: &Session) -> Outcome {
    let since = crate::output::age::now();
    let answer = apply::write(desired, session).await?;
    let exit = apply::wait_for_rollouts(&answer, session).await?;
    if exit != Exit::Done {
        return Ok(exit);
    }
    let url = answer.objects.first().and_then(|object| object.urls.first()).and_then(|url| urls::Url::parse(url));
    if let Some(url) = url {
        let gateway = session.gateway_host();
        if let Some(note) = urls::remote_note(&url, &gateway) {
            session.terminal.eprint(format!("note: {note}; to call it from here, run it with --host {}.test", id.name));
        }
        session.terminal.hint(format!("{}\nCtrl-C deletes it", urls::curl_via(&url, &gateway)));
    }
    inline_logs::show(id, inline_logs::AccessFilter::All, since, session).await
}

async fn remove(id: &AppId, session: &Session) -> Result<(), Failure> {
    match session.client().await?.delete(id, &session.by()).await.map_err(Failure::from) {
        Ok(_) => {
            let why = rollout_watch::until_deleted(session, id, Instant::now() + DELETE_TIMEOUT).await?;
            session.terminal.hint(match why {
                None => format!("app/{id} is gone"),
                Some(why) => format!("app/{id} is being deleted: {why}"),
            });
            Ok(())
        }
        // Ctrl-C came before the app was written, or the server rejected it.
        Err(failure) if failure.exit == Exit::NotFound => Ok(()),
        Err(failure) => Err(failure),
    }
}
