// The usual drivers, by name, with passwords and TLS.
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { Redis } from "ioredis";
import pg from "pg";
import { failure } from "./failure.ts";

const { DATABASE_URL: connectionString, REDIS_URL = "", AUTHORITY: ca } = process.env;
const pool = new pg.Pool({ connectionString, ssl: { ca }, max: 3 });
const redis = new Redis(REDIS_URL, { tls: { ca } });

export const pooledQuery = async () =>
  (await pool.query("select ssl, $1::bytea as bytes from pg_stat_ssl where pid = pg_backend_pid()", [Buffer.of(0, 255)])).rows;

/** Calls `work` while the driver reads from a connection, which another request may have opened. */
export const afterQuery = (work: () => unknown = () => "called") => new Promise((resolve) => pool.query("select 1", () => resolve(work())));

export const largeResult = async () => (await pool.query("select $1::text from generate_series(1, 5)", ["ä".repeat(100_000)])).rows;

export const transaction = () =>
  drizzle(pool).transaction(async (outer) => {
    await outer.execute(sql`create temporary table numbers (n int) on commit drop`);
    await outer.execute(sql`insert into numbers values (${1})`);
    await failure(() => outer.transaction((inner) => inner.execute(sql`insert into numbers values (2)`).then(() => inner.rollback())));
    return (await outer.execute(sql`select n from numbers`)).rows;
  });

export const refusedConnections = async () => [
  !!(await failure(() => new pg.Client({ connectionString, ssl: true }).connect())),
  await failure(() =>
    new pg.Client({
      connectionString: connectionString?.replace("localhost", "127.0.0.1"),
      ssl: { ca, servername: "other.example" },
    }).connect(),
  ),
  await failure(() => new pg.Client({ connectionString: connectionString?.replace("@", "wrong@"), ssl: { ca } }).connect()),
];

export const redisCommands = () => redis.multi().set("count", 1).incr("count").getBuffer("count").exec();
