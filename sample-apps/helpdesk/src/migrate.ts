// The Job that brings the tables up to date. Add a step at the end, and never change one.
import { pool, transaction } from "./database.ts";

const STEPS = [
  `create table customers (id serial primary key, email text unique not null, salt bytea not null, hash bytea not null,
     credit_cents integer not null default 123450 check (credit_cents >= 0))`,
  "create table sessions (token_hash text primary key, customer integer not null references customers, ends timestamptz not null)",
  `create table tickets (id serial primary key, customer integer not null references customers, subject text not null,
     opened timestamptz not null default now(), file_name text, file bytea)`,
];

await pool.query("create table if not exists migrations (step integer primary key)");
for (const [step, statement] of STEPS.entries()) {
  await transaction(async (client) => {
    const { rowCount } = await client.query("insert into migrations values ($1) on conflict do nothing", [step]);
    if (rowCount) await client.query(statement);
  });
}
console.log(`the database has all ${STEPS.length} steps`);
await pool.end();
