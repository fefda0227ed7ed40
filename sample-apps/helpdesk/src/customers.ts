// Passwords and sessions.
import { hash, randomBytes, scryptSync, timingSafeEqual } from "node:crypto";
import { pool } from "./database.ts";

export type Customer = { id: number; email: string; credit_cents: number };

const stretched = (password: string, salt: Buffer): Buffer => scryptSync(password.normalize(), salt, 32);

/** Does nothing if the address is taken. */
export async function signUp(email: string, password: string): Promise<void> {
  const salt = randomBytes(16);
  await pool.query("insert into customers (email, salt, hash) values (lower($1), $2, $3) on conflict do nothing", [
    email,
    salt,
    stretched(password, salt),
  ]);
}

/** Returns the token of a new session. */
export async function logIn(email: string, password: string): Promise<string | undefined> {
  const [known] = (await pool.query("select id, salt, hash from customers where email = lower($1)", [email])).rows;
  // An unknown address takes as long as a wrong password.
  const given = stretched(password, known?.salt ?? randomBytes(16));
  if (!known || !timingSafeEqual(given, known.hash)) return undefined;
  const token = randomBytes(32).toString("base64url");
  await pool.query("insert into sessions values ($1, $2, now() + interval '1 day')", [hash("sha256", token), known.id]);
  return token;
}

export async function customerOf(token = ""): Promise<Customer | undefined> {
  const query = "select id, email, credit_cents from sessions join customers on id = customer where token_hash = $1 and ends > now()";
  return (await pool.query<Customer>(query, [hash("sha256", token)])).rows[0];
}
