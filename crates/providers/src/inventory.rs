//! The buckets and topics of all clusters in a database, and the move of one to this cluster.

use model::id::Timestamp;
use storage::{Holding, StoreError};
use tokio_postgres::Row;

use crate::{
    database::Database,
    limits::CALL_MAX,
    part::{self, Head, Part},
    statement::{number, sql},
};

/// A revision is the time of a write in microseconds. Release 0.2 did not raise it for messages.
const INVENTORY: &str = "SELECT *, greatest(revision / 1000, \
    (SELECT at FROM shoal.messages WHERE space = p.space ORDER BY id DESC LIMIT 1)) AS last_write FROM shoal.parts p ORDER BY id";

/// For all of these, see the [crate] for their errors.
impl Database {
    /// Takes time for each bucket and topic, not for their data.
    pub async fn inventory(&self) -> Result<Vec<Holding>, StoreError> {
        let rows = self.call(CALL_MAX).await?.read(vec![sql(INVENTORY)]).await?.rows();
        let read = |row| Ok(Holding { last_write: Some(Timestamp(number(row, "last_write"))), ..holding(row, &self.head(row)?) });
        rows.iter().map(read).collect()
    }

    /// Makes this cluster the owner of `found`, unless another has taken it since, and stores it as `part`, which has its id. The former owner is
    /// refused from then on. Can be repeated.
    pub async fn adopt(&self, found: &Holding, part: &Part) -> Result<(), StoreError> {
        let former = Part { origin: found.origin, ..part.clone() };
        let changed = || StoreError::NotOwner(format!("the data for the {} has changed its owner meanwhile", part.name));
        let mut call = self.call(CALL_MAX).await?;
        let rows = call.begin(vec![part::lock(&[&former, part])]).await?.rows();
        let at = |part: &Part| rows.iter().find(|row| row.get::<_, &[u8]>("origin") == part.origin);
        let row = at(&former).filter(|row| self.owns(row) || owner(row) == found.owner).ok_or_else(changed)?;
        let (mut head, mut statements) = (self.head(row)?, Vec::new());
        let is_moved = former.origin != part.origin;
        if let Some(occupant) = at(part).filter(|_| is_moved) {
            if self.head(occupant)?.all_items() > 0 {
                let is_repeated = self.owns(occupant) && head.all_items() == 0;
                return if is_repeated { call.commit(Vec::new()).await } else { Err(changed()) };
            }
            self.head(occupant)?.remove(&mut statements);
        }
        // The indexes of two clusters say nothing about each other.
        head.topic.iter_mut().for_each(|topic| topic.configured_as_of = 0);
        head.store(&mut statements);
        // Watches of the bucket that it replaces must list again.
        let text = "UPDATE shoal.parts SET origin = $1, owner = $3, name = $4, revision = greatest(revision, shoal.now_us()), \
                    compacted = greatest(revision, shoal.now_us()) WHERE part = $2 AND id = $5";
        statements.push(part.sql(text).with(self.cluster()).with(part.name.clone()).with(head.row));
        if is_moved {
            // Without a row the former owner would go on with an empty one.
            let text = "INSERT INTO shoal.parts (origin, part, owner, name) VALUES ($1, $2, $3, $4)";
            statements.push(former.sql(text).with(self.cluster()).with(row.get::<_, String>("name")));
        }
        call.commit(statements).await
    }
}

fn owner(row: &Row) -> Option<[u8; 16]> {
    row.get::<_, &[u8]>("owner").try_into().ok()
}

/// Without the time of its last write.
pub(crate) fn holding(row: &Row, head: &Head) -> Holding {
    let name: &str = row.get("name");
    let backlogs = head.topic.iter().flat_map(|topic| &topic.consumers);
    Holding {
        origin: row.get::<_, &[u8]>("origin").try_into().unwrap_or_default(),
        id: head.part,
        owner: owner(row),
        name: name.split('`').nth(1).map(str::to_owned),
        is_topic: head.topic.is_some() || name.starts_with("topic"),
        items: head.all_items(),
        bytes: head.bytes + head.failed().bytes,
        last_write: None,
        declared_at: head.topic.as_ref().map(|topic| topic.declared_at.clone()).unwrap_or_default(),
        retention_ms: head.topic.as_ref().and_then(|topic| topic.retention_ms),
        backlogs: backlogs.map(|(consumer, backlog)| (consumer.clone(), backlog.ready + backlog.timed)).collect(),
    }
}
