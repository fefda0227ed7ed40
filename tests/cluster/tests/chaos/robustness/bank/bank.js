/** The bank of the robustness test. An operation never yields, so no other request runs between its statements. */
const { createServer } = require("node:http");
const { DatabaseSync } = require("node:sqlite");

const [ACCOUNTS, BALANCE] = [Number(process.env.ACCOUNTS), Number(process.env.BALANCE)];

const database = new DatabaseSync("/data/bank.db");
// The small cache makes reads use the file. The padding puts accounts on different pages, so that a partial commit changes the sum.
database.exec(`
  PRAGMA journal_mode = ${process.env.JOURNAL};
  PRAGMA cache_size = 10;
  PRAGMA wal_autocheckpoint = 100;
  BEGIN;
  CREATE TABLE IF NOT EXISTS accounts (id INTEGER PRIMARY KEY, balance INTEGER, padding BLOB);
  CREATE TABLE IF NOT EXISTS transfers (position INTEGER PRIMARY KEY, id INTEGER, payer INTEGER, payee INTEGER, amount INTEGER);
  CREATE INDEX IF NOT EXISTS transfers_by_id ON transfers (id);
  WITH RECURSIVE ids (id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM ids WHERE id + 1 < ${ACCOUNTS})
    INSERT OR IGNORE INTO accounts SELECT id, ${BALANCE}, zeroblob(3000) FROM ids;
  COMMIT;
`);

const values = (sql, ...parameters) =>
  database
    .prepare(sql)
    .all(...parameters)
    .map((row) => Object.values(row));

const operations = {
  transfer(id, payer, payee, amount) {
    database.exec("BEGIN IMMEDIATE");
    values("UPDATE accounts SET balance = balance - ? WHERE id = ?", amount, payer);
    const [[position]] = values("INSERT INTO transfers VALUES (NULL, ?, ?, ?, ?) RETURNING position", id, payer, payee, amount);
    values("UPDATE accounts SET balance = balance + ? WHERE id = ?", amount, payee);
    database.exec("COMMIT");
    return position;
  },
  statement: (first) => [
    values("SELECT balance FROM accounts ORDER BY id").flat(),
    values("SELECT count(*) FROM transfers")[0][0],
    values("SELECT position, id FROM transfers WHERE position >= ? ORDER BY position LIMIT 1000", first),
  ],
  integrity: () => [...values("PRAGMA integrity_check"), ...values("PRAGMA journal_mode")].flat(),
};

createServer((request, response) => {
  const [, operation, ...numbers] = request.url.split("/");
  try {
    response.end(JSON.stringify(operations[operation](...numbers.map(Number))));
  } catch (error) {
    if (database.isTransaction) database.exec("ROLLBACK");
    response.writeHead(500).end(`bank error: ${error.message}`);
  }
}).listen(3000);
