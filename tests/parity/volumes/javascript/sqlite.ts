/** The expected values come from Node.js 26, and from better-sqlite3 with its own addon. */
import { deepStrictEqual as expect, rejects, throws } from "node:assert";
import fs from "node:fs";
import { backup, DatabaseSync } from "node:sqlite";
import Database from "better-sqlite3";
import { eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/better-sqlite3";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import knex from "knex";

const DATA = process.env.DATA ?? "/app/data";
const JOURNALS = ["delete", "wal"];
const LARGE = 2n ** 60n + 1n;

/** Keeps connections from being closed. */
const open: DatabaseSync[] = [];

const plain = (rows: object[]): object[] => rows.map((row) => ({ ...row }));

async function builtIn(): Promise<void> {
  const database = new DatabaseSync(`${DATA}/built-in.db`);
  database.exec(
    "CREATE TABLE items (id INTEGER PRIMARY KEY, value UNIQUE, parent REFERENCES items); CREATE VIRTUAL TABLE texts USING fts5(body)",
  );
  const insert = database.prepare("INSERT INTO items (value, parent) VALUES (?, :parent)");
  const values = ["grüße\0", 1.5, "", new Uint8Array([1, 2]), new Uint8Array(), null];
  for (const value of values) insert.run(value);
  expect({ ...insert.run({ parent: 1 }, LARGE) }, { changes: 1, lastInsertRowid: 7 });
  throws(() => insert.run(1.5), { code: "ERR_SQLITE_ERROR", errcode: 2067, message: "UNIQUE constraint failed: items.value" });
  throws(() => insert.run({ parent: 99 }, 2), { errcode: 787, errstr: "constraint failed" });
  throws(() => insert.run({ other: 1 }), { code: "ERR_INVALID_STATE" });
  throws(() => insert.run(Symbol() as never), { code: "ERR_INVALID_ARG_TYPE" });
  const types = database.prepare("SELECT typeof(?) || ' ' || typeof(?) || ' ' || typeof(?) AS names");
  expect(types.get(...([new ArrayBuffer(1), true, undefined] as never[]))?.names, "blob integer null");
  Object(types).close();
  throws(() => types.get(), { code: "ERR_INVALID_STATE" });
  expect(new TextDecoder().decode(database.serialize().subarray(0, 6)), "SQLite");
  const select = database.prepare("SELECT value FROM items WHERE id BETWEEN ? AND ?");
  expect(
    plain(select.all(1, 6)),
    values.map((value) => ({ value })),
  );
  expect([plain([...select.iterate(2, 3)]), select.get(8, 9)], [[{ value: 1.5 }, { value: "" }], undefined]);
  throws(() => select.get(7, 7), { code: "ERR_OUT_OF_RANGE" });
  select.setReadBigInts(true);
  expect([select.get(7, 7)?.value, select.columns()[0].table], [LARGE, "items"]);
  database.function("twice", (value) => 2 * Number(value));
  database.function("refuse", () => select.get(Symbol() as never) as never);
  database.aggregate("joined", { start: "", step: (all, value) => `${all}${value}`, inverse: (all, _) => `${all}`.slice(1) });
  const windows = database.prepare("SELECT joined(twice(id)) OVER (ROWS 1 PRECEDING) AS text FROM items WHERE id < 4").all();
  expect(plain(windows), [{ text: "2" }, { text: "24" }, { text: "46" }]);
  throws(() => database.exec("SELECT refuse()"), { code: "ERR_INVALID_ARG_TYPE" });
  database.exec("BEGIN; INSERT INTO texts VALUES ('a shoal of fish')");
  expect([database.isTransaction, database.prepare("SELECT rowid FROM texts('fish')").all().length], [true, 1]);
  database.exec("COMMIT; VACUUM");
  await backup(database, `${DATA}/copy.db`);
  database.close();
  throws(() => select.get(1, 1), { code: "ERR_INVALID_STATE" });
  const copy = new DatabaseSync(`${DATA}/copy.db`, { readOnly: true });
  expect(copy.prepare("SELECT count(*) AS count FROM items").get()?.count, 7);
  throws(() => copy.exec("DELETE FROM items"), { errcode: 8 });
  throws(() => new DatabaseSync(`${DATA}/missing/file.db`), { errcode: 14 });
  throws(() => new DatabaseSync("/tmp/audit_log.db"), { errcode: 14, message: /\/tmp\/scratch/ });
  new DatabaseSync(`${fs.mkdtempSync("/tmp/export-")}/out.db`).exec("CREATE TABLE numbers (n)");
  const scratch = new DatabaseSync("/tmp/scratch/notes.db");
  scratch.exec("CREATE TABLE numbers (n); INSERT INTO numbers VALUES (1), (2), (6), (9); DELETE FROM numbers ORDER BY n DESC LIMIT 1");
  const computed = scratch.prepare("SELECT median(n) AS middle, geopoly_area('[[0,0],[2,0],[0,2],[0,0]]') AS area FROM numbers");
  expect(plain(computed.all()), [{ middle: 2, area: 2 }]);
}

async function addon(): Promise<void> {
  const database = new Database(`${DATA}/addon.db`);
  expect(database.pragma("journal_mode = WAL", { simple: true }), "wal");
  database.exec("CREATE TABLE items (id INTEGER PRIMARY KEY, value UNIQUE)");
  const insert = database.prepare("INSERT INTO items VALUES (?, @value)");
  const insertAll = database.transaction((values: unknown[]) => values.map((value) => insert.run(null, { value }).lastInsertRowid));
  expect(insertAll(["a", Buffer.from("b"), LARGE]), [1, 2, 3]);
  throws(
    () => insertAll(["c", "a"]),
    (error) => error instanceof Database.SqliteError && error.code === "SQLITE_CONSTRAINT_UNIQUE",
  );
  throws(() => insert.run(null), { message: "Missing named parameters" });
  throws(() => insert.run(null, { value: true }), TypeError);
  throws(() => database.prepare("SELECT 1; SELECT 2"), RangeError);
  const select = database.prepare("SELECT value, 1 AS one FROM items -- all");
  expect(select.pluck().all(), ["a", Buffer.from("b"), Number(LARGE)]);
  expect(
    [select.raw().safeIntegers().all()[2], select.expand().safeIntegers(false).get()],
    [[LARGE, 1n], { items: { value: "a" }, $: { one: 1 } }],
  );
  for (const _ of select.iterate()) {
    throws(() => select.get(), TypeError);
    break;
  }
  database.aggregate("count_all", {
    start: () => [] as unknown[],
    step: (all, value) => void all.push(value),
    result: (all) => all.length,
  });
  expect([select.busy, database.prepare("SELECT count_all(id) AS count FROM items").get()], [false, { count: 3 }]);
  await database.backup(`${DATA}/addon-copy.db`);
  const copy = new Database(`${DATA}/addon-copy.db`);
  copy.pragma("journal_mode = DELETE");
  expect(new Database(copy.serialize()).prepare("SELECT count(*) FROM items").pluck().get(), 3);
  expect(database.close().open, false);
}

async function libraries(): Promise<void> {
  const builder = knex({ client: "better-sqlite3", connection: { filename: `${DATA}/libraries.db` }, useNullAsDefault: true });
  await builder.schema.createTable("users", (table) => {
    table.increments();
    table.string("name").unique();
  });
  await builder.schema.alterTable("users", (table) => table.integer("visits").defaultTo(0));
  expect(await builder.transaction((inner) => inner("users").insert({ name: "Ada" }).returning("id")), [{ id: 1 }]);
  await rejects(builder("users").insert({ name: "Ada" }), { code: "SQLITE_CONSTRAINT_UNIQUE" });
  const users = sqliteTable("users", { id: integer().primaryKey(), name: text(), visits: integer() });
  const mapper = drizzle(`${DATA}/libraries.db`, { schema: { users } });
  mapper.transaction((inner) => inner.update(users).set({ visits: 2 }).where(eq(users.name, "Ada")).run());
  const expected = [{ id: 1, name: "Ada", visits: 2 }];
  expect([await mapper.query.users.findMany(), await builder("users").select()], [expected, expected]);
  await builder.destroy();
}

/** It ends like a killed process, with a transaction that has already changed the files. */
function begin(): void {
  for (const journal of JOURNALS) {
    const [database, other] = [0, 1].map(() => new DatabaseSync(`${DATA}/${journal}.db`));
    database.exec(`PRAGMA journal_mode = ${journal}; PRAGMA cache_size = 1; CREATE TABLE notes (text); INSERT INTO notes VALUES ('kept')`);
    database.exec("BEGIN");
    for (let row = 0; row < 100; row++) database.prepare("INSERT INTO notes VALUES (?)").run("lost".repeat(500));
    throws(() => other.exec("DELETE FROM notes"), { errcode: 5 });
    open.push(database, other);
  }
}

function recover(): void {
  for (const name of ["delete.db-journal", "wal.db-wal"]) expect(fs.statSync(`${DATA}/${name}`).size > 0, true);
  for (const journal of JOURNALS) {
    const database = new Database(`${DATA}/${journal}.db`);
    expect(
      [database.prepare("SELECT * FROM notes").all(), database.pragma("integrity_check", { simple: true })],
      [[{ text: "kept" }], "ok"],
    );
  }
}

export const sqliteTasks = { builtIn, addon, libraries, begin, recover };
