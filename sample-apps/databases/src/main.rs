//! hello plus two ordinary database clients: counts visits in PostgreSQL with SQLx, and in Redis with redis-rs.

use std::{env, sync::LazyLock};

use redis::AsyncCommands;
use sqlx::{Connection, PgConnection};
use tokio::runtime::{Builder, Runtime};
use wstd::http::{Body, Error, Request, Response, StatusCode};

static TOKIO: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().enable_all().build().expect("a runtime starts"));

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let visits = match request.uri().path() {
        "/postgres" => TOKIO.block_on(count_in_postgres()),
        "/redis" => TOKIO.block_on(count_in_redis()),
        _ => return Ok(Response::builder().status(StatusCode::NOT_FOUND).body("try /postgres or /redis\n".into())?),
    };
    Ok(match visits {
        Ok(visits) => Response::new(format!("visit {visits}\n").into()),
        Err(error) => Response::builder().status(StatusCode::BAD_GATEWAY).body(format!("{error:#}\n").into())?,
    })
}

async fn count_in_postgres() -> Result<i64, Error> {
    let mut database = PgConnection::connect(&env::var("DATABASE_URL")?).await?;
    sqlx::query("create table if not exists visits (id bigserial primary key, at timestamptz default now())")
        .execute(&mut database)
        .await?;
    let id = sqlx::query_scalar("insert into visits default values returning id").fetch_one(&mut database).await?;
    database.close().await?;
    Ok(id)
}

async fn count_in_redis() -> Result<i64, Error> {
    let mut redis = redis::Client::open(env::var("REDIS_URL")?)?.get_multiplexed_async_connection().await?;
    Ok(redis.incr("visits", 1).await?)
}
