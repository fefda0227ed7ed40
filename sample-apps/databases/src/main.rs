//! An ordinary axum server that counts visits in PostgreSQL with a pool of SQLx, and in Redis with redis-rs.

use std::env;

use anyhow::Result;
use axum::{Router, extract::State, http::StatusCode, routing::get};
use redis::AsyncCommands;
use sqlx::PgPool;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<()> {
    let postgres = PgPool::connect_lazy(&env::var("DATABASE_URL")?)?;
    let redis = redis::Client::open(env::var("REDIS_URL")?)?;
    let routes = Router::new()
        .route("/postgres", get(async |State(pool)| answer(count_in_postgres(pool).await)).with_state(postgres))
        .route("/redis", get(async |State(client)| answer(count_in_redis(client).await)).with_state(redis));
    let listener = TcpListener::bind(format!("0.0.0.0:{}", env::var("PORT")?)).await?;
    Ok(axum::serve(listener, routes).await?)
}

async fn count_in_postgres(pool: PgPool) -> Result<i64> {
    sqlx::query("create table if not exists visits (id bigserial primary key, at timestamptz default now())").execute(&pool).await?;
    Ok(sqlx::query_scalar("insert into visits default values returning id").fetch_one(&pool).await?)
}

async fn count_in_redis(client: redis::Client) -> Result<i64> {
    Ok(client.get_multiplexed_async_connection().await?.incr("visits", 1).await?)
}

fn answer(visits: Result<i64>) -> (StatusCode, String) {
    match visits {
        Ok(visits) => (StatusCode::OK, format!("visit {visits}\n")),
        Err(error) => (StatusCode::BAD_GATEWAY, format!("{error:#}\n")),
    }
}
