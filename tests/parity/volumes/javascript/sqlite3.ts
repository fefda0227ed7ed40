/** The expected values are those of the package `sqlite3` with its own addon. */
import { deepStrictEqual as expect, rejects } from "node:assert";
import { once } from "node:events";
import knex from "knex";
import sqlite3 from "sqlite3";

const DATA = process.env.DATA ?? "/app/data";

type Done = (error: Error | null, value?: unknown) => void;

/** The value of a callback, or else its `this`. */
const called = <Result = unknown>(start: (done: Done) => unknown): Promise<Result> =>
  new Promise((resolve, reject) => {
    start(function (this: Result, error, value) {
      if (error) reject(error);
      else resolve((value ?? this) as Result);
    });
  });

async function statements(database: sqlite3.Database): Promise<void> {
  const seen: unknown[] = [];
  await called((done) =>
    database.serialize(() => {
      database.run("CREATE TABLE items (id INTEGER PRIMARY KEY, value UNIQUE)");
      const insert = database.prepare("INSERT INTO items (value) VALUES (?)");
      for (const value of ["a", 1.5, 7, true, Buffer.from("b"), new Date(5)]) insert.run(value);
      insert.finalize();
      database.each("SELECT value, typeof(value) AS type FROM items", (_, row) => seen.push(Object.values(row as object)), done);
    }),
  );
  expect(seen.flat(), ["a", "text", 1.5, "real", 7, "integer", 1, "integer", Buffer.from("b"), "blob", 5, "real"]);
  const ran = await called<sqlite3.RunResult>((done) =>
    database.run("INSERT INTO items VALUES ($id, :value)", { $id: 9, ":value": null }, done),
  );
  expect([ran.lastID, ran.changes], [9, 1]);
  expect(await called((done) => database.all('SELECT id FROM items WHERE value IN ("a", ?2, ?1) ORDER BY id', [7, undefined], done)), [
    { id: 1 },
    { id: 3 },
  ]);
  const select = database.prepare("SELECT id FROM items WHERE id < ?", 3);
  const next = () => new Promise((resolve) => select.get((_, row) => resolve(row)));
  expect([await next(), await next(), await next(), await next()], [{ id: 1 }, { id: 2 }, undefined, undefined]);
  await called((done) => select.finalize(done));
  const failures: [sql: string, values: unknown[], errno: number, message: string][] = [
    ["INSERT INTO items (value) VALUES (?)", ["a"], 19, "SQLITE_CONSTRAINT: UNIQUE constraint failed: items.value"],
    ["SELECT * FROM missing", [], 1, "SQLITE_ERROR: no such table: missing"],
    ["SELECT ?", [1, 2], 25, "SQLITE_RANGE: column index out of range"],
  ];
  for (const [sql, values, errno, message] of failures) {
    const failing = called((done) => database.get(sql, values, done));
    await rejects(failing, { errno, message, code: message.split(":")[0] });
  }
}

/** A write waits for the transaction of another connection, and `close` waits for what callbacks add. */
async function waiting(database: sqlite3.Database): Promise<void> {
  const other = new sqlite3.Database(`${DATA}/callbacks.db`, sqlite3.OPEN_READWRITE);
  other.configure("busyTimeout", 60_000);
  await called((done) => database.exec("BEGIN IMMEDIATE", done));
  const removal = await called<sqlite3.Statement>((done) => other.prepare("DELETE FROM items", done));
  const deleted = called<sqlite3.RunResult>((done) => removal.run(done).finalize());
  await called((done) => database.get("SELECT 1", done));
  await called((done) => database.exec("COMMIT", done));
  expect((await deleted).changes, 7);
  const nested = called((done) => other.get("SELECT 1", () => other.get("SELECT 2 AS two", done)));
  await once(other.close() as unknown as sqlite3.Database, "close");
  expect(await nested, { two: 2 });
  const late = called((done) => other.exec("SELECT 1", done));
  await rejects(late, { code: "SQLITE_MISUSE" });
}

export async function callbacks(): Promise<void> {
  const database = sqlite3.verbose().cached.Database(`${DATA}/callbacks.db`);
  await once(database, "open");
  await statements(database);
  await waiting(database);
  const [error] = await once(new sqlite3.Database(`${DATA}/absent.db`, sqlite3.OPEN_READONLY), "error");
  expect([error.code, error.errno], ["SQLITE_CANTOPEN", sqlite3.CANTOPEN]);
  const builder = knex({ client: "sqlite3", connection: { filename: `${DATA}/callbacks.db` }, useNullAsDefault: true });
  expect(await builder.transaction((inner) => inner("items").insert({ value: "Ada" })), [1]);
  expect(await builder("items").select(), [{ id: 1, value: "Ada" }]);
  await builder.destroy();
}
