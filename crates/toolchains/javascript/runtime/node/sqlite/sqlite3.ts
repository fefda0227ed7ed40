/** The addon of the package `sqlite3`. The package keeps its JavaScript, which has `db.run`, `cached` and `verbose`. */
import { type Handle, host, type SqliteValue } from "../../core/host.ts";
import { type AnyFunction, takeCallback, unsupported } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { PRIMARY } from "./codes.ts";
import * as core from "./core.ts";
import { CODE, type Emitter, type Job, Jobs, sqliteError } from "./jobs.ts";

/** A position from 1 on, or a name with its prefix. */
type Parameter = [key: number | string, value: SqliteValue];
type Row = Record<string, unknown>;

const FLAGS = { READONLY: 1, READWRITE: 2, CREATE: 4, URI: 0x40, FULLMUTEX: 0x10000, SHAREDCACHE: 0x20000, PRIVATECACHE: 0x40000 };
const BUSY_TIMEOUT_MS = 1000;

/** What a database shares with its statements and backups. */
class Connection {
  readonly jobs = new Jobs(() => Number(this.value("PRAGMA busy_timeout")));
  /** The events that `configure` has switched on. */
  readonly events = new Set<string>();
  handle: core.Database | undefined;
  isClosed = false;

  /** After a failure to open, no other call has a result. */
  add(job: Omit<Job, "work">, work: (handle: core.Database) => unknown[] | undefined): void {
    const checked = (): unknown[] | undefined => {
      if (this.isClosed) throw sqliteError(CODE.misuse, "Database is closed");
      return this.handle && work(this.handle);
    };
    this.jobs.add({ ...job, work: checked });
  }

  value(sql: string): SqliteValue | undefined {
    const [statement] = this.handle ? host.sqlitePrepare(this.handle, sql) : [];
    const row = statement && host.sqliteStep(statement, false);
    if (statement) host.sqliteReset(statement);
    return row?.[0];
  }
}

const connections = new WeakMap<object, Connection>();

const emitter = (target: object): Emitter => target as Emitter;

function connectionOf(database: object): Connection {
  const connection = connections.get(database);
  if (!connection) throw new TypeError("Database object expected");
  return connection;
}

function optionalCallback(value: unknown): AnyFunction | undefined {
  if (value !== undefined && typeof value !== "function") throw new TypeError("Callback expected");
  return value as AnyFunction | undefined;
}

function storable(value: unknown): SqliteValue {
  if (typeof value === "number") return (value | 0) === value ? BigInt(value) : value;
  if (typeof value === "string" || value instanceof Uint8Array) return value;
  if (typeof value === "boolean") return BigInt(value);
  if (value instanceof Date) return value.getTime();
  if (value instanceof RegExp) return `${value}`;
  return Object(value) === value ? "[object Object]" : null;
}

/** An undefined value is skipped, even if the statement has no such parameter. Undefined if the call keeps the earlier values. */
function parametersOf(given: unknown[]): Parameter[] | undefined {
  const [first] = given;
  const isValue = Object(first) !== first || first instanceof Date || first instanceof RegExp || first instanceof Uint8Array;
  const entries: [number | string, unknown][] =
    isValue || Array.isArray(first)
      ? Array.from(isValue ? given : (first as unknown[]), (value, at) => [at + 1, value])
      : Object.entries(first as object).map(([key, value]) => [/^\d+$/.test(key) ? Number(key) : key, value]);
  if (entries.length === 0) return undefined;
  return entries.filter(([, value]) => value !== undefined).map(([key, value]) => [key, storable(value)]);
}

function recordsOf(statement: Handle<"statement">, rows: SqliteValue[][]): Row[] {
  const names = rows.length > 0 ? core.namesOf(statement) : [];
  return rows.map((row) => {
    const record: Row = {};
    for (let at = 0; at < row.length; at++) {
      const value = row[at];
      record[names[at]] = typeof value === "bigint" ? Number(value) : value instanceof Uint8Array ? asBuffer(value) : value;
    }
    return record;
  });
}

class Statement {
  declare readonly sql: string;
  declare lastID: number;
  declare changes: number;
  #database: object;
  #connection: Connection;
  /** Undefined for a text without a statement. */
  #statement: Handle<"statement"> | undefined;
  #state: "unprepared" | "prepared" | "finalized" = "unprepared";
  /** The rows that `get` has yet to return, once the statement has run to its end. */
  #unread: Row[] | undefined;

  constructor(database: object, sql: unknown, callback?: unknown) {
    this.#database = database;
    this.#connection = connectionOf(database);
    if (typeof sql !== "string") throw new TypeError("SQL query expected");
    Object.defineProperty(this, "sql", { value: sql });
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback) }, (handle) => {
      [this.#statement] = host.sqlitePrepare(handle, sql);
      this.#state = "prepared";
      return [null];
    });
  }

  bind(...values: unknown[]): this {
    return this.#add(values, () => [null]);
  }

  reset(callback?: unknown): this {
    return this.#add([optionalCallback(callback)], () => {
      this.#reset();
      return [null];
    });
  }

  run(...values: unknown[]): this {
    return this.#add(values, (handle) => {
      this.#rows();
      const [changes, , row] = host.sqliteChanges(handle);
      [this.lastID, this.changes] = [Number(row), changes];
      return [null];
    });
  }

  /** Without parameters it returns the next row. A change runs to its end, so that it is committed before the program learns of it. */
  get(...values: unknown[]): this {
    return this.#add(values, () => {
      const statement = this.#statement;
      if (!this.#unread && statement && host.sqliteIsReadOnly(statement)) {
        const row = this.#traced(statement, () => host.sqliteStep(statement, false));
        if (row) return [null, recordsOf(statement, [row])[0]];
        this.#unread = [];
      }
      this.#unread ??= this.#rows();
      return this.#unread.length > 0 ? [null, this.#unread.shift()] : [null];
    });
  }

  all(...values: unknown[]): this {
    return this.#add(values, () => [null, this.#rows()]);
  }

  each(...values: unknown[]): this {
    const complete = typeof values.at(-2) === "function" ? takeCallback<AnyFunction>(values) : undefined;
    const callback = values.at(-1);
    let rows: Row[] | undefined;
    const work = (): undefined => {
      rows = this.#rows();
    };
    return this.#add(values, work, () => {
      if (!rows) return;
      for (const row of typeof callback === "function" ? rows : []) (callback as AnyFunction).call(this, null, row);
      complete?.call(this, null, rows.length);
    });
  }

  finalize(callback?: unknown): object {
    const work = (): unknown[] | undefined => {
      if (!this.#isPrepared()) return undefined;
      if (this.#connection.handle) this.#reset();
      [this.#state, this.#statement] = ["finalized", undefined];
      return [];
    };
    this.#connection.jobs.add({ target: emitter(this), callback: optionalCallback(callback), work });
    return this.#database;
  }

  #add(values: unknown[], work: (handle: core.Database) => unknown[] | undefined, after?: () => void): this {
    const callback = typeof values.at(-1) === "function" ? (values.pop() as AnyFunction) : undefined;
    const parameters = values.length === 1 && values[0] === undefined ? undefined : parametersOf(values);
    const bound = (): unknown[] | undefined => {
      if (!this.#isPrepared()) return undefined;
      if (!this.#connection.handle) throw sqliteError(CODE.misuse, "Database is closed");
      if (parameters) this.#bind(parameters);
      return work(this.#connection.handle);
    };
    this.#connection.jobs.add({ target: emitter(this), callback, work: bound, after });
    return this;
  }

  /** If preparing has failed, only its own callback gets the error. */
  #isPrepared(): boolean {
    if (this.#state === "finalized") throw sqliteError(CODE.misuse, "Statement is already finalized");
    return this.#state === "prepared";
  }

  #bind(parameters: Parameter[]): void {
    const names = this.#statement ? host.sqliteParameters(this.#statement) : [];
    const values: SqliteValue[] = names.map(() => null);
    for (const [key, value] of parameters) {
      const at = typeof key === "number" ? key - 1 : names.indexOf(key);
      if (at < 0 || at >= names.length) throw sqliteError(CODE.range, "column index out of range");
      values[at] = value;
    }
    this.#unread = undefined;
    if (this.#statement) host.sqliteBind(this.#statement, values);
  }

  #reset(): void {
    this.#unread = undefined;
    if (this.#statement) host.sqliteReset(this.#statement);
  }

  #rows(): Row[] {
    const [statement, rows] = [this.#statement, [] as SqliteValue[][]];
    this.#reset();
    if (!statement) return [];
    this.#traced(statement, () => {
      for (let row = host.sqliteStep(statement, false); row; row = host.sqliteStep(statement, false)) rows.push(row);
    });
    return recordsOf(statement, rows);
  }

  #traced<Result>(statement: Handle<"statement">, work: () => Result): Result {
    return this.#connection.events.size > 0 ? traced(this.#database, host.sqliteExpanded(statement) ?? this.sql, work) : work();
  }
}

function traced<Result>(database: object, sql: string, work: () => Result): Result {
  const [{ events }, startedAt] = [connectionOf(database), performance.now()];
  if (events.has("trace")) process.nextTick(() => emitter(database).emit("trace", sql));
  const result = work();
  const elapsedMs = Math.round(performance.now() - startedAt);
  if (events.has("profile")) process.nextTick(() => emitter(database).emit("profile", sql, elapsedMs));
  return result;
}

class Database {
  declare readonly filename: string;
  declare readonly mode: number;
  #connection = new Connection();

  constructor(filename: unknown, ...rest: unknown[]) {
    if (typeof filename !== "string") throw new TypeError("String expected");
    const flags = Number.isInteger(rest[0]) ? (rest.shift() as number) : FLAGS.READWRITE | FLAGS.CREATE | FLAGS.FULLMUTEX;
    Object.defineProperties(this, { filename: { value: filename }, mode: { value: flags } });
    connections.set(this, this.#connection);
    const work = (): unknown[] => {
      const settings = { flags, timeoutMs: BUSY_TIMEOUT_MS, foreignKeys: false, quotedStrings: true, defensive: false };
      this.#connection.handle = core.openDatabase(filename, settings);
      return [null];
    };
    const callback = typeof rest[0] === "function" ? (rest[0] as AnyFunction) : undefined;
    this.#connection.jobs.add({ target: emitter(this), callback, work, after: () => emitter(this).emit("open") });
  }

  get open(): boolean {
    return !!this.#connection.handle;
  }

  exec(sql: unknown, callback?: unknown): this {
    if (typeof sql !== "string") throw new TypeError("Argument 0 must be a string");
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback), isOnce: /;\s*\S/.test(sql) }, (handle) => {
      traced(this, sql, () => host.sqliteExecute(handle, sql));
      return [null];
    });
    return this;
  }

  wait(callback?: unknown): this {
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback), isLast: true }, () => [null]);
    return this;
  }

  close(callback?: unknown): this {
    const after = (): unknown => this.#connection.isClosed && emitter(this).emit("close");
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback), isLast: true, after }, (handle) => {
      host.sqliteClose(handle);
      [this.#connection.handle, this.#connection.isClosed] = [undefined, true];
      return [null];
    });
    return this;
  }

  serialize(callback?: unknown): this {
    optionalCallback(callback)?.call(this);
    return this;
  }

  parallelize(callback?: unknown): this {
    return this.serialize(callback);
  }

  configure(option: string, value: unknown): this {
    if (option === "trace" || option === "profile") this.#connection.events[value ? "add" : "delete"](option);
    else if (option === "busyTimeout" && typeof value === "number") this.exec(`PRAGMA busy_timeout = ${value | 0}`);
    else if (option === "busyTimeout") throw new TypeError("Value must be an integer");
    else if (option === "limit") throw unsupported("setting a limit of SQLite", "check the size of the input in the program");
    else if (option !== "change") throw new TypeError(`${option} is not a valid configuration option`);
    else if (value) throw unsupported("the event `change` of sqlite3", "use a trigger, or `RETURNING`");
    return this;
  }

  /** No statement is running while the program runs. */
  interrupt(): this {
    if (!this.open) throw new Error("Database is not open");
    return this;
  }

  loadExtension(): never {
    throw unsupported("an extension of SQLite", "FTS5, R*Tree, JSON and the math functions are built in");
  }
}

/** The first step copies all pages. */
class Backup {
  readonly idle = true;
  completed = false;
  failed = false;
  remaining = -1;
  pageCount = -1;
  #connection: Connection;
  #copy: (handle: core.Database) => number;

  constructor(database: object, file: string, from: string, into: string, isFileTarget: boolean, callback?: unknown) {
    if (!isFileTarget) throw unsupported("restoring a backup with sqlite3", "copy the file before the program opens it");
    this.#connection = connectionOf(database);
    this.#copy = (handle) => core.backUp(handle, from, file, into);
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback) }, () => [null]);
  }

  step(_pages: number, callback?: unknown): this {
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback) }, (handle) => {
      this.failed = true;
      if (!this.completed) this.pageCount = this.#copy(handle);
      [this.completed, this.failed, this.remaining] = [true, false, 0];
      return [null, true];
    });
    return this;
  }

  finish(callback?: unknown): this {
    this.#connection.add({ target: emitter(this), callback: optionalCallback(callback) }, () => []);
    return this;
  }
}

/** Called when the program loads the package. */
export function sqlite3(): object {
  const probe = new Connection();
  probe.handle = core.openFile(":memory:", FLAGS.READWRITE);
  const [VERSION, SOURCE_ID] = ["version", "source_id"].map((name) => `${probe.value(`SELECT sqlite_${name}()`)}`);
  host.sqliteClose(probe.handle);
  const VERSION_NUMBER = VERSION.split(".").reduce((number, part) => number * 1000 + Number(part), 0);
  const flags = Object.entries(FLAGS).map(([name, flag]) => [`OPEN_${name}`, flag]);
  const codes = ["OK", ...PRIMARY].map((name, code) => [name, code]);
  return { Database, Statement, Backup, VERSION, SOURCE_ID, VERSION_NUMBER, ...Object.fromEntries([...flags, ...codes]) };
}
