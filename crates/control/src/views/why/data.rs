//! `shoal why` for the Stores, Queues and Volumes that an app uses: a missing majority or database, a lack of space, lag and failed messages.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::{WhyAnswer, WhyState, WhyStep};
use model::{
    Code,
    data_parts::{DataKind, Part, used_parts},
    id::{ComponentId, Timestamp},
    queue::{MessageTrigger, TopicId},
};
use state::State;
use storage::{Contents, StoreError};

use super::{WhySubject, step};
use crate::views::{
    health::messages::{TopicCounts, counted, failed_messages},
    state_view::StateView,
    subscriptions::{self, consumer_name},
};

/// A bucket or topic is reported from this share of its `maxBytes`.
const FULL_PERCENT_MIN: u64 = 90;

/// What the components of a subject use.
#[derive(Debug, Default)]
pub struct UsedData {
    parts: BTreeSet<Part>,
    triggers: Vec<(ComponentId, MessageTrigger)>,
    /// The declared consumers of all topics, by id.
    consumers: BTreeMap<u64, BTreeSet<String>>,
}

impl UsedData {
    /// Of the revision that has the traffic. None if it uses no Store and no Queue.
    pub fn of(state_view: &StateView, subject: &WhySubject) -> Option<Self> {
        let state = &state_view.state;
        let app = state_view.apps.get(state.revision(&subject.app, state.app(&subject.app)?.serving?)?)?;
        let mut used = Self::default();
        for (name, component) in &app.spec.components {
            if subject.component.as_ref().is_none_or(|asked| asked == name) {
                used.parts.extend(used_parts(component, &subject.app.namespace).into_iter().map(|(part, _)| part));
                used.triggers.extend(component.message_trigger().map(|trigger| (subject.app.component(name.clone()), trigger.clone())));
            }
        }
        let topics = subscriptions::of_all_topics(state, &|revision| state_view.apps.get(revision));
        used.consumers = topics.iter().map(|topic| (topic.settings.id, topic.names())).collect();
        (!used.parts.is_empty()).then_some(used)
    }

    /// The ids of the buckets and topics.
    pub fn ids(&self, state: &State) -> Vec<u64> {
        self.parts.iter().filter_map(|part| crate::admission::stores::id_of(part, state)).collect()
    }

    /// Adds the steps to `answer`. `storage` is the current data, or why it cannot be read.
    pub fn explain(&self, answer: &mut WhyAnswer, state: &State, storage: Result<&dyn Contents, &StoreError>, now: Timestamp) {
        let steps: Vec<WhyStep> = match storage {
            Ok(storage) => {
                let full = self.parts.iter().filter_map(|part| nearly_full(state, storage, part));
                let missing = self.parts.iter().filter_map(|part| deleted(state, part));
                missing
                    .chain(full)
                    .chain(self.parts.iter().filter_map(|part| self.unknown_backlog(state, storage, part, now)))
                    .chain(self.triggers.iter().flat_map(|(id, trigger)| messages(state, storage, id, trigger, now)))
                    .collect()
            }
            Err(error @ (StoreError::Provider(_) | StoreError::NotOwner(_))) => {
                vec![WhyStep {
                    code: Some(error.code().into()),
                    help: Some(error.help()),
                    ..step("storage", WhyState::Blocks, error.to_string())
                }]
            }
            Err(reason) => {
                let has_volume = self.parts.iter().any(|part| part.kind == DataKind::Volume);
                let kinds = if has_volume { "Stores, Queues and Volumes" } else { "Stores and Queues" };
                let found = step("storage", WhyState::Blocks, format!("its {kinds} do not answer: {reason}"));
                let help = "they need a majority of the servers: `shoal get nodes` shows which are missing".to_owned();
                vec![WhyStep { code: Some(Code::E0422.into()), help: Some(help), ..found }]
            }
        };
        if let Some(problem) = steps.iter().find(|step| step.state != WhyState::Passes).filter(|_| answer.works) {
            answer.works = problem.state != WhyState::Blocks;
            answer.verdict = format!("{}; {}", answer.verdict, problem.text);
        }
        answer.steps.extend(steps);
    }

    /// It keeps every new message too, so that its consumer misses none when it returns.
    fn unknown_backlog(&self, state: &State, storage: &dyn Contents, part: &Part, now: Timestamp) -> Option<WhyStep> {
        let (id, declared) = self.consumers.get_key_value(&crate::admission::stores::id_of(part, state)?)?;
        let (name, own) =
            storage.topic_stats(*id, now).consumers.into_iter().find(|(name, own)| own.lag > 0 && !declared.contains(name))?;
        let text = format!("the {part} is filling up: it keeps {} for `{name}`, which no app declares", counted(own.lag));
        let help = "apply that consumer again, or discard its backlog:   shoal store unknown".to_owned();
        Some(WhyStep { help: Some(help), ..step("storage", WhyState::Warns, text) })
    }
}

/// A rollback may return to a revision whose bucket or topic was deleted during the watch.
fn deleted(state: &State, part: &Part) -> Option<WhyStep> {
    crate::admission::stores::id_of(part, state).is_none().then(|| WhyStep {
        code: Some(Code::E0402.into()),
        help: Some("declare it again, or apply the app with another link".to_owned()),
        ..step("storage", WhyState::Blocks, format!("it uses the {part}, which does not exist"))
    })
}

fn nearly_full(state: &State, storage: &dyn Contents, part: &Part) -> Option<WhyStep> {
    let max_bytes = *crate::admission::stores::parts(part.kind, state, &part.object)?.get(&part.name)?;
    let id = crate::admission::stores::id_of(part, state)?;
    // Failed messages take no room from a publisher.
    let bytes = if part.kind == DataKind::Queue { storage.topic_stats(id, Timestamp::default()).bytes } else { storage.usage(id).bytes };
    let percent = (100 * bytes).checked_div(max_bytes.0)?;
    let result = if part.kind == DataKind::Volume { "fail with ENOSPC" } else { "get 507" };
    let text = format!("the {part} is {percent} % full: writes that do not fit {result}");
    let help = format!("raise its `maxBytes` of {max_bytes}, or delete {}", part.kind.words()[2]);
    (percent >= FULL_PERCENT_MIN).then(|| WhyStep { help: Some(help), ..step("storage", WhyState::Warns, text) })
}

/// The lag of the consumer `id`, and the messages that failed for good.
fn messages(state: &State, storage: &dyn Contents, id: &ComponentId, trigger: &MessageTrigger, now: Timestamp) -> Vec<WhyStep> {
    let namespace = &id.app.namespace;
    let Some(consumed) = state.topic(&TopicId::new(namespace, &trigger.from, &trigger.topic)) else { return Vec::new() };
    let stats = storage.topic_stats(consumed.id, now);
    let topic = format!("{}/{}", trigger.from, trigger.topic);
    let own = stats.consumers.get(&consumer_name(id)).copied().unwrap_or_default();
    let text = format!("{id} consumes {topic}: lag {}, {} delayed or waiting for a retry", own.lag, own.delayed);
    let failed = failed_messages(state, namespace, trigger, |topic| Some(TopicCounts::of(storage, topic)));
    let failed = failed.into_iter().map(|one| WhyStep { help: Some(one.help), ..step("messages", WhyState::Warns, one.text) });
    [step("messages", WhyState::Passes, text)].into_iter().chain(failed).collect()
}

#[cfg(test)]
mod tests {
    use state::command::{Change, PutQueue, TopicLimits};
    use storage::{
        Storage,
        command::{Batch, Command, Operation, Session},
        queue::NewMessage,
    };

    use super::*;
    use crate::views::{
        fixture::{deploy, state_view, user_command},
        subscriptions::settings_of,
    };

    #[test]
    fn reports_lag_full_topics_and_a_missing_majority() {
        let id = TopicId::new(&"default".parse().unwrap(), &"shop".parse().unwrap(), &"orders".parse().unwrap());
        let topics = [(id.topic.clone(), TopicLimits { retention_ms: None, max_bytes: 1 << 20 })].into();
        let queue = PutQueue { id: id.queue.clone(), metadata: Default::default(), topics, expected_version: None };
        let trigger = "triggers: {messages: {from: shop, topic: orders}}";
        let view = state_view(&[user_command(Change::PutQueue(queue)), deploy("mail", trigger)]);
        let app = view.apps.get(view.state.revision(&"mail".parse().unwrap(), model::id::RevisionNumber(1)).unwrap()).unwrap();
        let (name, component) = app.spec.components.first_key_value().unwrap();
        let used = UsedData {
            parts: used_parts(component, &id.queue.namespace).into_iter().map(|(part, _)| part).collect(),
            triggers: vec![(app.id().component(name.clone()), component.message_trigger().unwrap().clone())],
            consumers: [(view.state.topic(&id).unwrap().id, ["mail/web".to_owned()].into())].into(),
        };
        let explain = |storage: Result<&dyn Contents, &StoreError>| {
            let mut answer = WhyAnswer { subject: String::new(), works: true, verdict: "runs".to_owned(), steps: vec![], component: None };
            used.explain(&mut answer, &view.state, storage, Timestamp(0));
            (answer.works, answer.verdict, answer.steps.pop().unwrap().text)
        };
        let lag = |lag| format!("mail/web consumes shop/orders: lag {lag}, 0 delayed or waiting for a retry");

        let topic = settings_of(view.state.topic(&id).unwrap());
        let mut storage = Storage::default();
        storage.apply(&Command::ConfigureTopic { topic, consumers: ["mail/web".to_owned()].into(), as_of: 1 });
        assert_eq!(explain(Ok(&storage)), (true, "runs".to_owned(), lag(0)));

        let publish = Operation::Publish { topic, message: NewMessage { body: vec![0; 250_000].into(), ..NewMessage::default() } };
        let operations = (0..4).map(|number| (number, publish.clone())).collect();
        storage.apply(&Command::Batch { at: Timestamp(0), batch: Batch { session: Session { id: [1; 16], sequence: 1 }, operations } });
        let full = "runs; the topic `shop/orders` is 95 % full: writes that do not fit get 507";
        assert_eq!(explain(Ok(&storage)), (true, full.to_owned(), lag(4)));
        let unknown = |storage: &Storage| used.unknown_backlog(&view.state, storage, used.parts.first().unwrap(), Timestamp(0));
        assert!(unknown(&storage).is_none());
        storage.apply(&Command::ConfigureTopic { topic, consumers: ["mail/web".to_owned(), "lost/web".to_owned()].into(), as_of: 2 });
        assert!(unknown(&storage).unwrap().text.contains("keeps 4 messages for `lost/web`"));

        let mut answer = WhyAnswer { subject: String::new(), works: true, verdict: "runs".to_owned(), steps: vec![], component: None };
        used.explain(&mut answer, &state_view(&[]).state, Ok(&storage), Timestamp(0));
        assert_eq!((answer.works, &*answer.verdict), (false, "runs; it uses the topic `shop/orders`, which does not exist"));

        let silent = "its Stores and Queues do not answer: the store is unavailable: no leader";
        assert_eq!(explain(Err(&StoreError::Unavailable("no leader".to_owned()))), (false, format!("runs; {silent}"), silent.to_owned()));
    }
}
