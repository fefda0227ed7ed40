//! What `shoal doctor` finds in the artifacts of the previous release.

use super::fixture::{ControlPlane, component, document};

/// The findings about apps once an app has been applied for each artifact and host.
async fn findings(apps: &[(&str, Vec<u8>, &str)]) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start_with_schema(directory.path(), state::command::OLDEST_PEER_SCHEMA).await;
    for (name, artifact, host) in apps {
        plane.apply(vec![document(name, &plane.upload(artifact).await, host, 1)]).await.expect("a valid app");
        plane.until("the app serves", async |plane| plane.app(name).await.status.serving.is_some()).await;
    }
    let found = plane.client.findings().await.expect("an answer").items;
    plane.stop().await;
    found.into_iter().map(|finding| format!("{}: {}", finding.subject, finding.message)).collect()
}

#[tokio::test]
async fn a_site_of_the_previous_release_is_reported_if_it_has_a_private_file() {
    let site = |file: &str| site::pack(&["index.html", file].map(|name| (name.to_owned(), b"text".to_vec()))).expect("a site");
    let found = findings(&[("leaky", site("db.key"), "a.test"), ("clean", site("app.js"), "b.test")]).await;
    assert_eq!(found, ["app leaky: the site `web` publishes /db.key"]);
}

#[tokio::test]
async fn django_without_the_check_of_its_settings_is_reported_on_a_public_host() {
    // The salt closes its own section, and names the language.
    let python =
        |text: &str| component(&format!(r#"{}") (@producers (language "Python" "3")) (@custom "end" ""#, text.replace('"', "\\22")));
    let django = r#""django":{"__init__.py":[0]}"#;
    let apps = [
        ("old", python(django), "old.test"),
        ("local", python(django), "old.localhost"),
        ("new", python(&format!("{django} serve/django_safety.py")), "new.test"),
        ("flask", python("flask"), "flask.test"),
    ];
    let found: Vec<_> = findings(&apps).await.into_iter().filter(|finding| finding.contains("Django")).collect();
    assert!(matches!(&found[..], [only] if only.starts_with("app old: ") && only.contains("old.test")), "{found:?}");
}
