//! Statements with their parameters, and many of them in one round trip.
//!
//! None is prepared under a name: a pooler may give each transaction another connection, and a plan made for an empty table would be kept.

use std::{future::poll_fn, task::Poll};

use futures_util::future::maybe_done;
use tokio_postgres::{
    Client, Error, Row,
    types::{ToSql, Type},
};

/// Its text is a constant, so nothing of a user can become part of it.
pub(crate) struct Statement {
    text: &'static str,
    parameters: Vec<(Box<dyn ToSql + Send + Sync>, Type)>,
    is_script: bool,
}

pub(crate) trait Parameter: ToSql + Send + Sync + 'static {
    const TYPE: Type;
}

macro_rules! parameters {
    ($($rust:ty => $sql:ident,)*) => { $(impl Parameter for $rust { const TYPE: Type = Type::$sql; })* };
}

parameters! {
    bool => BOOL,
    i64 => INT8,
    String => TEXT,
    Option<String> => TEXT,
    Vec<u8> => BYTEA,
    Vec<i64> => INT8_ARRAY,
    Vec<Option<i64>> => INT8_ARRAY,
    Vec<String> => TEXT_ARRAY,
    Vec<Vec<u8>> => BYTEA_ARRAY,
}

/// For `FROM`: as `found`, the rows of a table that meet a condition and have one of the values of an array in a column, each with its `place`. A range,
/// because with `=` every index would give the order.
macro_rules! look_up {
    ($table:literal, $column:literal, $array:expr, $($condition:expr),+) => {
        concat!(
            "unnest(", $array, ") WITH ORDINALITY AS wanted (one, position), LATERAL (SELECT ctid AS place, * FROM shoal.", $table,
            " WHERE ", $($condition,)+ " AND ", $column, " BETWEEN wanted.one AND wanted.one ORDER BY ", $column, " OFFSET 0) found"
        )
    };
}

/// Deletes the rows that [`look_up`] finds.
macro_rules! delete_found {
    ($table:literal, $($rest:tt)+) => {
        concat!("DELETE FROM shoal.", $table, " WHERE ctid = ANY(ARRAY(SELECT place FROM ", $crate::statement::look_up!($table, $($rest)+), "))")
    };
}

pub(crate) use {delete_found, look_up};

pub(crate) fn sql(text: &'static str) -> Statement {
    Statement { text, parameters: Vec::new(), is_script: false }
}

/// Any number of statements without parameters and results.
pub(crate) fn script(text: &'static str) -> Statement {
    Statement { is_script: true, ..sql(text) }
}

impl Statement {
    /// Adds the next parameter.
    pub(crate) fn with<P: Parameter>(mut self, value: P) -> Self {
        self.parameters.push((Box::new(value), P::TYPE));
        self
    }

    /// Adds an array with one value of each of `rows`.
    pub(crate) fn column<R, T>(self, rows: &[R], value: impl Fn(&R) -> T) -> Self
    where
        Vec<T>: Parameter,
    {
        self.with(rows.iter().map(value).collect::<Vec<T>>())
    }

    async fn run(&self, client: &Client) -> Result<Vec<Row>, Error> {
        if self.is_script {
            return client.batch_execute(self.text).await.map(|()| Vec::new());
        }
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::with_capacity(self.parameters.len());
        for (value, kind) in &self.parameters {
            parameters.push((&**value, kind.clone()));
        }
        client.query_typed(self.text, &parameters).await
    }
}

/// Sends all `statements` in their order before it waits for the first answer. Returns the rows of each, or the first error.
pub(crate) async fn pipeline(client: &Client, statements: &[Statement]) -> Result<Vec<Vec<Row>>, Error> {
    let mut open = Vec::with_capacity(statements.len());
    for statement in statements {
        open.push(Box::pin(maybe_done(statement.run(client))));
    }
    // The first poll sends a statement. `join_all` does not promise an order.
    poll_fn(|context| {
        let waiting = open.iter_mut().map(|one| one.as_mut().poll(context)).filter(Poll::is_pending).count();
        if waiting == 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    open.iter_mut().map(|one| one.as_mut().take_output().expect("all have ended")).collect()
}

/// PostgreSQL has no unsigned numbers. Nothing that is stored comes near the limit, except a time that means "never".
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(crate) fn number(row: &Row, column: &str) -> u64 {
    optional_number(row, column).unwrap_or(0)
}

pub(crate) fn optional_number(row: &Row, column: &str) -> Option<u64> {
    row.get::<_, Option<i64>>(column).map(|number| number.max(0).cast_unsigned())
}

pub(crate) fn key(row: &Row) -> String {
    String::from_utf8_lossy(row.get("key")).into_owned()
}
