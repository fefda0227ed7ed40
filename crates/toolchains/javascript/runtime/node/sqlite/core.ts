/** What `node:sqlite`, better-sqlite3 and sqlite3 share. An error of SQLite has the properties `errcode` and `errstr`. */
import { type Handle, host, type SqliteValue } from "../../core/host.ts";
import type { AnyFunction } from "../../core/support.ts";
import { immutableUri } from "./files.ts";

export type Database = Handle<"database">;
export type SqliteFailure = Error & { errcode: number; errstr: string };

/** Constants of sqlite3.h. */
export const OPEN = { readOnly: 1, readWrite: 2, create: 4, uri: 0x40 };
export const OPTION = { foreignKeys: 1002, defensive: 1010, quotedStringsInData: 1013, quotedStringsInSchema: 1014 };
const DETERMINISTIC = 0x800;
const DIRECT_ONLY = 0x80000;
const CANNOT_OPEN = 14;

/** In the order of engine/src/sqlite/functions.rs. */
const PHASE = { call: 0, step: 1, inverse: 2, value: 3, finish: 4 };

/** In the order of engine/src/sqlite/statement.rs. */
const COLUMN_PROPERTIES = ["name", "column", "table", "database", "type"];

const ADVICE =
  "a sandbox writes databases only in a Volume, or in /tmp/scratch if they are disposable, and reads them from `files` of the manifest";

export interface Settings {
  flags: number;
  timeoutMs: number;
  foreignKeys: boolean;
  quotedStrings: boolean;
  defensive: boolean;
}

/** How a library converts values. */
export interface Conversion {
  wantsBigint: boolean;
  received(value: SqliteValue): unknown;
  returned(value: unknown): SqliteValue;
}

export interface Signature {
  name: string;
  /** -1 for any number of arguments. */
  arity: number;
  deterministic?: boolean;
  directOnly?: boolean;
}

export type Aggregate = { start: unknown; step: AnyFunction; inverse?: AnyFunction | null; result?: AnyFunction | null };

export const isSqliteFailure = (error: unknown): error is SqliteFailure => error instanceof Error && Object.hasOwn(error, "errcode");

export const fitsInteger = (value: bigint): boolean => BigInt.asIntN(64, value) === value;

export function openFile(name: string, flags: number): Database {
  const uri = immutableUri(name, !!(flags & OPEN.readWrite));
  try {
    return host.sqliteOpen(uri ?? name, uri ? OPEN.readOnly | OPEN.uri : flags);
  } catch (error) {
    if (isSqliteFailure(error) && (error.errcode & 0xff) === CANNOT_OPEN) error.message += `: ${ADVICE}`;
    throw error;
  }
}

export function openDatabase(name: string, { flags, timeoutMs, foreignKeys, quotedStrings, defensive }: Settings): Database {
  const database = openFile(name, flags);
  host.sqliteConfigure(database, OPTION.foreignKeys, foreignKeys);
  host.sqliteConfigure(database, OPTION.defensive, defensive);
  host.sqliteConfigure(database, OPTION.quotedStringsInData, quotedStrings);
  host.sqliteConfigure(database, OPTION.quotedStringsInSchema, quotedStrings);
  host.sqliteExecute(database, `PRAGMA busy_timeout = ${timeoutMs}`);
  return database;
}

/** Copies a whole database in one step, and returns its number of pages. */
export function backUp(source: Database, from: string, file: string, into: string): number {
  const target = openFile(file, OPEN.readWrite | OPEN.create | OPEN.uri);
  try {
    return host.sqliteBackup(source, from, target, into);
  } finally {
    host.sqliteClose(target);
  }
}

export function columnsOf(statement: Handle<"statement">): Record<string, string | null>[] {
  const properties = COLUMN_PROPERTIES.map((_, at) => host.sqliteColumns(statement, at));
  return properties[0].map((_, column) => Object.fromEntries(COLUMN_PROPERTIES.map((name, at) => [name, properties[at][column] ?? null])));
}

/** Ask after the first step, which prepares the statement again if the schema has changed. */
export const namesOf = (statement: Handle<"statement">): string[] => host.sqliteColumns(statement, 0) as string[];

export const tablesOf = (statement: Handle<"statement">): (string | undefined)[] => host.sqliteColumns(statement, 2);

const flagsOf = ({ deterministic, directOnly }: Signature): number => (deterministic ? DETERMINISTIC : 0) | (directOnly ? DIRECT_ONLY : 0);

export function defineFunction(database: Database, signature: Signature, conversion: Conversion, work: AnyFunction): void {
  host.sqliteDefine(database, [signature.name, "scalar", signature.arity, flagsOf(signature)], conversion.wantsBigint, (values) =>
    conversion.returned(work(...values.map(conversion.received))),
  );
}

/** With `keepsState`, a step that returns `undefined` leaves the state as it is. */
export function defineAggregate(
  database: Database,
  signature: Signature,
  conversion: Conversion,
  { start, step, inverse, result, keepsState }: Aggregate & { keepsState: boolean },
): void {
  const states = new Map<number, unknown>();
  const kind = inverse ? "window" : "aggregate";
  host.sqliteDefine(
    database,
    [signature.name, kind, signature.arity, flagsOf(signature)],
    conversion.wantsBigint,
    (values, phase, group) => {
      if (!states.has(group)) states.set(group, typeof start === "function" ? start() : start);
      const state = states.get(group);
      if (phase === PHASE.finish) states.delete(group);
      if (phase === PHASE.finish || phase === PHASE.value) return conversion.returned(result ? result(state) : state);
      const next = (phase === PHASE.step ? step : (inverse as AnyFunction))(state, ...values.map(conversion.received));
      if (next !== undefined || !keepsState) states.set(group, next);
      return null;
    },
  );
}
