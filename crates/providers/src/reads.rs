//! Reads of keys and messages. They take no lock, and each answer is from one snapshot.

use std::time::Duration;

use bytes::Bytes;
use model::id::Timestamp;
use storage::{
    Entry, Item, ListQuery, Page, StoreError,
    limits::{ANSWER_BYTES, PAGE_BYTES, PAGE_ITEMS_MAX, PAGE_SCAN_MAX},
    queue::{Delivery, Message},
};
use tokio::time::{Instant, timeout};
use tokio_postgres::Row;

use crate::{
    database::Database,
    limits::{CALL_MAX, TRANSIT_PER_MIB, WATCH_POLL_EVERY},
    part::{Part, failed_space, of_parts, space},
    statement::{Statement, key, look_up, number, optional_number, signed},
};

/// The version up to which one page examines the changes after `$3`; `$4` is [`PAGE_SCAN_MAX`].
macro_rules! scan_end {
    () => {
        concat!(
            "least((SELECT version FROM shoal.entries WHERE version > $3 AND space = ",
            space!(),
            " ORDER BY version OFFSET $4 LIMIT 1), (SELECT version FROM shoal.tombstones WHERE version > $3 AND space = ",
            space!(),
            " ORDER BY version OFFSET $4 LIMIT 1), (SELECT revision FROM shoal.parts WHERE origin = $1 AND part = $2))"
        )
    };
}

/// Up to `$4` messages of a space with ids above `$3`, with their content until they have `$5` bytes.
macro_rules! message_page {
    ($space:expr) => {
        concat!(
            "SELECT id, CASE WHEN sum(bytes) OVER (ORDER BY id) - bytes < $5 THEN content END AS content \
             FROM (SELECT * FROM shoal.messages WHERE id > $3 AND space = ",
            $space,
            " ORDER BY id LIMIT $4) page ORDER BY id"
        )
    };
}

/// A value is left in the database once those before it fill the answer.
const GET: &str = "SELECT p.owner, e.version, e.expires_at, \
    CASE WHEN sum(octet_length(e.value)) OVER (ORDER BY asked.position) - octet_length(e.value) < $4 THEN e.value END AS value \
    FROM unnest($1, $2, $3) WITH ORDINALITY AS asked (origin, part, key, position) \
    LEFT JOIN shoal.parts p ON p.origin = asked.origin AND p.part = asked.part \
    LEFT JOIN LATERAL (SELECT * FROM shoal.entries WHERE space = p.space AND key BETWEEN asked.key AND asked.key ORDER BY key LIMIT 1) e \
    ON e.expires_at IS NULL OR e.expires_at > shoal.now_ms() ORDER BY asked.position";

const KEYS: &str = concat!(
    "SELECT key, version, expires_at, size, CASE WHEN $6 AND sum(size) OVER (ORDER BY key) - size < $7 THEN value END AS value \
     FROM (SELECT *, octet_length(value)::bigint AS size FROM shoal.entries WHERE key >= $3 AND key < $4 AND space = ",
    space!(),
    " AND (expires_at IS NULL OR expires_at > shoal.now_ms()) ORDER BY key LIMIT $5) page ORDER BY key"
);

const CHANGES: &str = concat!(
    "WITH scan AS MATERIALIZED (SELECT ",
    scan_end!(),
    " AS last) SELECT key, version, expires_at, size, \
     CASE WHEN $8 AND sum(size) OVER (ORDER BY version) - size < $9 THEN value END AS value FROM (\
     (SELECT key, version, expires_at, octet_length(value)::bigint AS size, value FROM shoal.entries \
     WHERE version > $3 AND version <= (SELECT last FROM scan) AND key >= $5 AND key < $6 \
     AND (expires_at IS NULL OR expires_at > shoal.now_ms()) AND space = ",
    space!(),
    " ORDER BY version LIMIT $7) UNION ALL (SELECT key, version, NULL, NULL, NULL FROM shoal.tombstones \
     WHERE version > $3 AND version <= (SELECT last FROM scan) AND key >= $5 AND key < $6 AND space = ",
    space!(),
    " ORDER BY version LIMIT $7) ORDER BY version LIMIT $7) page ORDER BY version"
);

/// Retries first, so that a backlog does not starve them, then the oldest.
const DUE: &str = concat!(
    "SELECT id, (SELECT bytes FROM shoal.messages m WHERE m.space = found.space AND m.id = found.id) AS bytes FROM (\
     (SELECT * FROM shoal.pending WHERE consumer = $3 AND due BETWEEN 1 AND shoal.now_ms() AND id <> ALL($4) AND space = ",
    space!(),
    " ORDER BY due, id LIMIT $5) UNION ALL (SELECT * FROM shoal.pending WHERE consumer = $3 AND due <= 0 AND id <> ALL($4) AND space = ",
    space!(),
    " ORDER BY due, id LIMIT $5)) found ORDER BY due = 0, due, id LIMIT $5"
);

/// For all of these, see the [crate] for their errors.
impl Database {
    /// The entries of the first `keys`, at least one: as many as fill an answer.
    pub async fn get(&self, keys: &[(&Part, &str)]) -> Result<Vec<Result<Option<Entry>, StoreError>>, StoreError> {
        let parts: Vec<&Part> = keys.iter().map(|(part, _)| *part).collect();
        let select = of_parts(GET, &parts).column(keys, |(_, key)| key.as_bytes().to_vec()).with(ANSWER_BYTES as i64);
        let rows = self.call(CALL_MAX).await?.read(vec![select]).await?.rows();
        let entry = |(row, part): (&Row, &&Part)| {
            if row.get::<_, Option<&[u8]>>("owner").is_some() && !self.owns(row) {
                return Some(Err(part.foreign(row)));
            }
            let Some(version) = optional_number(row, "version") else { return Some(Ok(None)) };
            Some(Ok(Some(Entry { value: value(row)?, version, expires_at: optional_number(row, "expires_at").map(Timestamp) })))
        };
        Ok(rows.iter().zip(&parts).map_while(entry).collect())
    }

    /// A page of keys or of changes. Waits up to `wait` while a page of changes would be empty.
    pub async fn list(&self, part: &Part, query: &ListQuery, wait: Duration) -> Result<Page, StoreError> {
        let until = Instant::now() + wait;
        let (mut query, mut changes) = (query.clone(), self.changes(part.id));
        loop {
            changes.mark_unchanged();
            let page = self.page(part, &query).await?;
            let left = until.saturating_duration_since(Instant::now());
            if !page.items.is_empty() || query.since.is_none() || left.is_zero() {
                return Ok(page);
            }
            // A page may end before the last change.
            if query.since.replace(page.revision) == Some(page.revision) {
                let _ = timeout(left.min(WATCH_POLL_EVERY), changes.changed()).await;
            }
        }
    }

    async fn page(&self, part: &Part, query: &ListQuery) -> Result<Page, StoreError> {
        let most = query.limit.map_or(PAGE_ITEMS_MAX, |limit| (limit as usize).clamp(1, PAGE_ITEMS_MAX));
        let mut call = self.call(CALL_MAX + if query.is_bulk() { TRANSIT_PER_MIB } else { Duration::ZERO }).await?;
        let (head, mut results) = loop {
            let mut results = call.read(page_statements(part, query, most)).await?;
            match self.own_head(part, &results.rows())? {
                Some(head) => break (head, results),
                // A watch needs a revision to start from.
                None => call.create(part).await?,
            }
        };
        let rows = results.rows();
        let (mut items, mut bytes) = (Vec::new(), 0);
        for row in &rows {
            if items.len() >= most || bytes >= PAGE_BYTES {
                break;
            }
            let (size, expires_at) = (optional_number(row, "size"), optional_number(row, "expires_at").map(Timestamp));
            let item = Item { key: key(row), version: number(row, "version"), size, expires_at, value: value(row) };
            bytes += item.bytes();
            items.push(item);
        }
        let last = items.last().filter(|_| items.len() < rows.len());
        match query.since {
            None => Ok(Page { cursor: last.map(|item| item.key.clone()), revision: head.revision, items }),
            Some(since) if since < head.compacted || since > head.revision => Err(StoreError::Compacted(since)),
            Some(since) => {
                let scanned = results.rows().first().map_or(since, |row| number(row, "last"));
                Ok(Page { cursor: None, revision: last.map_or(scanned, |item| item.version), items })
            }
        }
    }

    /// Up to `most` messages that are due for `consumer` and not among `except`: the id and the bytes of each.
    pub async fn due(&self, part: &Part, consumer: &str, except: &[u64], most: usize) -> Result<Vec<(u64, u64)>, StoreError> {
        let select = part.sql(DUE).with(consumer.to_owned()).column(except, |id| signed(*id)).with(most as i64);
        Ok(self.read_own(part, select).await?.iter().map(|row| (number(row, "id"), number(row, "bytes"))).collect())
    }

    /// Those of the messages `ids` that are still due for `consumer`.
    pub async fn deliveries(&self, part: &Part, consumer: &str, ids: &[u64]) -> Result<Vec<Delivery>, StoreError> {
        let text = concat!(
            "SELECT id, attempts, (SELECT content FROM shoal.messages m WHERE m.space = found.space AND m.id = found.id) AS content FROM ",
            look_up!("pending", "id", "$4", "consumer = $3 AND space = ", space!()),
            " WHERE due <= shoal.now_ms() ORDER BY due = 0, due, id"
        );
        let rows = self.read_own(part, part.sql(text).with(consumer.to_owned()).column(ids, |id| signed(*id))).await?;
        let delivery = |row: &Row| {
            let attempt = u32::try_from(number(row, "attempts") + 1).unwrap_or(u32::MAX);
            Ok(Delivery {
                id: number(row, "id"),
                attempt,
                message: self.message(row.get::<_, Option<&[u8]>>("content").unwrap_or_default())?,
            })
        };
        rows.iter().map(delivery).collect()
    }

    /// Up to `most` messages with ids above `after`, oldest first, until they fill a page; and whether there are more.
    pub async fn messages(&self, part: &Part, after: u64, most: usize) -> Result<(Vec<(u64, Message)>, bool), StoreError> {
        self.message_page(message_page!(space!()), part, after, most).await
    }

    /// As [`Self::messages`], for the failed ones.
    pub async fn failed_messages(&self, part: &Part, after: u64, most: usize) -> Result<(Vec<(u64, Message)>, bool), StoreError> {
        self.message_page(message_page!(failed_space!()), part, after, most).await
    }

    async fn message_page(
        &self,
        text: &'static str,
        part: &Part,
        after: u64,
        most: usize,
    ) -> Result<(Vec<(u64, Message)>, bool), StoreError> {
        let rows = self.read_own(part, part.sql(text).with(signed(after)).with(most as i64 + 1).with(PAGE_BYTES as i64)).await?;
        let contents = rows.iter().take(most).map_while(|row| Some((number(row, "id"), row.get::<_, Option<&[u8]>>("content")?)));
        let messages: Vec<_> = contents.map(|(id, content)| Ok((id, self.message(content)?))).collect::<Result<_, StoreError>>()?;
        let has_more = messages.len() < rows.len();
        Ok((messages, has_more))
    }

    /// How many messages a retention of `retention_ms` would delete before they are delivered.
    pub async fn outlived(&self, part: &Part, retention_ms: u64) -> Result<u64, StoreError> {
        let text = concat!("SELECT count(*) FROM shoal.messages WHERE at <= greatest(due, shoal.now_ms()) - $3 AND space = ", space!());
        Ok(self.read_own(part, part.sql(text).with(signed(retention_ms))).await?.first().map_or(0, |row| number(row, "count")))
    }

    async fn read_own(&self, part: &Part, select: Statement) -> Result<Vec<Row>, StoreError> {
        let mut results = self.call(CALL_MAX).await?.read(vec![part.select(), select]).await?;
        self.own_head(part, &results.rows())?;
        Ok(results.rows())
    }
}

/// The head, one row more than `most`, and for changes the version up to which they were examined.
fn page_statements(part: &Part, query: &ListQuery, most: usize) -> Vec<Statement> {
    // No text has the byte 255, and the byte 0 makes the next key.
    let (prefix, end) = (query.prefix.as_bytes().to_vec(), [query.prefix.as_bytes(), &[u8::MAX]].concat());
    let page = |select: Statement, from| {
        select.with::<Vec<u8>>(from).with(end).with(most as i64 + 1).with(query.with_values).with(PAGE_BYTES as i64)
    };
    let Some(since) = query.since else {
        let after = query.cursor.as_ref().filter(|cursor| **cursor >= query.prefix).map(|cursor| [cursor.as_bytes(), &[0]].concat());
        return vec![part.select(), page(part.sql(KEYS), after.unwrap_or(prefix))];
    };
    let scan = |text| part.sql(text).with(signed(since)).with(PAGE_SCAN_MAX as i64);
    vec![part.select(), page(scan(CHANGES), prefix), scan(concat!("SELECT ", scan_end!(), " AS last"))]
}

fn value(row: &Row) -> Option<Bytes> {
    row.get::<_, Option<Vec<u8>>>("value").map(Bytes::from)
}
