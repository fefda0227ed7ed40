//! Refuses what a leader of 0.5 would get wrong without a word. Any server may be the leader when a request arrives.

use api::client::ClientError;
use model::{Code, manifest::Document, problem::Problem};

use crate::{failure::Failure, input::documents::Documents, session::Session};

const PREVIOUS: &str = "0.5.";

/// The name of a server that runs the previous release. A caller who may not list the nodes learns only of the server that answers.
pub(crate) async fn server(session: &Session) -> Option<String> {
    let client = session.client().await.ok()?;
    match async { Ok::<_, ClientError>((client.nodes().await?, client.cluster().await?)) }.await {
        Ok((nodes, cluster)) => {
            let mut old = nodes.items.into_iter().filter(|node| node.version.starts_with(PREVIOUS)).map(|node| node.name);
            old.find(|name| cluster.members.iter().any(|member| member.name == *name))
        }
        Err(_) => client.version().await.ok().filter(|own| own.version.starts_with(PREVIOUS)).map(|own| own.node),
    }
}

/// # Errors
/// E0414 if the Cluster or a Namespace of `documents` omits a stored setting, and a server would remove it.
pub(crate) async fn refuse_omitted_settings(documents: &Documents, session: &Session) -> Result<(), Failure> {
    let all = || documents.objects.iter().map(|object| &object.document);
    if !all().any(|document| matches!(document, Document::Cluster(_) | Document::Namespace(_))) {
        return Ok(());
    }
    let Some(server) = server(session).await else { return Ok(()) };
    let client = session.client().await?;
    for document in all() {
        let (object, omitted) = match document {
            Document::Cluster(new) => {
                let stored = client.settings().await?.cluster.spec;
                ("cluster".to_owned(), new.omitted.keep(&mut new.spec.clone(), &stored))
            }
            Document::Namespace(new) => {
                let stored = client.namespace(&new.metadata.name).await?.map(|view| view.spec).unwrap_or_default();
                (format!("namespace {}", new.metadata.name), new.omitted.keep(&mut new.spec.clone(), &stored))
            }
            _ => continue,
        };
        if let Some(setting) = omitted.first() {
            let message =
                format!("{object} omits its stored `{}`, and server {server} runs shoal 0.5, which would remove it", setting.path);
            let help =
                format!("repeat what   shoal get {object} -o yaml   prints, remove it with `{}`, or upgrade every server", setting.removal);
            return Err(Failure::from_problem(Problem::new(Code::E0414, message).help(help)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::mock_server;

    fn session(version: &str) -> Session {
        let time = "2026-01-01T00:00:00Z";
        let team = json!({"name": "team", "spec": {"hosts": ["a.test"]}, "version": 1, "createdAt": time});
        let own = json!({"version": version, "api": ["v1"], "node": "one", "artifactBytesMax": 1});
        mock_server::session_with(vec![("/version", own), ("/namespaces/team", team)])
    }

    #[tokio::test]
    async fn an_omitted_setting_is_refused_only_if_a_server_would_remove_it() {
        for (version, spec, is_refused) in [
            ("0.5.0", "{}", true),
            ("0.5.0", "{hosts: [b.test]}", false),
            ("0.5.0", "{hosts: unrestricted}", false),
            ("0.6.0", "{}", false),
        ] {
            let text = format!("{{apiVersion: shoal.dev/v1, kind: Namespace, metadata: {{name: team}}, spec: {spec}}}");
            let documents = Documents::from_text(text, "team.yaml".to_owned(), None).expect("a valid manifest");
            let refusal = refuse_omitted_settings(&documents, &session(version)).await.err().map(|failure| failure.render(false));
            assert_eq!(refusal.map(|text| text.contains("omits its stored `hosts`")), is_refused.then_some(true), "{version} {spec}");
        }
    }
}
