//! What a change of apps, Stores or Queues does to stored data: the messages that it deletes or repeats, and the keys that it misses.
//!
//! [`between`] compares two states of the control plane. Only if it finds something are the data needed, for [`DataChange::warnings`].

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Code,
    data_parts::{DataKind, LOSES_DATA, counted, dropped_backlog},
    frozen::MovedLink,
    id::{AppId, Name, ObjectId, RevisionNumber, Timestamp},
    problem::Problem,
    quantity::Millis,
    queue::TopicId,
    store::BucketId,
    volume::VolumeMount,
};
use scheduler::cutover;
use state::State;
use storage::{Contents, Storage};

use crate::{
    admission::parse_revision::ParseRevision,
    views::subscriptions::{consumer_name, consuming_revisions, lasting_revision},
};

/// The object whose change has an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    App(AppId),
    Object(DataKind, ObjectId),
}

/// A change of the bucket or topic `id`.
#[derive(Debug)]
pub struct DataChange {
    pub id: u64,
    effect: Effect,
}

#[derive(Debug)]
enum Effect {
    Consumers(TopicId, ConsumerChange),
    ShorterRetention(TopicId, Millis),
    OtherTtl(BucketId, Option<Millis>),
}

/// The apps of consumers, by `APP/COMPONENT`.
#[derive(Debug, Default)]
struct ConsumerChange {
    removed: BTreeMap<String, AppId>,
    added: BTreeMap<String, AppId>,
}

/// The changes that may affect data, once the rollouts of `apps` have ended.
pub fn between(before: &State, after: &State, parsed: ParseRevision<'_>, apps: &[AppId]) -> Vec<DataChange> {
    let consumers = consumer_changes(before, after, parsed, apps).into_iter();
    let consumers = consumers.filter_map(|(topic, change)| Some((before.topic(&topic)?.id, Effect::Consumers(topic, change))));
    let topics = after.queues().flat_map(|queue| queue.topics.iter().map(move |(name, topic)| (&queue.id, name, topic)));
    let retentions = topics.filter_map(|(queue, name, topic)| {
        let id = TopicId { queue: queue.clone(), topic: name.clone() };
        let (old, new) = (before.topic(&id)?.limits.retention_ms, topic.limits.retention_ms?);
        old.is_none_or(|old| new < old).then_some((topic.id, Effect::ShorterRetention(id, Millis(new))))
    });
    let buckets = after.stores().flat_map(|store| store.buckets.iter().map(move |(name, bucket)| (&store.id, name, bucket)));
    let ttls = buckets.filter_map(|(store, name, bucket)| {
        let id = BucketId { store: store.clone(), bucket: name.clone() };
        let ttl = bucket.limits.ttl_ms;
        (before.bucket(&id)?.limits.ttl_ms != ttl).then_some((bucket.id, Effect::OtherTtl(id, ttl.map(Millis))))
    });
    consumers.chain(retentions).chain(ttls).map(|(id, effect)| DataChange { id, effect }).collect()
}

fn consumer_changes(before: &State, after: &State, parsed: ParseRevision<'_>, apps: &[AppId]) -> BTreeMap<TopicId, ConsumerChange> {
    let mut changes: BTreeMap<TopicId, ConsumerChange> = BTreeMap::new();
    for app in apps.iter().filter(|app| before.queues().any(|queue| queue.id.namespace == app.namespace)) {
        let [old, new] = [before, after].map(|state| state.app(app).filter(|record| !record.is_deleting));
        let lasting = new.and_then(lasting_revision);
        if old.and_then(lasting_revision) == lasting {
            continue;
        }
        let old = triggers(before, parsed, app, old.into_iter().flat_map(consuming_revisions).flatten());
        let new = triggers(after, parsed, app, lasting.into_iter());
        for (topic, consumer) in old.difference(&new) {
            changes.entry(topic.clone()).or_default().removed.insert(consumer.clone(), app.clone());
        }
        for (topic, consumer) in new.difference(&old) {
            changes.entry(topic.clone()).or_default().added.insert(consumer.clone(), app.clone());
        }
    }
    changes
}

/// E0433 for each link that `after` moves to another Store while its component runs.
pub fn moved_link_warnings(after: &State, id: &AppId) -> Vec<(Cause, Problem)> {
    let Some((app, serving)) = after.app(id).and_then(|app| Some((app, app.serving?))) else { return Vec::new() };
    let warning = |MovedLink { component, link, from, to }: MovedLink<'_>| {
        let (writer, within) = (format!("{}/{component}", id.name), id.namespace.within());
        let message = format!(
            "the Store `{to}` misses what {serving} of `{writer}` writes to `{from}` until the switch, and the release has no trial and no watch"
        );
        let help = format!(
            "to lose no write, stop it and copy the keys first:   shoal scale {writer}=0{within}; shoal store copy {from} {to}{within}"
        );
        let problem = Problem::new(Code::E0433, message).at(format!("spec.components.{component}.links.store.{link}.to")).help(help);
        (Cause::App(id.clone()), problem.label(LOSES_DATA))
    };
    cutover::moved_links(after, app).filter(|link| cutover::is_running(after, app, link.component)).map(warning).collect()
}

/// E0433 for each directory of a Volume that the program of `id` has in `before`, and that another directory replaces in `after`.
pub fn moved_mount_warnings(before: &State, after: &State, parsed: ParseRevision<'_>, id: &AppId) -> Vec<(Cause, Problem)> {
    let apps = before.app(id).zip(after.app(id)).filter(|(old, new)| old.wanted != new.wanted).and_then(|(old, new)| {
        let old = before.revision(id, old.serving.filter(|_| !before.is_job(old)).unwrap_or(old.wanted))?;
        (!old.frozen.volumes().is_empty()).then(|| parsed(old).zip(parsed(after.revision(id, new.wanted)?)))?
    });
    let Some((old, new)) = apps else { return Vec::new() };
    let mut warnings = Vec::new();
    for (name, earlier) in old.spec.components.iter().filter_map(|(name, one)| Some((name, one.volume.as_ref()?))) {
        let mounts = || new.spec.components.iter().filter_map(|(name, one)| Some((name, one.volume.as_ref()?)));
        // A renamed component is known by its Volume.
        let successor = mounts().find(|(other, _)| *other == name).or_else(|| mounts().find(|(_, mount)| mount.to == earlier.to));
        let Some((name, later)) = successor else { continue };
        let field = if new.spec.job.is_some() { "spec.volume".to_owned() } else { format!("spec.components.{name}.volume") };
        for (key, path, other) in replaced_directories(earlier, later) {
            let (from, to) = (format!("{}:/{key}", earlier.to), format!("{}:/{other}", later.to));
            let message =
                format!("`{}/{name}` gets the directory {to} in place of {from}, and no longer finds its files in {path}", id.name);
            let help = format!(
                "`to` and the key in `paths` name the directory, so keep both; the files stay:   shoal volume ls {from}{}",
                id.namespace.within()
            );
            warnings.push((Cause::App(id.clone()), Problem::new(Code::E0433, message).at(field.clone()).help(help).label(LOSES_DATA)));
        }
    }
    warnings
}

/// The keys and paths of `earlier`, each with the key of `later` that takes its place. A directory that only moves keeps its files,
/// and a program notices a mount that is only removed.
fn replaced_directories<'a>(earlier: &'a VolumeMount, later: &'a VolumeMount) -> impl Iterator<Item = (&'a Name, &'a String, &'a Name)> {
    let is_in_both = move |key: &Name| earlier.to == later.to && earlier.paths.contains_key(key) && later.paths.contains_key(key);
    earlier.paths.iter().filter_map(move |(key, path)| {
        let at_path = later.paths.iter().find(|(_, other)| *other == path).map(|(key, _)| key);
        let other = at_path.or_else(|| later.paths.keys().find(|other| !is_in_both(key) && !is_in_both(other)))?;
        (other != key || earlier.to != later.to).then_some((key, path, other))
    })
}

/// The topics that `revisions` of `app` consume, each with its consumer.
fn triggers(
    state: &State,
    parsed: ParseRevision<'_>,
    app: &AppId,
    revisions: impl Iterator<Item = RevisionNumber>,
) -> BTreeSet<(TopicId, String)> {
    let mut found = BTreeSet::new();
    for spec in revisions.filter_map(|number| state.revision(app, number)).filter_map(parsed) {
        for (name, component) in &spec.spec.components {
            let topic = component.message_trigger().map(|trigger| TopicId::new(&app.namespace, &trigger.from, &trigger.topic));
            found.extend(topic.map(|topic| (topic, consumer_name(&app.component(name.clone())))));
        }
    }
    found
}

impl DataChange {
    /// The retention, if the change is a shorter one.
    pub fn retention_ms(&self) -> Option<u64> {
        if let Effect::ShorterRetention(_, retention) = self.effect { Some(retention.0) } else { None }
    }

    /// E0433 with the number of messages or keys, if there are any. `storage` is none while no majority answers, and the number is unknown.
    pub fn warnings(&self, storage: Option<&Storage>, now: Timestamp) -> Vec<(Cause, Problem)> {
        let outlived = storage.zip(self.retention_ms()).map(|(storage, retention_ms)| {
            let is_lost =
                |at: Timestamp, due: Option<Timestamp>| at.0.saturating_add(retention_ms) <= due.map_or(now, |due| due.max(now)).0;
            storage.messages(self.id, 0).filter(|(_, one)| is_lost(one.at, one.due)).count() as u64
        });
        self.warnings_by(storage.map(|storage| storage as &dyn Contents), outlived)
    }

    /// As [`Self::warnings`], wherever the data is kept. `outlived` counts the messages that [`Self::retention_ms`] deletes.
    pub fn warnings_by(&self, storage: Option<&dyn Contents>, outlived: Option<u64>) -> Vec<(Cause, Problem)> {
        match &self.effect {
            Effect::Consumers(topic, change) => change.warnings(topic, storage.map(|storage| Backlogs::of(storage, self.id))),
            Effect::ShorterRetention(topic, retention) => {
                let count = outlived;
                let message = format!("`retention: {retention}` deletes {} of the topic `{topic}`", counted(count, "message"));
                let help = "they are older than that, or delayed beyond it; to keep them, let the consumers handle them first";
                let problem = Problem::new(Code::E0433, message).at(format!("spec.topics.{}.retention", topic.topic)).help(help);
                (count != Some(0))
                    .then(|| (Cause::Object(DataKind::Queue, topic.queue.clone()), problem.label(LOSES_DATA)))
                    .into_iter()
                    .collect()
            }
            Effect::OtherTtl(bucket, ttl) => {
                let count = storage.map(|storage| storage.usage(self.id).keys);
                let change = ttl.map_or_else(|| "removing `ttl`".to_owned(), |ttl| format!("`ttl: {ttl}`"));
                let message = format!("{change} does not change the expiry of {} that the bucket `{bucket}` holds", counted(count, "key"));
                let help = format!(
                    "a key expires by the `ttl` with which it was set, or never; set them again, or delete them:   shoal store rm {bucket} --all{}",
                    bucket.store.namespace.within()
                );
                let problem = Problem::new(Code::E0433, message).at(format!("spec.buckets.{}", bucket.bucket)).help(help);
                (count != Some(0)).then(|| (Cause::Object(DataKind::Store, bucket.store.clone()), problem)).into_iter().collect()
            }
        }
    }
}

/// The messages of a topic, and how many of them each consumer has not handled.
struct Backlogs {
    held: u64,
    pending: BTreeMap<String, u64>,
}

impl Backlogs {
    fn of(storage: &dyn Contents, topic: u64) -> Self {
        let stats = storage.topic_stats(topic, Timestamp::default());
        Self { held: stats.messages, pending: stats.consumers.into_iter().map(|(name, one)| (name, one.lag + one.delayed)).collect() }
    }
}

impl ConsumerChange {
    fn warnings(&self, topic: &TopicId, backlogs: Option<Backlogs>) -> Vec<(Cause, Problem)> {
        let backlogs = backlogs.as_ref();
        let mut warnings = Vec::new();
        // A topic without a consumer keeps its messages for the next one.
        let keeps_one =
            !self.added.is_empty() || backlogs.is_none_or(|all| all.pending.keys().any(|name| !self.removed.contains_key(name)));
        for (consumer, app) in self.removed.iter().filter(|_| keeps_one) {
            let count = backlogs.map(|all| all.pending.get(consumer).copied().unwrap_or(0));
            let mut problem = dropped_backlog(topic, consumer, count);
            if let Some(successor) = self.added.keys().next() {
                problem.message += &format!("; the new consumer `{successor}` gets them");
                problem.label.clear();
                problem.help = format!("retry its failed messages and dead letters with   shoal queue retry TOPIC --to {successor}");
            }
            warnings.extend((count != Some(0)).then(|| (Cause::App(app.clone()), problem)));
        }
        let may_repeat = !self.removed.is_empty() || backlogs.is_none_or(|all| all.held > 0 && !all.pending.is_empty());
        for (consumer, app) in self.added.iter().filter(|_| may_repeat) {
            let held = counted(backlogs.map(|all| all.held), "message");
            let mut message = format!("the new consumer `{consumer}` starts with {held} that the topic `{topic}` holds");
            // The consumer that it may replace, also one of an app that is deleted later.
            let earlier =
                backlogs.iter().flat_map(|all| all.pending.iter().map(|(name, pending)| (all.held.saturating_sub(*pending), name)));
            if let Some((handled @ 1.., name)) =
                earlier.filter(|(_, name)| self.removed.is_empty() || self.removed.contains_key(*name)).max()
            {
                message += &format!(", also {handled} that `{name}` has handled");
            }
            if let Some(replaced) = self.removed.keys().next() {
                message += &format!("; until the rollout ends, `{replaced}` gets messages too");
            }
            let help = format!(
                "a consumer is identified by its name; for a rename without redeliveries, pause the publishers and let the topic drain:   shoal queue ls{}",
                topic.queue.namespace.within()
            );
            warnings.push((Cause::App(app.clone()), Problem::new(Code::E0433, message).at("spec.components").help(help)));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use model::manifest::{Document, parse};
    use state::command::{Change, CommandV1, DeleteApp};
    use storage::{
        command::{Batch, Command, Operation, Session, Write},
        queue::{NewMessage, Settlement},
    };

    use super::*;
    use crate::{
        admission::{store_access, stores},
        views::{
            app_cache::AppCache,
            fixture::{self, deploy, user_command},
        },
    };

    const CONSUMES: &str = "triggers: {messages: {from: shop, topic: orders}}";

    fn put(kind: &str, spec: &str) -> CommandV1 {
        let text = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: shop}}, spec: {spec}}}");
        user_command(match &parse(&text, "data.yaml", &Default::default()).unwrap()[..] {
            [Document::Queue(queue)] => Change::PutQueue(stores::put_queue(queue)),
            [Document::Store(store)] => Change::PutStore(stores::put_store(store)),
            other => panic!("{other:?}"),
        })
    }

    fn delete(app: &str) -> CommandV1 {
        user_command(Change::DeleteApp(DeleteApp { app: app.parse().unwrap() }))
    }

    /// `orders` holds 5 messages from the time 0, one of them delayed by a minute. `mail` has handled them, `stats` has not. `carts` has a key.
    fn cluster() -> (State, Storage) {
        let mut state = fixture::founded();
        let objects =
            [put("Queue", "{topics: {orders: {retention: 1h}, other: {}}}"), put("Store", "{buckets: {carts: {ttl: 1h}, empty: {}}}")];
        objects
            .into_iter()
            .chain(["mail", "stats"].map(|name| deploy(name, CONSUMES)))
            .for_each(|command| fixture::apply(&mut state, command));
        let namespace = model::id::Name::default_namespace();
        let topic = store_access::topic_settings(&state, &TopicId::parse("shop/orders", &namespace).unwrap()).unwrap();
        let bucket = store_access::bucket_settings(&state, &BucketId::parse("shop/carts", &namespace).unwrap()).unwrap();
        let publish = |delay_ms| Operation::Publish { topic, message: NewMessage { delay_ms, ..NewMessage::default() } };
        let done = |name: &str, id| Operation::Settle {
            topic: topic.id,
            consumer: name.to_owned(),
            id,
            settlement: Settlement::Done,
            dead_letter: None,
        };
        let operations = [0, 0, 0, 0, 0, 0, 60_000].map(publish).into_iter().chain((1..=7).map(|id| done("mail/web", id)));
        let operations = operations
            .chain([1, 2].map(|id| done("stats/web", id)))
            .chain([Operation::Write { bucket, writes: vec![Write::set("a", "")] }]);
        let mut storage = Storage::default();
        storage.apply(&Command::ConfigureTopic { topic, consumers: ["mail/web".to_owned(), "stats/web".to_owned()].into(), as_of: 1 });
        let batch = Batch { session: Session { id: [1; 16], sequence: 1 }, operations: (0..).zip(operations).collect() };
        storage.apply(&Command::Batch { at: Timestamp(0), batch });
        (state, storage)
    }

    /// The warnings about `commands` at the time of 10 s.
    fn check(commands: Vec<CommandV1>, has_majority: bool, expected: &[&str]) {
        let (before, storage) = cluster();
        let mut after = before.clone();
        commands.into_iter().for_each(|command| fixture::apply(&mut after, command));
        let cache = AppCache::default();
        let apps = ["mail", "stats", "new"].map(|name| name.parse().unwrap());
        let changes = between(&before, &after, &|revision| cache.get(revision), &apps);
        let warnings = changes.iter().flat_map(|change| change.warnings(has_majority.then_some(&storage), Timestamp(10_000)));
        assert_eq!(warnings.map(|(_, problem)| problem.message).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn counts_what_a_removed_consumer_leaves() {
        let dropped = "removing the consumer `stats/web` drops 5 messages of the topic `shop/orders` that it has not handled";
        check(vec![delete("stats")], true, &[dropped]);
        check(vec![deploy("stats", "env: {}")], true, &[dropped]);
        check(vec![deploy("stats", &CONSUMES.replace("orders", "other"))], true, &[dropped]);
        check(vec![delete("stats")], false, &[&dropped.replace('5', "an unknown number of")]);
        check(vec![delete("mail")], true, &[]);
        check(vec![delete("mail"), delete("stats")], true, &[]);
        check(vec![deploy("stats", &format!("{CONSUMES}, env: {{A: b}}"))], false, &[]);
    }

    #[test]
    fn a_directory_of_a_volume_is_lost_only_if_another_takes_its_place() {
        let mount = |text: &str| {
            let (to, paths) = text.split_once(' ').unwrap();
            let paths = paths.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, path)| (key.parse().unwrap(), path.to_owned()));
            VolumeMount { to: to.parse().unwrap(), paths: paths.collect() }
        };
        for (later, expected) in [
            ("v a=/a b=/b c=/c", ""),
            ("v a=/moved b=/b", ""),
            ("v a=/a", ""),
            ("v c=/a b=/b", "a>c"),
            ("v c=/c b=/b", "a>c"),
            ("v a=/b b=/a", "a>b b>a"),
            ("other a=/a b=/b", "a>a b>b"),
        ] {
            let mounts = ["v a=/a b=/b", later].map(mount);
            let found: Vec<_> = replaced_directories(&mounts[0], &mounts[1]).map(|(key, _, other)| format!("{key}>{other}")).collect();
            assert_eq!(found.join(" "), expected, "{later}");
        }
    }

    #[test]
    fn counts_what_a_new_consumer_repeats() {
        let starts = "the new consumer `new/web` starts with 5 messages that the topic `shop/orders` holds";
        let repeats = format!("{starts}, also 5 that `mail/web` has handled");
        let beside = |text: &str, old: &str| format!("{text}; until the rollout ends, `{old}` gets messages too");
        check(vec![delete("mail"), deploy("new", CONSUMES)], true, &[&beside(&repeats, "mail/web")]);
        check(vec![deploy("new", CONSUMES)], true, &[&repeats]);
        let handed_over = "removing the consumer `stats/web` drops 5 messages of the topic `shop/orders` that it has not handled; \
                           the new consumer `new/web` gets them";
        check(vec![delete("stats"), deploy("new", CONSUMES)], true, &[handed_over, &beside(starts, "stats/web")]);
        check(vec![deploy("new", &CONSUMES.replace("orders", "other"))], true, &[]);
    }

    #[test]
    fn counts_what_a_retention_deletes_and_a_ttl_misses() {
        let queue = |orders: &str| vec![put("Queue", &format!("{{topics: {{orders: {orders}, other: {{retention: 1s}}}}}}"))];
        check(queue("{retention: 10s}"), true, &["`retention: 10s` deletes 5 messages of the topic `shop/orders`"]);
        check(queue("{retention: 30s}"), true, &["`retention: 30s` deletes 1 message of the topic `shop/orders`"]);
        check(queue("{retention: 2m}"), true, &[]);
        check(queue("{}"), true, &[]);
        let store = |carts: &str| vec![put("Store", &format!("{{buckets: {{carts: {carts}, empty: {{ttl: 1s}}}}}}"))];
        check(store("{ttl: 2s}"), true, &["`ttl: 2s` does not change the expiry of 1 key that the bucket `shop/carts` holds"]);
        check(store("{}"), true, &["removing `ttl` does not change the expiry of 1 key that the bucket `shop/carts` holds"]);
        check(store("{ttl: 1h, maxBytes: 1Mi}"), true, &[]);
    }
}
