import { Pool } from "pg";

const pool = new Pool({ connectionString: process.env.DATABASE_URL, max: 5 });
const logError = (error: Error) => console.error("database connection failed:", error.message);
// Without these listeners, a lost connection is an uncaught exception, which ends the sandbox.
pool.on("error", logError);
pool.on("connect", (client) => client.on("error", logError));

export async function stock(item: string): Promise<number> {
  return (await pool.query("SELECT count FROM stock WHERE item = $1", [item])).rows[0].count;
}

export async function order(item: string): Promise<void> {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    await client.query("INSERT INTO orders (item) VALUES ($1)", [item]);
    await client.query("UPDATE stock SET count = count - 1 WHERE item = $1", [item]);
    await client.query("COMMIT");
  } catch (error) {
    await client.query("ROLLBACK");
    throw error;
  } finally {
    client.release();
  }
}
