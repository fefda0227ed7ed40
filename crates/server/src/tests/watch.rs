//! Watches of objects: start, resume, permissions, compaction.

use std::{sync::Arc, time::Duration};

use api::{
    client::{Client, Server, Token, Watch, WatchOutput},
    v1::{ApiRole, ConfigRequest, EventQuery, ObjectEvent, ObjectQuery, Position, Principal},
};
use control::admission::caller::Caller;
use control::views::watch_events::WatchSelection;
use futures_util::{Stream, StreamExt};
use model::id::{Index, Name};
use state::limits::CHANGES_MAX;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::fixture::{self, ControlPlane, FakeWorker, component, document, within};
use crate::{context::ServerContext, watch};

/// The next event except bookmarks: operation, kind and name, position.
async fn next(watch: &mut Watch) -> (&'static str, String, Position) {
    loop {
        let WatchOutput::Event(event) = within(watch.next()).await.expect("a stream") else { panic!("the position is compacted") };
        let (op, change) = match event {
            ObjectEvent::Added(change) => ("added", change),
            ObjectEvent::Modified(change) => ("modified", change),
            ObjectEvent::Deleted(change) => ("deleted", change),
            ObjectEvent::Bookmark { .. } => continue,
            ObjectEvent::Compacted { .. } => panic!("the client returns this as compacted"),
        };
        // The object may have changed again since, but a deleted one has no content.
        assert!(op != "deleted" || change.object.is_none(), "{change:?}");
        return (op, format!("{} {}", change.kind, change.name), change.at);
    }
}

async fn put(plane: &ControlPlane, namespace: &str, name: &str, value: &str) -> Index {
    let data = [("key".to_owned(), value.to_owned())].into();
    let path = (namespace.parse::<Name>().expect("a name"), name.parse::<Name>().expect("a name"));
    let request = ConfigRequest { data, expect: None };
    plane.client.put_config(&path.0, &path.1, &request).await.expect("it is written").index
}

#[tokio::test]
async fn watch_resumes_from_list_or_earlier_watch() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    put(&plane, "default", "before", "1").await;
    let listed = plane.client.configs(None).await.expect("a list").resource_version;
    put(&plane, "default", "first", "1").await;
    put(&plane, "default", "first", "2").await;
    plane.client.delete_config(&"default".parse().expect("a name"), &"first".parse().expect("a name"), None).await.expect("it goes");
    let query = |after| ObjectQuery { after: Some(after), kind: Some("Config,App,Revision".into()), ..ObjectQuery::default() };
    let mut watch = plane.client.watch(query(Position::after(listed)));
    let expected = [("added", "Config first"), ("modified", "Config first"), ("deleted", "Config first")];
    let mut last = None;
    for (op, object) in expected {
        let (received, what, at) = next(&mut watch).await;
        assert_eq!((received, what.as_str()), (op, object));
        last = Some(at);
    }
    // One entry changes several objects. A watch that ended between them resumes with the rest.
    let digest = plane.upload(&component("one")).await;
    plane.apply(vec![document("hello", &digest, "hello.localhost", 1)]).await.expect("a good app");
    let (received, what, at) = next(&mut watch).await;
    assert_eq!((received, what.as_str()), ("added", "App hello"));
    assert!(at > last.expect("there were three"));
    drop(watch);
    let mut again = plane.client.watch(query(at));
    let (received, what, behind) = next(&mut again).await;
    assert_eq!((received, what.as_str(), behind.index), ("added", "Revision hello.r1", at.index));
    let mut worker = FakeWorker::connect(&plane).await;
    worker.follow_until(|assignment| !assignment.programs.is_empty()).await;
    let (received, what, _) = next(&mut again).await;
    assert_eq!((received, what.as_str()), ("modified", "App hello"), "the watch includes the rollout status");
    plane.stop().await;
}

#[tokio::test]
async fn watch_rejects_invalid_queries_and_sends_bookmarks() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let index = put(&plane, "default", "one", "1").await;
    let mut watch = plane.client.watch(ObjectQuery::default());
    let WatchOutput::Event(ObjectEvent::Bookmark { at }) = within(watch.next()).await.expect("a stream") else {
        panic!("the stream begins with a bookmark")
    };
    assert!(at.index >= index && at.within.is_none(), "{at}");
    let status = async |query: &str| {
        let text = format!("GET /v1/watch?{query} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        let answer = plane.raw(plane.api, text.as_bytes()).await;
        answer.lines().next().unwrap_or_default().to_owned()
    };
    assert!(status("kind=Pod").await.contains("400"));
    assert!(status("after=x").await.contains("400"));
    plane.stop().await;
}

#[tokio::test]
async fn watch_is_limited_to_namespace_and_ends_with_token() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let request = serde_json::json!({"name": "ci", "role": "viewer", "namespace": "team", "ttl": 3_600_000});
    let request = serde_json::from_value(request).expect("a request");
    let made = plane.client.create_token(&request).await.expect("a token");
    let token: Token = made.token.parse().expect("a token");
    let address = Server::Http(plane.api.to_string());
    let client = Client::new(address).with_token(token);
    let query = ObjectQuery { kind: Some("Config,JoinToken,ApiToken".into()), ..ObjectQuery::default() };
    let mut watch = client.watch(query);
    within(watch.next()).await.expect("a bookmark");
    put(&plane, "other", "hidden", "1").await;
    put(&plane, "team", "shown", "1").await;
    let (_, what, _) = next(&mut watch).await;
    assert_eq!(what, "Config shown");
    let refused = client.watch(ObjectQuery { namespace: "other".parse().ok(), ..ObjectQuery::default() }).next().await;
    assert_eq!(refused.expect_err("another namespace").code(), "E0421");
    let mut lines = client.watch_events(&EventQuery::default()).await.expect("a stream");
    plane.client.revoke_token(&made.id).await.expect("it is revoked");
    within(async { while let Ok(Some(_)) = lines.next().await {} }).await;
    let ended = within(async {
        loop {
            if let Err(error) = watch.next().await {
                break error;
            }
        }
    });
    assert_eq!(ended.await.code(), "E0423", "a new stream checks the token");
    plane.stop().await;
}

/// The response to a watch with these parameters and headers, up to `end`.
async fn raw(plane: &ControlPlane, query: &str, headers: &str, end: &str) -> String {
    let mut stream = TcpStream::connect(plane.api).await.expect("it listens");
    let request = format!("GET /v1/watch?{query} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains(end) {
        let count = within(stream.read_buf(&mut received)).await.expect("it answers");
        assert!(count > 0, "it ends without `{end}`: {}", String::from_utf8_lossy(&received));
    }
    String::from_utf8_lossy(&received).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_watch_must_list_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let context = fixture::leading_context(directory.path()).await;
    fixture::write_entries(&context, CHANGES_MAX + 10).await;
    context.replica.consensus.shutdown().await;
    drop(context);
    let plane = ControlPlane::start(directory.path()).await;
    let refused = raw(&plane, "after=1", "", "}").await;
    assert!(refused.starts_with("HTTP/1.1 410 Gone") && refused.contains("\"code\":\"E0428\""), "{refused}");
    assert!(refused.contains("list again, and watch from the `resourceVersion`"), "{refused}");
    let refused = raw(&plane, "", "last-event-id: 1.0\r\n", "}").await;
    assert!(refused.starts_with("HTTP/1.1 410 Gone"), "Last-Event-ID is checked too: {refused}");
    let after = |index| ObjectQuery { after: Some(Position::after(index)), ..ObjectQuery::default() };
    let output = within(plane.client.watch(after(Index(1))).next()).await.expect("an answer");
    assert_eq!(output, WatchOutput::Compacted);
    // A new list and a watch from there work.
    let listed = plane.client.configs(None).await.expect("a list").resource_version;
    let output = within(plane.client.watch(after(listed)).next()).await.expect("an answer");
    assert!(matches!(output, WatchOutput::Event(_)), "{output:?}");
    plane.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_event_id_overrides_after_parameter() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let first = put(&plane, "default", "first", "1").await;
    let second = put(&plane, "default", "second", "1").await;
    let seen = format!("last-event-id: {first}.0\r\n", first = first.0);
    let received = raw(&plane, &format!("kind=Config&after={}", second.0), &seen, "\n\n").await;
    let body = received.split_once("\r\n\r\n").expect("a head").1;
    assert!(body.contains("event: added") && body.contains("\"name\":\"second\"") && !body.contains("\"first\""), "{received}");
    assert!(body.contains(&format!("id: {}.", second.0)), "the event id is its position: {received}");
    let refused = raw(&plane, "", "last-event-id: x\r\n", "}").await;
    assert!(refused.starts_with("HTTP/1.1 400") && refused.contains("E0408"), "{refused}");
    plane.stop().await;
}

/// The events that the local owner receives for Configs.
fn events_of(kind: &str, context: &Arc<ServerContext>, silence_max: Duration) -> std::pin::Pin<Box<dyn Stream<Item = ObjectEvent> + Send>> {
    let principal = Principal { name: "ana".to_owned(), role: ApiRole::Admin, namespace: None };
    let caller =
        Caller { principal: principal.clone(), by_token: false, token: None, source_address: String::new(), idempotency_key: None };
    let selection = WatchSelection { kinds: vec![kind.to_owned()], namespace: None, principal };
    let at = Position::after(context.state().index());
    watch::events(context, watch::WatchRequest { caller, selection, at, bookmark_after: silence_max }).boxed()
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_watcher_gets_compacted_event_and_ends() {
    let directory = tempfile::tempdir().expect("a directory");
    let context = fixture::leading_context(directory.path()).await;
    let mut slow = events_of("Config", &context, Duration::MAX);
    assert!(matches!(within(slow.next()).await, Some(ObjectEvent::Bookmark { .. })));
    fixture::write_entries(&context, 1).await;
    assert!(matches!(within(slow.next()).await, Some(ObjectEvent::Added(_))));
    let seen = context.state().index();
    fixture::write_entries(&context, CHANGES_MAX + 10).await;
    let Some(ObjectEvent::Compacted { oldest }) = within(slow.next()).await else { panic!("the next changes are compacted") };
    assert!(oldest > seen && context.state().changes_after(oldest).is_ok() && context.state().changes_after(Index(oldest.0 - 1)).is_err());
    assert_eq!(within(slow.next()).await, None);
    let Ok(event) = watch::server_sent_event(&ObjectEvent::Compacted { oldest });
    let text = format!("{event:?}");
    assert!(text.contains("event: compacted") && text.contains(&oldest.0.to_string()), "{text}");
    context.replica.consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_watcher_gets_bookmarks() {
    let directory = tempfile::tempdir().expect("a directory");
    let context = fixture::leading_context(directory.path()).await;
    let mut idle = events_of("Config", &context, Duration::from_millis(1));
    let mut last = None;
    for _ in 0..3 {
        let Some(ObjectEvent::Bookmark { at }) = within(idle.next()).await else { panic!("nothing has changed") };
        assert!(last.is_none_or(|last| last <= at));
        last = Some(at);
    }
    // A change of another kind moves the position and sends no event.
    let token = state::command::RevokeJoinToken { id: "t".parse().expect("an id") };
    let command = state::Command::user(model::id::Timestamp(1), "ann", state::command::Change::RevokeJoinToken(token));
    let (index, _) = context.replica.consensus.propose(command).await.expect("it leads");
    within(async { while !matches!(idle.next().await, Some(ObjectEvent::Bookmark { at }) if at >= Position::after(Index(index))) {} })
        .await;
    context.replica.consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watcher_gets_bookmarks_while_other_kinds_change() {
    let directory = tempfile::tempdir().expect("a directory");
    let context = fixture::leading_context(directory.path()).await;
    let mut apps = events_of("App", &context, Duration::from_millis(300));
    for _ in 0..2 {
        assert!(matches!(fixture::while_writing(&context, apps.next()).await, Some(ObjectEvent::Bookmark { .. })));
    }
    context.replica.consensus.shutdown().await;
}
