//! Takes a bucket over: fences the previous owner, and then loads the inodes.

use std::time::{Duration, SystemTime};

use storage::{Item, KeyValue, ListQuery, command::Condition};
use tokio::time::Instant;

use crate::{
    commit::{Ownership, replace_head},
    error::Loss,
    format::{HEAD_KEY, Head, INODE_PREFIX, InodeId, decode},
    limits::{CLOCK_SKEW_MAX, STALL_MAX},
    planted::{self, Bug},
    shared::persist,
    tree::Tree,
};

/// The permission of the control plane to attach a Volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// A grant cannot take the Volume from a grant with a higher number.
    pub number: u64,
    pub max_bytes: u64,
    /// The Volume has been attached before, so its bucket must not be empty.
    pub is_initialized: bool,
}

pub(crate) async fn take_over(bucket: &dyn KeyValue, grant: Grant) -> Result<(Ownership, Tree), Loss> {
    let ownership = fence(bucket, grant).await?;
    let items = list_inodes(bucket).await?;
    // A later owner may have changed the inodes between two pages.
    ownership.confirm(bucket).await?;
    let inode = |item: Item| Ok((InodeId::of_key(&item.key)?, decode(&item.key, &item.value.unwrap_or_default())?));
    let tree = Tree::load(items.into_iter().map(inode).collect::<Result<_, Loss>>()?, ownership.head.next_inode)?;
    Ok((ownership, tree))
}

/// Replaces `head`. The previous owner may commit further batches until this succeeds.
async fn fence(bucket: &dyn KeyValue, grant: Grant) -> Result<Ownership, Loss> {
    let owner = uuid::Uuid::now_v7().into_bytes();
    let deadline = Instant::now() + STALL_MAX;
    while Instant::now() < deadline {
        let (condition, next_inode) = match persist(|| bucket.get_current(HEAD_KEY.to_owned())).await? {
            None if grant.is_initialized && !planted::has(Bug::MissingMeansEmpty) => return Err(Loss::Missing),
            None => (Condition::Absent, InodeId::FIRST),
            Some(stored) => {
                let head = Head::decode(&stored.value)?;
                if is_later_grant(head.grant, grant.number) && !planted::has(Bug::OlderGrantsReturn) {
                    return Err(Loss::TakenOver);
                }
                if !(InodeId::FIRST..InodeId(u64::MAX / 2)).contains(&head.next_inode) {
                    return Err(Loss::Damaged(format!("`{HEAD_KEY}` has an invalid inode number")));
                }
                (Condition::Version(stored.version), head.next_inode)
            }
        };
        let head = Head::new(grant.number, owner, next_inode);
        if let Some(version) = persist(|| replace_head(bucket, &head, condition, &[])).await? {
            return Ok(Ownership { head, version });
        }
    }
    Err(Loss::Unavailable("its previous owner is still writing".to_owned()))
}

/// The number of a grant is its time in milliseconds. A stored number in the future comes from a cluster with another clock, before a
/// restore or an adoption, and must not lock the Volume. A wrong guess loses nothing, because it only fences the other owner.
fn is_later_grant(stored: u64, own: u64) -> bool {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    stored > own && Duration::from_millis(stored) <= now.max(Duration::from_millis(own)) + CLOCK_SKEW_MAX
}

async fn list_inodes(bucket: &dyn KeyValue) -> Result<Vec<Item>, Loss> {
    let mut query = ListQuery { prefix: INODE_PREFIX.to_owned(), with_values: true, ..ListQuery::default() };
    let mut items = Vec::new();
    loop {
        let page = persist(|| bucket.list(query.clone(), Duration::ZERO)).await?;
        items.extend(page.items);
        if page.cursor.is_none() {
            return Ok(items);
        }
        query.cursor = page.cursor;
    }
}
