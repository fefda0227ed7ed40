import { pool, transaction } from "./database.ts";

export const PRICE_CENTS = 4990;

export type Ticket = { id: number; subject: string; opened: Date; file_name: string | null };

export async function ticketsOf(customer: number): Promise<Ticket[]> {
  return (await pool.query<Ticket>("select id, subject, opened, file_name from tickets where customer = $1 order by id desc", [customer]))
    .rows;
}

/** False if the credit is too low. */
export async function openTicket(customer: number, subject: string, file?: File): Promise<boolean> {
  const bytes = file && Buffer.from(await file.arrayBuffer());
  return transaction(async (client) => {
    const paid = await client.query("update customers set credit_cents = credit_cents - $2 where id = $1 and credit_cents >= $2", [
      customer,
      PRICE_CENTS,
    ]);
    if (!paid.rowCount) return false;
    await client.query("insert into tickets (customer, subject, file_name, file) values ($1, $2, $3, $4)", [
      customer,
      subject,
      file?.name,
      bytes,
    ]);
    return true;
  });
}

export async function attachmentOf(customer: number, ticket: string): Promise<Buffer<ArrayBuffer> | undefined> {
  return (await pool.query("select file from tickets where customer = $1 and id = $2", [customer, ticket])).rows[0]?.file;
}
