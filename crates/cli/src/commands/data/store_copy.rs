//! `shoal store copy`: lists the keys of buckets, sets them in others, and repeats their changes. Needs nothing but the API for keys, so it works between
//! any two back ends.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use api::{
    client::{Client, ClientError},
    v1::{BucketView, KeyList, KeyQuery, KeyView, StoreView},
};
use clap::Args;
use data_encoding::BASE64;
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use model::{Code, data_parts::counted, id::ObjectId, quantity::Millis, store::BucketId};
use storage::limits::ENTRY_OVERHEAD_BYTES;
use tokio::time::{Instant, sleep};

use super::store_objects;
use crate::{
    failure::{Exit, Failure, Outcome},
    input::confirm::require_confirmation,
    interrupt,
    output::age,
    progress_bar::ProgressBar,
    session::Session,
};

/// Writes under way for one bucket.
const WRITES_AT_ONCE: usize = 16;

/// How long one request waits for changes, and so how long the end of `--follow` may take to begin.
const FOLLOW_WAIT: &str = "1s";

/// How often in a row a copy starts again because the source has forgotten changes.
const RESTARTS_MAX: u32 = 5;

/// How long a copy waits for a database that is away: longer than a restart or a failover.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

const OUTAGE_RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// The store or the bucket to read.
    #[arg(value_name = "OLD[/BUCKET]")]
    from: String,
    /// The destination: a bucket, or a store with buckets of the same names.
    #[arg(value_name = "NEW[/BUCKET]")]
    to: String,
    /// Keep copying changes. Ctrl-C copies the remaining changes and exits.
    #[arg(short, long)]
    follow: bool,
    /// First delete all keys in NEW.
    #[arg(long)]
    replace: bool,
    /// Do not ask before keys are deleted or get a shorter `ttl`; required in those cases without a terminal.
    #[arg(short, long)]
    yes: bool,
}

/// One bucket on its way into another.
struct Transfer<'a> {
    client: &'a Client,
    session: &'a Session,
    from: BucketId,
    to: BucketId,
    /// The revision of the source up to which the changes are copied.
    since: u64,
}

pub async fn run(args: CopyArgs, session: &Session) -> Outcome {
    let (client, terminal) = (session.client().await?, &session.terminal);
    let pairs = pairs(&args, session).await?;
    let mut losses = Vec::new();
    for (from, to) in &pairs {
        losses.extend(losses_of(from, to, args.replace, client).await?);
    }
    if !losses.is_empty() {
        losses.iter().for_each(|loss| terminal.eprint(loss));
        require_confirmation(terminal, args.yes, "nothing was copied", "Continue?")?;
    }
    let mut transfers: Vec<_> = pairs.into_iter().map(|(from, to)| Transfer { client, session, from, to, since: 0 }).collect();
    let (is_following, is_ending) = (Cell::new(false), Cell::new(false));
    let first_signal = interrupt::requested();
    let interrupted = async {
        first_signal.await;
        if is_following.get() {
            // A write that was dropped could arrive after a later one, so the transfers end by themselves.
            is_ending.set(true);
            interrupt::requested().await;
        }
    };
    let copy = async {
        for transfer in &mut transfers {
            if args.replace {
                client.clear_bucket(&transfer.to).await?;
            }
            let keys = transfer.copy().await?;
            terminal.print(format!("{}: {} copied to {}", transfer.from, counted(Some(keys), "key"), transfer.to));
        }
        if args.follow {
            is_following.set(true);
            terminal.eprint(format!("following the changes: stop all writes to {}, then press Ctrl-C", args.from));
            try_join_all(transfers.iter_mut().map(|transfer| transfer.follow(&is_ending))).await?;
        }
        Ok::<(), Failure>(())
    };
    let failure = tokio::select! {
        copied = copy => copied.err(),
        () = interrupted => Some(Failure::new(Exit::Error, "interrupted", "")),
    };
    if let Some(failure) = failure {
        terminal.eprint(failure.render(terminal.err_color));
        return Err(Failure::new(failure.exit, format!("the copy in {} is incomplete", args.to), "copy again with --replace"));
    }
    if args.follow {
        terminal.print(format!("{} has all changes of {}", args.to, args.from));
        terminal.hint(format!("next: change the links from {} to {}, and apply their apps", args.from, args.to));
    }
    Ok(Exit::Done)
}

/// What a copy deletes or shortens. Refuses one that would have to stop halfway.
async fn losses_of(from: &BucketId, to: &BucketId, replace: bool, client: &Client) -> Result<Vec<String>, Failure> {
    let has_keys = !client.keys(to, &KeyQuery { limit: Some(1), ..KeyQuery::default() }).await?.items.is_empty();
    if has_keys && !replace {
        return Err(Failure::new(
            Exit::NotAllowed,
            format!("{to} has keys, and nothing was copied"),
            "to delete them first, add --replace",
        ));
    }
    let (source, target) = (bucket(from, client).await?, bucket(to, client).await?);
    if let Some(bytes) = source.bytes.filter(|bytes| *bytes > target.max_bytes.0) {
        let message = format!("{from} holds {bytes} bytes, more than the `maxBytes` of {to}, and nothing was copied");
        return Err(Failure::new(Exit::NotAllowed, message, format!("raise it from {}", target.max_bytes)));
    }
    let deleted = has_keys
        .then(|| format!("--replace deletes {} of {to}; {from} holds {}", counted(target.keys, "key"), counted(source.keys, "key")));
    let shorter = target.ttl.filter(|ttl| source.ttl.is_none_or(|own| own.0 > ttl.0));
    let expiring = shorter.map(|ttl| format!("{to} has `ttl: {ttl}`, so the keys expire there sooner than in {from}"));
    Ok(deleted.into_iter().chain(expiring).collect())
}

async fn bucket(id: &BucketId, client: &Client) -> Result<BucketView, Failure> {
    let found = client.store(&id.store).await?.buckets.into_iter().find(|bucket| bucket.name == id.bucket);
    found.ok_or_else(|| Failure::new(Exit::NotFound, format!("the bucket `{id}` does not exist"), "`shoal store ls` lists the buckets"))
}

/// Each bucket to read, with the one to write.
async fn pairs(args: &CopyArgs, session: &Session) -> Result<Vec<(BucketId, BucketId)>, Failure> {
    if args.from == args.to || args.from.contains('/') != args.to.contains('/') {
        return Err(Failure::usage("a copy needs two stores, or two buckets", "write OLD NEW, or OLD/BUCKET NEW/BUCKET"));
    }
    if args.from.contains('/') {
        let parse = |text| BucketId::parse(text, &session.namespace()).map_err(|error| Failure::usage(error.to_string(), ""));
        return Ok(vec![(parse(&args.from)?, parse(&args.to)?)]);
    }
    let (from, to) = (store_objects::find(&args.from, session).await?, store_objects::find(&args.to, session).await?);
    let id = |store: &StoreView| ObjectId { namespace: store.namespace.clone(), name: store.name.clone() };
    let mut pairs = Vec::new();
    for name in from.buckets.iter().map(|bucket| &bucket.name) {
        if to.buckets.iter().all(|bucket| bucket.name != *name) {
            let message = format!("the store `{}` has no bucket `{name}`, and nothing was copied", to.name);
            return Err(Failure::new(Exit::NotFound, message, "add it to its manifest, or copy single buckets:   OLD/BUCKET NEW/BUCKET"));
        }
        pairs.push((BucketId { store: id(&from), bucket: name.clone() }, BucketId { store: id(&to), bucket: name.clone() }));
    }
    Ok(pairs)
}

impl Transfer<'_> {
    /// Fills the empty target, and returns how many keys were listed.
    async fn copy(&mut self) -> Result<u64, Failure> {
        let mut restarts = 0;
        loop {
            match self.copy_keys().await {
                Err(failure) if is_compacted(&failure) && restarts < RESTARTS_MAX => self.start_again().await?,
                ended => return Ok(ended?),
            }
            restarts += 1;
        }
    }

    /// Copies the changes after each page: the source remembers only so many deletions.
    async fn copy_keys(&mut self) -> Result<u64, ClientError> {
        let mut query = KeyQuery { values: Some(true), ..KeyQuery::default() };
        let bar = ProgressBar::new(&self.session.terminal, &format!("copying {}", self.from));
        // Only the progress needs the total, so a failure must not end the copy.
        let total = bucket(&self.from, self.client).await.ok().and_then(|bucket| bucket.bytes);
        let (mut keys, mut bytes) = (0, 0);
        loop {
            let page = self.list(&query).await?;
            if query.cursor.is_none() {
                self.since = page.revision;
            }
            keys += page.items.len() as u64;
            bytes += page.items.iter().map(|item| item.key.len() as u64 + item.size.unwrap_or(0) + ENTRY_OVERHEAD_BYTES).sum::<u64>();
            self.write(page.items).await?;
            self.catch_up().await?;
            bar.set(bytes, total);
            query.cursor = page.cursor;
            if query.cursor.is_none() {
                return Ok(keys);
            }
        }
    }

    /// Returns when every change from before `is_ending` is copied.
    async fn follow(&mut self, is_ending: &Cell<bool>) -> Result<(), Failure> {
        loop {
            let is_last = is_ending.get();
            let copied = if is_last { self.catch_up().await } else { self.copy_changes(Some(FOLLOW_WAIT)).await };
            match copied {
                Err(failure) if is_compacted(&failure) => {
                    self.start_again().await?;
                    self.copy().await?;
                }
                copied => copied?,
            }
            if is_last {
                return Ok(());
            }
        }
    }

    async fn start_again(&self) -> Result<(), ClientError> {
        self.session
            .terminal
            .eprint(format!("{} was emptied, or no longer has the history of its deletions: restarting the copy", self.from));
        self.client.clear_bucket(&self.to).await.map(drop)
    }

    /// Copies the changes from before this call.
    async fn catch_up(&mut self) -> Result<(), ClientError> {
        let goal = self.list(&KeyQuery { limit: Some(1), ..KeyQuery::default() }).await?.revision;
        while self.since < goal {
            self.copy_changes(None).await?;
        }
        Ok(())
    }

    async fn copy_changes(&mut self, wait: Option<&str>) -> Result<(), ClientError> {
        let query = KeyQuery { values: Some(true), since: Some(self.since), wait: wait.map(str::to_owned), ..KeyQuery::default() };
        let page = self.list(&query).await?;
        self.write(page.items).await?;
        self.since = page.revision;
        Ok(())
    }

    async fn list(&self, query: &KeyQuery) -> Result<KeyList, ClientError> {
        patiently(|| self.client.keys(&self.from, query)).await
    }

    async fn write(&self, items: Vec<KeyView>) -> Result<(), ClientError> {
        // The last change of each key, so that their order does not matter.
        let items: BTreeMap<String, KeyView> = items.into_iter().map(|item| (item.key.clone(), item)).collect();
        stream::iter(items.into_values())
            .map(async |item| patiently(|| self.write_one(item.clone())).await)
            .buffer_unordered(WRITES_AT_ONCE)
            .try_collect()
            .await
    }

    async fn write_one(&self, item: KeyView) -> Result<(), ClientError> {
        let ttl = item.expires_at_ms.map(|at| Millis(at.saturating_sub(age::now().0)));
        let value = item.value.map(String::into_bytes).or_else(|| BASE64.decode(item.value_base64?.as_bytes()).ok());
        match value.filter(|_| ttl != Some(Millis(0))) {
            Some(value) => self.client.set_key(&self.to, &item.key, value, ttl).await,
            None => match self.client.delete_key(&self.to, &item.key).await {
                Err(error) if error.code() == Code::E0402 => Ok(()),
                ended => ended,
            },
        }
    }
}

/// Repeats a read, or a write that sets what it set before, through an outage.
async fn patiently<A, F: Future<Output = Result<A, ClientError>>>(attempt: impl Fn() -> F) -> Result<A, ClientError> {
    let until = Instant::now() + OUTAGE_MAX;
    loop {
        match attempt().await {
            Err(error) if (error.code() == Code::E0441 || error.code() == Code::E0431) && Instant::now() < until => {
                sleep(OUTAGE_RETRY_PAUSE).await
            }
            ended => return ended,
        }
    }
}

fn is_compacted(error: &ClientError) -> bool {
    error.code() == Code::E0428
}
