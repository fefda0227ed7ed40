//! `shoal queue`: lists topics with their lag, and shows, publishes, retries and deletes messages.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use api::v1::{MessageQuery, PublishRequest, RetryRequest};
use clap::{Args, Subcommand};
use data_encoding::BASE64;
use model::{data_parts::counted, queue::TopicId};
use storage::limits::{BODY_BYTES_MAX, WRITES_MAX};

use super::{announce, provider_check, queue_objects, store::read_input};
use crate::{
    commands::output_args::ListOutputArgs,
    failure::{Exit, Failure, Outcome},
    input::confirm::require_confirmation,
    output::{
        age::{self, parse_span},
        format::{Listing, values},
        queues as views,
        views::TableShape,
    },
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct QueueArgs {
    #[command(subcommand)]
    what: QueueCommand,
}

const EXAMPLES: &str = "A Queue is created by `shoal apply`; `shoal explain queue` shows its fields.

Examples:
  shoal queue ls                                   all topics, their consumers and the lag
  shoal queue publish shop/orders '{\"order\": 7}' --delay 30s
  shoal queue peek shop/orders --failed            what failed, and why
  shoal queue retry shop/orders                    deliver the failed messages again
  shoal queue purge shop/orders --failed";

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// List topics with their consumers.
    #[command(visible_alias = "list")]
    Ls {
        /// Only the topics of this queue.
        queue: Option<String>,
        /// All namespaces.
        #[arg(short = 'A', long, conflicts_with = "queue")]
        all_namespaces: bool,
        #[command(flatten)]
        output: ListOutputArgs,
    },
    /// Show the oldest messages of a topic, without removing them; `-o json` includes the full bodies.
    Peek {
        #[arg(value_name = "QUEUE/TOPIC")]
        topic: String,
        /// The maximum number of messages to show.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        /// Only messages after this id.
        #[arg(long, value_name = "ID")]
        after: Option<u64>,
        /// Show the failed messages that the topic keeps.
        #[arg(long)]
        failed: bool,
        #[command(flatten)]
        output: ListOutputArgs,
    },
    /// Publish a message.
    #[command(visible_alias = "send")]
    Publish(PublishArgs),
    /// Redeliver failed messages or dead letters to the components that failed to process them.
    Retry {
        /// The topic that holds them.
        #[arg(value_name = "QUEUE/TOPIC")]
        topic: String,
        /// The messages [default: all].
        #[arg(value_name = "ID")]
        ids: Vec<u64>,
        /// Deliver them to this consumer instead, such as the successor of a renamed component.
        #[arg(long, value_name = "APP/COMPONENT")]
        to: Option<String>,
    },
    /// Delete all messages of a topic, including the failed ones.
    Purge {
        #[arg(value_name = "QUEUE/TOPIC")]
        topic: String,
        /// Delete only the failed messages.
        #[arg(long)]
        failed: bool,
        /// Do not ask for confirmation; required without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct PublishArgs {
    #[arg(value_name = "QUEUE/TOPIC")]
    topic: String,
    /// The body [default: standard input, byte for byte].
    #[arg(allow_negative_numbers = true)]
    body: Option<String>,
    /// Read the body from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "body")]
    from_file: Option<PathBuf>,
    /// [default: application/json for JSON, else text/plain or application/octet-stream]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Deliver it after this time.
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    delay: Option<Duration>,
    /// An idempotency key: a message with the same key is dropped for two minutes.
    #[arg(long)]
    key: Option<String>,
}

impl QueueArgs {
    pub fn is_non_mutating(&self) -> bool {
        matches!(self.what, QueueCommand::Ls { .. } | QueueCommand::Peek { .. })
    }
}

pub async fn run(args: QueueArgs, session: &Session) -> Outcome {
    match args.what {
        QueueCommand::Ls { queue, all_namespaces, output } => list(queue.as_deref(), all_namespaces, &output, session).await,
        QueueCommand::Peek { topic, limit, after, failed, output } => {
            let query = MessageQuery { after, limit: None, failed: failed.then_some(true) };
            peek(&parse_topic(&topic, session)?, query, limit, &output, session).await
        }
        QueueCommand::Publish(args) => publish(args, session).await,
        QueueCommand::Retry { topic, ids, to } => retry(&parse_topic(&topic, session)?, ids, to, session).await,
        QueueCommand::Purge { topic, failed, yes } => purge(&parse_topic(&topic, session)?, failed, yes, session).await,
    }
}

async fn purge(topic: &TopicId, only_failed: bool, yes: bool, session: &Session) -> Outcome {
    let noun = if only_failed { "failed message" } else { "message" };
    let topics = async { Ok(session.client().await?.queue(&topic.queue).await?.topics) };
    let topics = announce::look_up(topics, yes, &session.terminal).await?;
    if let Some(known) = topics.iter().find(|known| known.name == topic.topic) {
        let held = if only_failed { known.failed_messages() } else { known.all_messages() };
        if held != Some(0) {
            session.terminal.eprint(format!("{topic} holds {}", counted(held, noun)));
        }
    }
    let question = format!("Delete all {noun}s of {topic}?");
    require_confirmation(&session.terminal, yes, &format!("the {noun}s of {topic} are not deleted"), &question)?;
    let client = session.client().await?;
    let deleted = if only_failed { client.purge_failed_messages(topic).await? } else { client.purge_topic(topic).await? };
    session.terminal.print(format!("{topic}: {} deleted", counted(Some(deleted.messages), noun)));
    Ok(Exit::Done)
}

async fn list(queue: Option<&str>, all_namespaces: bool, output: &ListOutputArgs, session: &Session) -> Outcome {
    let queues = match queue {
        Some(name) => vec![queue_objects::find(name, session).await?],
        None => session.client().await?.queues((!all_namespaces).then(|| session.namespace()).as_ref()).await?.items,
    };
    let topics = queues.iter().flat_map(|queue| queue.topics.iter().map(move |topic| (queue, topic)));
    let (names, objects) = topics
        .map(|(queue, topic)| {
            let mut object = serde_json::json!(topic);
            object["queue"] = queue.name.as_str().into();
            object["namespace"] = queue.namespace.as_str().into();
            (format!("{}/{}", queue.name, topic.name), object)
        })
        .unzip();
    provider_check::note_trouble(queues.iter().filter_map(|queue| queue.provider.as_ref()).collect(), session).await;
    let table = views::topics(&queues, TableShape { namespaces: all_namespaces, ..output.shape() });
    output.print(&Listing { table, objects, names, single: false }, "no queues; `shoal explain queue` shows how to declare one", session)
}

async fn peek(topic: &TopicId, mut query: MessageQuery, limit: u32, output: &ListOutputArgs, session: &Session) -> Outcome {
    let mut items = Vec::new();
    let mut more = true;
    while more && items.len() < limit as usize {
        query.limit = Some(limit - items.len() as u32);
        let page = session.client().await?.topic_messages(topic, &query).await?;
        query.after = page.items.last().map(|message| message.id);
        more = page.more;
        items.extend(page.items);
    }
    let names = items.iter().map(|message| message.id.to_string()).collect();
    let listing = Listing { table: views::messages(&items, age::now()), objects: values(&items), names, single: false };
    let (noun, flag) = if query.failed.is_some() { ("failed messages", " --failed") } else { ("messages", "") };
    let exit = output.print(&listing, &format!("no {noun} in {topic}"), session)?;
    if let Some(after) = query.after.filter(|_| more) {
        session
            .terminal
            .hint(format!("there are more:   shoal queue peek {topic}{flag} --after {after}{}", topic.queue.namespace.within()));
    }
    Ok(exit)
}

async fn publish(args: PublishArgs, session: &Session) -> Outcome {
    let topic = parse_topic(&args.topic, session)?;
    let body = read_input(("body", BODY_BYTES_MAX), args.body.as_deref(), args.from_file.as_deref())?;
    let guessed = match str::from_utf8(&body) {
        Ok(text) if serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() => "application/json",
        Ok(_) => "text/plain; charset=utf-8",
        Err(_) => "application/octet-stream",
    };
    let request = PublishRequest {
        body: None,
        body_base64: Some(BASE64.encode(&body)),
        headers: BTreeMap::from([("content-type".to_owned(), args.content_type.unwrap_or_else(|| guessed.to_owned()))]),
        delay_ms: args.delay.map_or(0, |delay| age::millis(delay).0),
        key: args.key.clone(),
    };
    let answer = session.client().await?.publish(&topic, &request).await?;
    let what = if answer.duplicate && args.key.is_some() { "has this key already; nothing was published" } else { "published" };
    session.terminal.print(format!("{topic}: message {} {what}", answer.id));
    Ok(Exit::Done)
}

async fn retry(topic: &TopicId, mut ids: Vec<u64>, to: Option<String>, session: &Session) -> Outcome {
    let client = session.client().await?;
    // Listed first: a message that fails again at once must not be retried for ever.
    if ids.is_empty() {
        ids = retryable_ids(topic, session).await?;
    }
    if !ids.is_empty() {
        session.terminal.eprint(format!("{topic}: {} to be delivered again", messages(ids.len() as u64)));
    }
    let mut moved = 0;
    for ids in ids.chunks(WRITES_MAX) {
        moved += client.retry_messages(topic, &RetryRequest { ids: ids.to_vec(), to: to.clone() }).await?.messages;
    }
    session.terminal.print(format!("{topic}: {} requeued", messages(moved)));
    match (ids.len() as u64).saturating_sub(moved) {
        0 => Ok(Exit::Done),
        left => {
            let help = "if the original topic is full, repeat the command when its consumers have caught up; if it no longer has the consumer, name another one with --to APP/COMPONENT; only dead letters and failed messages can be requeued";
            Err(Failure::new(Exit::Error, format!("{} of {topic} could not be requeued", messages(left)), help))
        }
    }
}

/// The failed messages and the dead letters in `topic`.
async fn retryable_ids(topic: &TopicId, session: &Session) -> Result<Vec<u64>, Failure> {
    let client = session.client().await?;
    let has_failed = client.queue(&topic.queue).await?.topics.iter().any(|known| known.name == topic.topic && known.failed.is_some());
    let mut ids = Vec::new();
    for failed in [None].into_iter().chain(has_failed.then_some(Some(true))) {
        let (mut query, mut more) = (MessageQuery { failed, ..MessageQuery::default() }, true);
        while more {
            let page = client.topic_messages(topic, &query).await?;
            ids.extend(page.items.iter().filter(|message| message.dead_letter.is_some()).map(|message| message.id));
            (query.after, more) = (page.items.last().map(|message| message.id), page.more);
        }
    }
    Ok(ids)
}

fn messages(count: u64) -> String {
    counted(Some(count), "message")
}

fn parse_topic(text: &str, session: &Session) -> Result<TopicId, Failure> {
    TopicId::parse(text, &session.namespace()).map_err(|error| Failure::usage(error.to_string(), "`shoal queue ls` lists the topics"))
}
