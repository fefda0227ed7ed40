/** The addon of better-sqlite3. The package keeps its JavaScript, which checks the arguments. build/sqlite.ts connects the two. */
import { type Handle, host, type SqliteValue } from "../../core/host.ts";
import { type AnyFunction, unsupported } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { locate } from "../fs/calls.ts";
import { logRefusedWrite } from "../fs/changes.ts";
import { codeName } from "./codes.ts";
import * as core from "./core.ts";

type Mode = "flat" | "pluck" | "expand" | "raw";
type ErrorClass = new (message: string, code: string) => Error;
type Opening = [
  file: string,
  name: string,
  isInMemory: boolean,
  isReadOnly: boolean,
  mustExist: boolean,
  timeoutMs: number,
  log: AnyFunction | null,
  content: Uint8Array | null,
  descriptor?: number | null,
];
/** `safeIntegers` is 0, 1, or 2 for the default of the database. */
type Definition = [name: string, arity: number, safeIntegers: number, deterministic: boolean, directOnly: boolean];

/** What may follow the only statement of a text. */
const ONLY_COMMENTS = /^(?:[\s;]|--[^\n]*(?:\n|$)|\/\*(?:[^*]|\*(?!\/))*(?:\*\/|$))*$/;

/** The name of the table of a computed column. */
const NO_TABLE = "$";

let SqliteError: ErrorClass;

function checked<Result>(work: () => Result): Result {
  try {
    return work();
  } catch (error) {
    throw core.isSqliteFailure(error) ? new SqliteError(error.message, codeName(error.errcode)) : error;
  }
}

function switched(values: unknown[]): boolean {
  if (values.length > 0 && typeof values[0] !== "boolean") throw new TypeError("Expected first argument to be a boolean");
  return values[0] !== false;
}

/** Undefined if SQLite has no such type. */
function storable(value: unknown): SqliteValue | undefined {
  if (typeof value === "number" || typeof value === "string" || value instanceof Uint8Array) return value;
  if (typeof value !== "bigint") return value == null ? null : undefined;
  if (!core.fitsInteger(value)) throw new RangeError("The bound string, buffer, or bigint is too big");
  return value;
}

function received(value: SqliteValue, wantsBigint: boolean): unknown {
  return typeof value === "bigint" ? (wantsBigint ? value : Number(value)) : value instanceof Uint8Array ? asBuffer(value) : value;
}

function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value);
  return !prototype || !Object.getPrototypeOf(prototype);
}

/** The values of `parameters`, which are the names of a statement's parameters, or undefined for those without a name. */
function parameterValues(parameters: (string | undefined)[], given: unknown[]): SqliteValue[] {
  const [anonymous, hasNames] = [[] as unknown[], parameters.some(Boolean)];
  let named: object | undefined;
  for (const value of given) {
    if (Array.isArray(value)) for (const item of value) anonymous.push(item);
    else if (typeof value !== "object" || value === null || value instanceof Uint8Array) anonymous.push(value);
    else if (!isPlain(value) && hasNames) throw new TypeError("Named parameters can only be passed within plain objects");
    else if (!isPlain(value)) anonymous.push(value);
    else if (named) throw new TypeError("You cannot specify named parameters in two different objects");
    else named = value;
  }
  let used = 0;
  const take = (name: string | undefined): unknown => {
    if (name && named && !Object.hasOwn(named, name.slice(1))) throw new RangeError(`Missing named parameter "${name.slice(1)}"`);
    if (name && named) return Reflect.get(named, name.slice(1));
    if (!name && used < anonymous.length) return anonymous[used++];
    if (anonymous.length > parameters.filter((other) => !other).length) throw new RangeError("Too many parameter values were provided");
    throw hasNames && !named ? new TypeError("Missing named parameters") : new RangeError("Too few parameter values were provided");
  };
  const values = parameters.map((name) => storable(take(name)));
  if (values.includes(undefined)) throw new TypeError("SQLite3 can only bind numbers, strings, bigints, buffers, and null");
  if (used < anonymous.length) throw new RangeError("Too many parameter values were provided");
  return values as SqliteValue[];
}

class Statement {
  readonly reader: boolean;
  readonly readonly: boolean;
  readonly source: string;
  readonly database: object;
  #owner: Database;
  #statement: Handle<"statement">;
  #parameters: (string | undefined)[];
  #mode: Mode = "flat";
  #wantsBigint: boolean;
  #isBound: boolean;
  #isIterating = false;

  constructor(owner: Database, source: string, database: object, isPragma: boolean, isExplain: boolean) {
    const [statement, rest] = checked(() => host.sqlitePrepare(owner.connection(), source));
    if (!statement) throw new RangeError("The supplied SQL string contains no statements");
    if (!ONLY_COMMENTS.test(rest)) throw new RangeError("The supplied SQL string contains more than one statement");
    this.reader = isPragma || core.namesOf(statement).length > 0;
    this.readonly = host.sqliteIsReadOnly(statement);
    this.source = source;
    this.database = database;
    this.#owner = owner;
    this.#statement = statement;
    this.#parameters = host.sqliteParameters(statement);
    this.#wantsBigint = owner.wantsBigint;
    this.#isBound = isExplain;
  }

  get busy(): boolean {
    return this.#isIterating;
  }

  run(...values: unknown[]): object {
    const connection = this.#start(values);
    const [, before] = host.sqliteChanges(connection);
    checked(() => host.sqliteStep(this.#statement, false) && host.sqliteReset(this.#statement));
    const [changes, total, row] = host.sqliteChanges(connection);
    return { changes: total === before ? 0 : changes, lastInsertRowid: this.#wantsBigint ? BigInt(row) : Number(row) };
  }

  get(...values: unknown[]): unknown {
    this.#startReading(values);
    return checked(() => {
      const row = this.#step();
      const shaped = row && this.#shaper()(row);
      host.sqliteReset(this.#statement);
      return shaped;
    });
  }

  all(...values: unknown[]): unknown[] {
    this.#startReading(values);
    return checked(() => {
      const rows: SqliteValue[][] = [];
      for (let row = this.#step(); row; row = this.#step()) rows.push(row);
      return rows.map(this.#shaper());
    });
  }

  iterate(...values: unknown[]): IterableIterator<unknown> {
    this.#startReading(values);
    this.#isIterating = true;
    let [isDone, shape] = [false, undefined as ((row: SqliteValue[]) => unknown) | undefined];
    const finish = (): IteratorResult<unknown> => {
      const wasRunning = !isDone;
      isDone = true;
      if (wasRunning) this.#isIterating = false;
      if (wasRunning && this.#owner.open) checked(() => host.sqliteReset(this.#statement));
      return { value: undefined, done: true };
    };
    const next = (): IteratorResult<unknown> => {
      try {
        const row = isDone ? undefined : checked(() => this.#step());
        if (!row) return finish();
        shape ??= this.#shaper();
        return { value: shape(row), done: false };
      } catch (error) {
        finish();
        throw error;
      }
    };
    const iterator = { statement: this, next, return: finish, [Symbol.iterator]: () => iterator };
    return iterator;
  }

  bind(...values: unknown[]): this {
    if (this.#isBound) throw new TypeError("The bind() method can only be invoked once per statement object");
    this.#requireIdle();
    checked(() => host.sqliteBind(this.#statement, parameterValues(this.#parameters, values)));
    this.#isBound = true;
    return this;
  }

  pluck(...values: unknown[]): this {
    return this.#setMode("pluck", values);
  }
  expand(...values: unknown[]): this {
    return this.#setMode("expand", values);
  }
  raw(...values: unknown[]): this {
    return this.#setMode("raw", values);
  }

  safeIntegers(...values: unknown[]): this {
    this.#wantsBigint = switched(values);
    return this;
  }

  columns(): object[] {
    if (!this.reader) throw new TypeError("The columns() method is only for statements that return data");
    this.#owner.connection();
    return core.columnsOf(this.#statement);
  }

  toString(): string {
    return (this.#isBound && this.#owner.open && host.sqliteExpanded(this.#statement)) || this.source;
  }

  #setMode(mode: Mode, values: unknown[]): this {
    if (!this.reader) throw new TypeError(`The ${mode}() method is only for statements that return data`);
    this.#mode = switched(values) ? mode : this.#mode === mode ? "flat" : this.#mode;
    return this;
  }

  #requireIdle(): core.Database {
    const connection = this.#owner.connection();
    if (this.#isIterating) throw new TypeError("This statement is busy executing a query");
    return connection;
  }

  #start(values: unknown[]): core.Database {
    const connection = this.#requireIdle();
    if (!this.#isBound) checked(() => host.sqliteBind(this.#statement, parameterValues(this.#parameters, values)));
    else if (values.length > 0) throw new TypeError("This statement already has bound parameters");
    this.#owner.log?.call(undefined, host.sqliteExpanded(this.#statement));
    return connection;
  }

  #startReading(values: unknown[]): void {
    if (!this.reader) throw new TypeError("This statement does not return data. Use run() instead");
    this.#start(values);
  }

  #step(): SqliteValue[] | undefined {
    return host.sqliteStep(this.#statement, this.#wantsBigint);
  }

  #shaper(): (row: SqliteValue[]) => unknown {
    const convert = (value: SqliteValue): unknown => received(value, this.#wantsBigint);
    if (this.#mode === "pluck") return (row) => convert(row[0]);
    if (this.#mode === "raw") return (row) => row.map(convert);
    const [names, tables] = [core.namesOf(this.#statement), this.#mode === "expand" && core.tablesOf(this.#statement)];
    return (row) => {
      const record: Record<string, unknown> = {};
      for (let at = 0; at < row.length; at++) {
        const table = tables && (tables[at] ?? NO_TABLE);
        if (table === false) record[names[at]] = convert(row[at]);
        else record[table] = { ...(record[table] as object), [names[at]]: convert(row[at]) };
      }
      return record;
    };
  }
}

class Database {
  readonly name: string;
  readonly memory: boolean;
  readonly readonly: boolean;
  readonly log: AnyFunction | null;
  wantsBigint = false;
  #database: core.Database | undefined;

  constructor(...[file, name, isInMemory, isReadOnly, mustExist, timeoutMs, log, content, descriptor]: Opening) {
    if (descriptor != null) throw unsupported("opening a database by its descriptor", "pass its path");
    const { readOnly, readWrite, create } = core.OPEN;
    const flags = isReadOnly && !content ? readOnly : mustExist ? readWrite : readWrite | create;
    const database = checked(() => core.openDatabase(file, { flags, timeoutMs, foreignKeys: true, quotedStrings: false, defensive: true }));
    if (content) checked(() => host.sqliteDeserialize(database, content, isReadOnly));
    this.name = name;
    this.memory = isInMemory;
    this.readonly = isReadOnly;
    this.log = log;
    this.#database = database;
  }

  get open(): boolean {
    return !!this.#database;
  }

  get inTransaction(): boolean {
    return !!this.#database && host.sqliteInTransaction(this.#database);
  }

  connection(): core.Database {
    if (!this.#database) throw new TypeError("The database connection is not open");
    return this.#database;
  }

  prepare(source: unknown, database: object, isPragma: boolean, isExplain = false): Statement {
    if (typeof source !== "string") throw new TypeError("Expected first argument to be a string");
    return new Statement(this, source, database, isPragma, isExplain);
  }

  exec(source: unknown): void {
    if (typeof source !== "string") throw new TypeError("Expected first argument to be a string");
    const connection = this.connection();
    this.log?.call(undefined, source);
    checked(() => host.sqliteExecute(connection, source));
  }

  close(): void {
    if (this.#database) host.sqliteClose(this.#database);
    this.#database = undefined;
  }

  defaultSafeIntegers(...values: unknown[]): void {
    this.wantsBigint = switched(values);
  }

  unsafeMode(...values: unknown[]): void {
    host.sqliteConfigure(this.connection(), core.OPTION.defensive, !switched(values));
  }

  function(work: AnyFunction, ...definition: Definition): void {
    checked(() => core.defineFunction(this.connection(), ...this.#described(definition), work));
  }

  aggregate(start: unknown, step: AnyFunction, inverse: AnyFunction | null, result: AnyFunction | null, ...definition: Definition): void {
    checked(() =>
      core.defineAggregate(this.connection(), ...this.#described(definition), { start, step, inverse, result, keepsState: true }),
    );
  }

  serialize(schema: string): Buffer {
    return asBuffer(checked(() => host.sqliteSerialize(this.connection(), schema)));
  }

  /** The first transfer copies all pages. */
  backup(_database: object, schema: string, file: string): object {
    const transfer = () => ({ totalPages: checked(() => core.backUp(this.connection(), schema, file, "main")), remainingPages: 0 });
    return { transfer, close() {} };
  }

  table(): never {
    throw unsupported("a virtual table of better-sqlite3", "use `json_each` or a temporary table");
  }

  loadExtension(): never {
    throw unsupported("an extension of SQLite", "FTS5, R*Tree, JSON and the math functions are built in");
  }

  #described([name, arity, safeIntegers, deterministic, directOnly]: Definition): [core.Signature, core.Conversion] {
    const wantsBigint = safeIntegers < 2 ? !!safeIntegers : this.wantsBigint;
    const returned = (value: unknown): SqliteValue => {
      const result = storable(value);
      if (result === undefined) throw new TypeError(`User-defined function ${name}() returned an invalid value`);
      return result;
    };
    return [
      { name, arity, deterministic, directOnly },
      { wantsBigint, received: (value) => received(value, wantsBigint), returned },
    ];
  }
}

function initialize(errorClass: ErrorClass): void {
  SqliteError = errorClass;
}

/** The package itself refuses to create a database in a directory that does not exist. */
const noteMissingDirectory = (name: string): void => logRefusedWrite(locate(name));

/** Version 13 has renamed `setErrorConstructor`. */
export const betterSqlite3 = { Database, initialize, setErrorConstructor: initialize, noteMissingDirectory };
