/** `console`, and its class. */
import { formatWithOptions, inspect } from "node-inspect-extracted";
import { host } from "../core/host.ts";
import { coded } from "../core/support.ts";

type Sink = { write(text: string): unknown };
type Options = { stdout: Sink; stderr?: Sink; colorMode?: boolean | "auto"; inspectOptions?: object; groupIndentation?: number };

const implementations = new WeakMap<object, object>();

const isObject = (value: unknown): value is object => Object(value) === value;

function cellOf(value: unknown): string {
  const depth = isObject(value) && !Array.isArray(value) && Object.keys(value).length > 2 ? -1 : 0;
  return inspect(value, { depth, maxArrayLength: 3, breakLength: Infinity });
}

/** The rows of `console.table`, beginning with its head. */
function rowsOf(data: object, wanted?: string[]): string[][] {
  if (data instanceof Map) return [["(iteration index)", "Key", "Values"], ...[...data].map((pair, at) => [at, ...pair].map(cellOf))];
  if (data instanceof Set) return [["(iteration index)", "Values"], ...[...data].map((value, at) => [at, value].map(cellOf))];
  const entries = Object.entries(data);
  const columns = wanted ?? [...new Set(entries.flatMap(([, row]) => (isObject(row) ? Object.keys(row) : [])))];
  const hasValues = !wanted && entries.some(([, row]) => !isObject(row));
  const cells = ([index, row]: [string, unknown]): string[] => [
    index,
    ...columns.map((name) => (isObject(row) && Object.hasOwn(row, name) ? cellOf(Reflect.get(row, name)) : "")),
    ...(hasValues ? [isObject(row) ? "" : cellOf(row)] : []),
  ];
  return [["(index)", ...columns, ...(hasValues ? ["Values"] : [])], ...entries.map(cells)];
}

function drawn(rows: string[][]): string {
  const widths = rows[0].map((_, column) => rows.reduce((most, row) => Math.max(most, row[column].length), 0));
  const rule = ([left, middle, right]: string): string => left + widths.map((width) => "─".repeat(width + 2)).join(middle) + right;
  const [head, ...body] = rows.map((row) => `│ ${row.map((cell, column) => cell.padEnd(widths[column])).join(" │ ")} │`);
  return [rule("┌┬┐"), head, rule("├┼┤"), ...body, rule("└┴┘")].join("\n");
}

export function Console(this: unknown, first: Sink | Options, second?: Sink): object {
  const options: Options = "write" in Object(first) ? { stdout: first as Sink, stderr: second } : Object(first);
  const { stdout, stderr = stdout, groupIndentation = 2 } = options;
  if (typeof stdout?.write !== "function" || typeof stderr?.write !== "function")
    throw coded("ERR_CONSOLE_WRITABLE_STREAM", "Console expects a writable stream instance for stdout and stderr", TypeError);
  const style = { colors: options.colorMode === true, ...options.inspectOptions };
  const [counts, starts] = [new Map<string, number>(), new Map<string, number>()];
  let indentation = "";
  const print = (sink: Sink, values: unknown[]): void => {
    const text = formatWithOptions(style, ...values);
    sink.write(`${indentation ? text.replace(/^/gm, indentation) : text}\n`);
  };
  const log = (...values: unknown[]): void => print(stdout, values);
  const error = (...values: unknown[]): void => print(stderr, values);
  const group = (...values: unknown[]): void => {
    if (values.length > 0) log(...values);
    indentation += " ".repeat(groupIndentation);
  };
  const timeLog = (label: unknown = "default", ...values: unknown[]): void => {
    const millis = host.now() - Number(starts.get(`${label}`));
    if (Number.isNaN(millis)) process.emitWarning(`No such label '${label}' for console.timeLog()`);
    else log("%s: %s", `${label}`, millis < 1000 ? `${Number(millis.toFixed(3))}ms` : `${(millis / 1000).toFixed(3)}s`, ...values);
  };
  const methods = {
    ...{ log, info: log, debug: log, dirxml: log, error, warn: error, group, groupCollapsed: group, timeLog },
    dir: (value: unknown, given?: object) => log("%s", inspect(value, { customInspect: false, ...style, ...given })),
    table: (data: unknown, columns?: string[]) => log(isObject(data) ? drawn(rowsOf(data, columns)) : data),
    trace: (...values: unknown[]) => error(new Error(formatWithOptions(style, ...values)).stack?.replace("Error", "Trace")),
    assert(holds: unknown, ...values: unknown[]): void {
      const hasText = typeof values[0] === "string";
      if (!holds) error(`Assertion failed${hasText ? `: ${values.shift()}` : ""}`, ...values);
    },
    count: (label: unknown = "default") => log(`${label}: ${counts.set(`${label}`, (counts.get(`${label}`) ?? 0) + 1).get(`${label}`)}`),
    countReset: (label: unknown = "default") => void counts.delete(`${label}`),
    time: (label: unknown = "default") => void (starts.has(`${label}`) || starts.set(`${label}`, host.now())),
    timeEnd(label: unknown = "default"): void {
      timeLog(label);
      starts.delete(`${label}`);
    },
    groupEnd(): void {
      indentation = indentation.slice(groupIndentation);
    },
    // These need a terminal or an inspector.
    ...Object.fromEntries(["clear", "profile", "profileEnd", "timeStamp"].map((name) => [name, (): void => {}])),
  };
  const made: object = this instanceof Console ? this : Object.create(Console.prototype);
  implementations.set(made, methods);
  for (const [name, method] of Object.entries(methods)) {
    // A subclass may override any method, and call it through `super`.
    Console.prototype[name] ??= function (this: object, ...values: unknown[]): unknown {
      return Object(implementations.get(this) ?? console)[name](...values);
    };
    if (Reflect.get(made, name) === Console.prototype[name]) Reflect.set(made, name, method);
  }
  return Object.assign(made, { Console });
}
