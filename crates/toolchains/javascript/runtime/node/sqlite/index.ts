/** `node:sqlite`, as in Node.js 26. */
import { fileURLToPath } from "node:url";
import { type Handle, host, type SqliteValue } from "../../core/host.ts";
import { type AnyFunction, coded, define, isBinary, refuseOptions, refusing, view } from "../../core/support.ts";
import * as core from "./core.ts";

type StatementOptions = {
  readBigInts?: boolean;
  returnArrays?: boolean;
  allowBareNamedParameters?: boolean;
  allowUnknownNamedParameters?: boolean;
};
type DatabaseOptions = StatementOptions & {
  open?: boolean;
  readOnly?: boolean;
  enableForeignKeyConstraints?: boolean;
  enableDoubleQuotedStringLiterals?: boolean;
  defensive?: boolean;
  timeout?: number;
};
type FunctionOptions = { deterministic?: boolean; directOnly?: boolean; useBigIntArguments?: boolean; varargs?: boolean };
type BackupOptions = { source?: string; target?: string };

const SQLITE_ERROR = "ERR_SQLITE_ERROR";

/** Reads the private connection of a `Database`. */
let connectionOf: (database: Database) => core.Database;

const invalidState = (message: string): Error => coded("ERR_INVALID_STATE", message);

function checked<Result>(work: () => Result): Result {
  try {
    return work();
  } catch (error) {
    if (core.isSqliteFailure(error)) Object.assign(error, { code: SQLITE_ERROR });
    else if (Object(error).code === "ERR_INVALID_STATE") (error as Error).message = (error as Error).message.replace(/^ERR_\w+: /, "");
    throw error;
  }
}

function requireType(value: unknown, type: "string" | "boolean" | "function", name: string): void {
  if (typeof value !== type) throw coded("ERR_INVALID_ARG_TYPE", `The "${name}" argument must be a ${type}.`, TypeError);
}

function pathOf(given: unknown): string {
  if (typeof given !== "string" && !(given instanceof URL) && !(given instanceof Uint8Array))
    throw coded("ERR_INVALID_ARG_TYPE", 'The "path" argument must be a string, Uint8Array, or URL without null bytes.', TypeError);
  return given instanceof URL ? fileURLToPath(given) + given.search : `${typeof given === "string" ? given : Buffer.from(given)}`;
}

/** Undefined if SQLite has no such type. */
function storable(value: unknown): SqliteValue | undefined {
  if (typeof value === "number" || typeof value === "string") return value;
  if (value === null || value === undefined) return null;
  if (typeof value !== "bigint") return isBinary(value) ? view(value) : undefined;
  if (!core.fitsInteger(value)) throw coded("ERR_INVALID_ARG_VALUE", "BigInt value is too large to bind.", TypeError);
  return value;
}

function exact(value: SqliteValue): SqliteValue {
  if (typeof value !== "bigint") return value;
  throw coded("ERR_OUT_OF_RANGE", `Value is too large to be represented as a JavaScript number: ${value}`, RangeError);
}

function conversionOf({ useBigIntArguments = false }: FunctionOptions): core.Conversion {
  const returned = (value: unknown): SqliteValue => {
    const result = storable(value);
    if (result !== undefined) return result;
    const reason = value instanceof Promise ? "Asynchronous user-defined functions are not supported" : undefined;
    throw coded(SQLITE_ERROR, reason ?? "Returned JavaScript value cannot be converted to a SQLite value");
  };
  return { wantsBigint: useBigIntArguments, received: useBigIntArguments ? (value) => value : exact, returned };
}

class Statement {
  readonly sourceSQL: string;
  #database: core.Database;
  #handle: Handle<"statement"> | undefined;
  #parameters: (string | undefined)[];
  #options: StatementOptions;
  /** Counts the executions, so that an iterator notices a later one. */
  #executions = 0;

  constructor(database: core.Database, statement: Handle<"statement">, sql: string, options: StatementOptions) {
    if (!options) throw coded("ERR_ILLEGAL_CONSTRUCTOR", "Illegal constructor");
    this.sourceSQL = sql;
    this.#database = database;
    this.#handle = statement;
    this.#parameters = host.sqliteParameters(statement);
    this.#options = options;
  }

  get #statement(): Handle<"statement"> {
    if (!this.#handle) throw invalidState("statement has been finalized");
    return this.#handle;
  }

  get expandedSQL(): string | undefined {
    return checked(() => host.sqliteExpanded(this.#statement));
  }

  columns(): object[] {
    return checked(() => core.columnsOf(this.#statement));
  }

  run(...values: unknown[]): object {
    return checked(() => {
      this.#bind(values);
      if (host.sqliteStep(this.#statement, false)) host.sqliteReset(this.#statement);
      const [changes, , row] = host.sqliteChanges(this.#database);
      const convert = this.#options.readBigInts ? BigInt : Number;
      return { changes: convert(changes), lastInsertRowid: convert(row) };
    });
  }

  get(...values: unknown[]): unknown {
    return checked(() => {
      this.#bind(values);
      const row = this.#step();
      if (!row) return undefined;
      const names = core.namesOf(this.#statement);
      host.sqliteReset(this.#statement);
      return this.#shaped(row, names);
    });
  }

  all(...values: unknown[]): unknown[] {
    return checked(() => {
      this.#bind(values);
      const rows: SqliteValue[][] = [];
      for (let row = this.#step(); row; row = this.#step()) rows.push(row);
      const names = core.namesOf(this.#statement);
      return rows.map((row) => this.#shaped(row, names));
    });
  }

  iterate(...values: unknown[]): Iterator<unknown> {
    checked(() => this.#bind(values));
    return this.#rows(this.#executions);
  }

  close(): void {
    checked(() => host.sqliteReset(this.#statement));
    this.#handle = undefined;
  }

  /** Closing the database has already finalized its statements. */
  [Symbol.dispose](): void {
    try {
      this.close();
    } catch (error) {
      if (Object(error).code !== "ERR_INVALID_STATE") throw error;
    }
  }

  setReadBigInts(isOn: boolean): void {
    this.#set("readBigInts", isOn);
  }
  setReturnArrays(isOn: boolean): void {
    this.#set("returnArrays", isOn);
  }
  setAllowBareNamedParameters(isOn: boolean): void {
    this.#set("allowBareNamedParameters", isOn);
  }
  setAllowUnknownNamedParameters(isOn: boolean): void {
    this.#set("allowUnknownNamedParameters", isOn);
  }

  #set(option: keyof StatementOptions, isOn: boolean): void {
    requireType(isOn, "boolean", option);
    this.#options[option] = isOn;
  }

  #step(): SqliteValue[] | undefined {
    return host.sqliteStep(this.#statement, !!this.#options.readBigInts);
  }

  *#rows(execution: number): Generator<unknown> {
    let names: string[] | undefined;
    try {
      while (execution === this.#executions) {
        const row = checked(() => this.#step());
        if (!row) return;
        names ??= core.namesOf(this.#statement);
        yield this.#shaped(row, names);
      }
      throw invalidState("iterator was invalidated");
    } finally {
      if (this.#handle && execution === this.#executions) checked(() => host.sqliteReset(this.#statement));
    }
  }

  #shaped(row: SqliteValue[], names: string[]): unknown {
    if (!this.#options.readBigInts) row.forEach(exact);
    if (this.#options.returnArrays) return row;
    const record = Object.create(null);
    for (let at = 0; at < row.length; at++) record[names[at]] = row[at];
    return record;
  }

  #bind(given: unknown[]): void {
    const values = this.#parameters.map((): SqliteValue => null);
    const put = (at: number, value: unknown): void => {
      const stored = typeof value === "boolean" ? BigInt(value) : storable(value);
      if (stored === undefined)
        throw coded("ERR_INVALID_ARG_TYPE", `Provided value cannot be bound to SQLite parameter ${at + 1}.`, TypeError);
      values[at] = stored;
    };
    const hasNamed = typeof given[0] === "object" && given[0] !== null && !isBinary(given[0]);
    for (const [name, value] of hasNamed ? Object.entries(given[0] as object) : []) {
      const at = this.#indexOf(name);
      if (at >= 0) put(at, value);
      else if (!this.#options.allowUnknownNamedParameters) throw invalidState(`Unknown named parameter '${name}'`);
    }
    let at = 0;
    for (const value of hasNamed ? given.slice(1) : given) {
      while ((this.#parameters[at]?.[0] ?? "?") !== "?") at++;
      put(at++, value);
    }
    host.sqliteBind(this.#statement, values);
    this.#executions++;
  }

  #indexOf(name: string): number {
    const at = this.#parameters.indexOf(name);
    if (at >= 0 || this.#options.allowBareNamedParameters === false) return at;
    const [first, second] = this.#parameters.filter((parameter) => parameter?.slice(1) === name);
    if (second) throw invalidState(`Cannot create bare named parameter '${name}' because of conflicting names '${first}' and '${second}'.`);
    return first ? this.#parameters.indexOf(first) : -1;
  }
}

class Database {
  #path: string;
  #options: DatabaseOptions;
  #database: core.Database | undefined;

  static {
    connectionOf = (database) => database.#connection();
  }

  constructor(path: unknown, options: DatabaseOptions = {}) {
    refuseOptions("Database", options, ["allowExtension"], "FTS5, R*Tree, JSON and the math functions are built in");
    this.#path = pathOf(path);
    this.#options = { ...options };
    if (options.open !== false) this.open();
  }

  get isOpen(): boolean {
    return !!this.#database;
  }

  get isTransaction(): boolean {
    return host.sqliteInTransaction(this.#connection());
  }

  open(): void {
    if (this.#database) throw invalidState("database is already open");
    const { readOnly, timeout = 0, enableForeignKeyConstraints = true, enableDoubleQuotedStringLiterals = false } = this.#options;
    const settings = {
      flags: core.OPEN.uri | (readOnly ? core.OPEN.readOnly : core.OPEN.readWrite | core.OPEN.create),
      timeoutMs: timeout | 0,
      foreignKeys: enableForeignKeyConstraints,
      quotedStrings: enableDoubleQuotedStringLiterals,
      defensive: this.#options.defensive ?? true,
    };
    this.#database = checked(() => core.openDatabase(this.#path, settings));
  }

  close(): void {
    checked(() => host.sqliteClose(this.#connection()));
    this.#database = undefined;
  }

  [Symbol.dispose](): void {
    if (this.#database) this.close();
  }

  exec(sql: string): void {
    const database = this.#connection();
    requireType(sql, "string", "sql");
    checked(() => host.sqliteExecute(database, sql));
  }

  prepare(sql: string, options?: StatementOptions): Statement {
    const database = this.#connection();
    requireType(sql, "string", "sql");
    const [statement, rest] = checked(() => host.sqlitePrepare(database, sql));
    if (!statement) throw coded("ERR_INVALID_ARG_VALUE", "The SQL query contains no statements.", TypeError);
    return new Statement(database, statement, sql.slice(0, sql.length - rest.length), { ...this.#options, ...options });
  }

  location(schema = "main"): string | null {
    return host.sqliteLocation(this.#connection(), schema) || null;
  }

  serialize(schema = "main"): Uint8Array {
    requireType(schema, "string", "dbName");
    return checked(() => host.sqliteSerialize(this.#connection(), schema));
  }

  enableDefensive(isOn: boolean): void {
    host.sqliteConfigure(this.#connection(), core.OPTION.defensive, !!isOn);
  }

  function(name: string, ...rest: [AnyFunction] | [FunctionOptions, AnyFunction]): void {
    const [options, work]: [FunctionOptions, AnyFunction] = rest.length === 1 ? [{}, rest[0]] : rest;
    requireType(name, "string", "name");
    requireType(work, "function", "function");
    const signature = { ...options, name, arity: options.varargs ? -1 : work.length };
    checked(() => core.defineFunction(this.#connection(), signature, conversionOf(options), work));
  }

  aggregate(name: string, options: FunctionOptions & core.Aggregate): void {
    requireType(name, "string", "name");
    requireType(options?.step, "function", "options.step");
    const arity = options.varargs ? -1 : Math.max(options.step.length - 1, (options.inverse?.length ?? 0) - 1, 0);
    const aggregate = { ...options, keepsState: false };
    checked(() => core.defineAggregate(this.#connection(), { ...options, name, arity }, conversionOf(options), aggregate));
  }

  #connection(): core.Database {
    if (!this.#database) throw invalidState("database is not open");
    return this.#database;
  }
}

const MISSING = "applyChangeset createModule createSession createTagStore deserialize enableLoadExtension loadExtension setAuthorizer";
define(Database.prototype, refusing("Database", MISSING));
define(Statement.prototype, refusing("Statement", "resetStats stat"));

async function backup(source: Database, path: unknown, options: BackupOptions = {}): Promise<number> {
  return checked(() => core.backUp(connectionOf(source), options.source ?? "main", pathOf(path), options.target ?? "main"));
}

export const sqlite = { Database, Statement, DatabaseSync: Database, StatementSync: Statement, backup, constants: {} };
