//! A table with two indexes in the SQLite database at `DATABASE`. The path of a request ends with `/OPERATION/NUMBER`.

use std::{cell::LazyCell, env, error::Error};

use rusqlite::Connection;
use wasip2::{
    exports::http::incoming_handler::Guest,
    http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam},
};

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, number INTEGER NOT NULL, customer TEXT NOT NULL, note TEXT NOT NULL);
    CREATE INDEX IF NOT EXISTS orders_by_number ON orders (number);
    CREATE INDEX IF NOT EXISTS orders_by_customer ON orders (customer);
    CREATE TABLE IF NOT EXISTS attachments (id INTEGER PRIMARY KEY, content BLOB NOT NULL);";

const INSERT: &str = "INSERT INTO orders (number, customer, note) VALUES (?1, hex(randomblob(8)), hex(randomblob(32)))";

/// Adds 1 MiB.
const FILL: &str = "
    WITH RECURSIVE counter (row) AS (SELECT 1 UNION ALL SELECT row + 1 FROM counter WHERE row < 16)
    INSERT OR REPLACE INTO attachments SELECT ?1 * 16 + row, randomblob(65536) FROM counter";

/// The most that `blocking_write_and_flush` takes.
const WRITE_BYTES_MAX: usize = 4096;

thread_local! {
    static DATABASE: LazyCell<Connection> = LazyCell::new(|| open().expect("the database opens"));
}

struct Orders;

impl Guest for Orders {
    fn handle(request: IncomingRequest, answer: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let (status, text) =
            DATABASE.with(|database| run(database, &path)).map_or_else(|error| (500, error.to_string()), |text| (200, text));
        let response = OutgoingResponse::new(Fields::new());
        response.set_status_code(status).expect("the status is valid");
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(answer, Ok(response));
        // Writes fail if the client has left.
        if let Ok(stream) = body.write() {
            let _ = text.as_bytes().chunks(WRITE_BYTES_MAX).try_for_each(|chunk| stream.blocking_write_and_flush(chunk));
        }
        let _ = OutgoingBody::finish(body, None);
    }
}

fn open() -> Result<Connection, Box<dyn Error>> {
    let database = Connection::open(env::var("DATABASE")?)?;
    database.execute_batch(SCHEMA)?;
    Ok(database)
}

fn run(database: &Connection, path: &str) -> Result<String, Box<dyn Error>> {
    let mut segments = path.rsplit('/');
    let number: i64 = segments.next().unwrap_or_default().parse()?;
    let query = match segments.next() {
        Some("insert") => return Ok(database.prepare_cached(INSERT)?.execute([number])?.to_string()),
        Some("fill") => return Ok(database.prepare_cached(FILL)?.execute([number])?.to_string()),
        Some("read") => "SELECT note FROM orders WHERE number = ?1",
        Some("numbers") => "SELECT coalesce(group_concat(number, ' '), '') FROM orders WHERE number >= ?1",
        Some("check") => "SELECT integrity_check FROM pragma_integrity_check('orders') LIMIT ?1",
        _ => return Err("unknown operation".into()),
    };
    Ok(database.prepare_cached(query)?.query_row([number], |row| row.get(0))?)
}

wasip2::http::proxy::export!(Orders);
