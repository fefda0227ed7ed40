//! The routes that call other servers and databases.

use std::env;

use axum::{
    Router,
    extract::{RawQuery, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::get,
};
use redis::AsyncCommands as _;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

type Answer = Result<String, Failure>;

struct Failure(anyhow::Error);

#[derive(Clone)]
struct Pools {
    sqlx: sqlx::PgPool,
    deadpool: deadpool_postgres::Pool,
    sqlite: sqlx::SqlitePool,
}

pub fn router() -> anyhow::Result<Router> {
    let url = env::var("DATABASE_URL").unwrap_or_else(|_| "postgres://nobody@localhost/none".to_owned());
    let manager = deadpool_postgres::Manager::new(url.parse()?, tokio_postgres::NoTls);
    let pools = Pools {
        sqlx: sqlx::PgPool::connect_lazy(&url)?,
        deadpool: deadpool_postgres::Pool::builder(manager).build()?,
        sqlite: sqlx::SqlitePool::connect_lazy("sqlite://data/orders.db?mode=rwc")?,
    };
    Ok(Router::new()
        .route("/sqlx/abandon", get(abandon))
        .route("/sqlx/meet", get(meet))
        .route("/sqlx/sqlite", get(order_at_once))
        .route("/postgres", get(postgres))
        .route("/redis", get(count_in_redis))
        .route("/sqlite", get(count_in_sqlite))
        .route("/fetch", get(fetch))
        .route("/grpc", get(grpc))
        .route("/grpc/report", get(grpc_report))
        .with_state(pools))
}

/// Takes a lock, and drops its transaction.
async fn abandon(State(pools): State<Pools>) -> Answer {
    let mut transaction = pools.sqlx.begin().await?;
    sqlx::query("select pg_advisory_xact_lock(1)").execute(&mut *transaction).await?;
    Ok("abandoned".to_owned())
}

/// Ends only if a query can wait for a lock while another connection releases it.
async fn meet(State(pools): State<Pools>) -> Answer {
    let mut holder = pools.sqlx.begin().await?;
    sqlx::query("select pg_advisory_xact_lock(2)").execute(&mut *holder).await?;
    let pool = pools.sqlx.clone();
    let waiter = tokio::spawn(async move { sqlx::query("select pg_advisory_xact_lock(2)").execute(&pool).await });
    while sqlx::query("select from pg_locks where not granted").fetch_optional(&pools.sqlx).await?.is_none() {}
    holder.commit().await?;
    waiter.await??;
    Ok("met".to_owned())
}

/// Sixty overlapping transactions, and more rows than sqlx buffers.
async fn order_at_once(State(pools): State<Pools>) -> Answer {
    sqlx::query("create table if not exists orders (id integer primary key)").execute(&pools.sqlite).await?;
    let order = |pool: sqlx::SqlitePool| async move {
        let mut transaction = pool.begin().await?;
        sqlx::query("insert into orders default values").execute(&mut *transaction).await?;
        transaction.commit().await
    };
    let orders: tokio::task::JoinSet<_> = (0..60).map(|_| order(pools.sqlite.clone())).collect();
    orders.join_all().await.into_iter().collect::<Result<(), _>>()?;
    Ok(sqlx::query("select id from orders").fetch_all(&pools.sqlite).await?.len().to_string())
}

/// Waits for the lock of `abandon`.
async fn postgres(State(pools): State<Pools>) -> Answer {
    let row = pools.deadpool.get().await?.query_one("select 'locked' from pg_advisory_xact_lock(1)", &[]).await?;
    Ok(row.get(0))
}

async fn count_in_redis() -> Answer {
    let mut connection = redis::Client::open(env::var("REDIS_URL")?)?.get_multiplexed_async_connection().await?;
    let count: i64 = connection.incr("visits", 1).await?;
    Ok(count.to_string())
}

async fn count_in_sqlite() -> Answer {
    let count = tokio::task::spawn_blocking(|| {
        let database = rusqlite::Connection::open("data/visits.db")?;
        database.execute_batch("create table if not exists visits (id integer primary key); insert into visits default values")?;
        database.query_row("select count(*) from visits", [], |row| row.get::<_, i64>(0))
    });
    Ok(count.await??.to_string())
}

async fn fetch(RawQuery(url): RawQuery) -> Answer {
    Ok(reqwest::get(url.unwrap_or_default()).await?.text().await?)
}

/// A unary call, and the first message of a stream.
async fn grpc(RawQuery(url): RawQuery) -> Answer {
    let mut client = HealthClient::new(tonic::transport::Endpoint::from_shared(url.unwrap_or_default())?.connect().await?);
    let checked = client.check(HealthCheckRequest::default()).await?.into_inner();
    let watched = client.watch(HealthCheckRequest::default()).await?.into_inner().message().await?;
    Ok(format!("{:?} {:?}", checked.status(), watched.map(|message| message.status())))
}

async fn grpc_report(RawQuery(url): RawQuery) -> Answer {
    Ok(crate::grpc::report(url.unwrap_or_default()).await?)
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (StatusCode::BAD_GATEWAY, format!("{:#}", self.0)).into_response()
    }
}
