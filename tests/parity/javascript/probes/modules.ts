// Modules that are loaded by computed names, and the data files of packages.
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import Module, { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import connectPgSimple from "connect-pg-simple";
import express from "express";
import pg from "pg";
// @ts-expect-error It has no types.
import counter from "../plugins/counter.cjs";
// @ts-expect-error It has no types.
import members from "../plugins/outer.cjs";
import { failure } from "./failure.ts";

const load = createRequire(import.meta.url);
const plugins = join(import.meta.dirname, "../plugins");
// These names make the bundler rename the parameters of its helpers.
const [x, target, value] = ["p", "g", ""];

export async function modulesOfDirectory() {
  const names = readdirSync(join(plugins, "nested"));
  const each = () => Promise.all(names.map((name) => import(join(plugins, "nested", name)).catch(() => undefined)));
  const [first, second] = [await each(), await each()];
  return [names, first.map((module) => module?.default), first.every((module, at) => module === second[at]), counter];
}

/** As TypeORM finds its entities. The bundler itself never sees the name of the file. */
export function modulesOfPattern() {
  const [parent, ending] = "../**/*.entity{.ts,.cjs}".split(/\*.*\*|\{.*/);
  const root = join(import.meta.dirname, parent);
  const names = readdirSync(root).filter((name) => name.includes(ending));
  return names.map((name) => load(join(root, name)));
}

export async function computedNames() {
  const driver = [x, target].join(value);
  return [
    [load(join(plugins, "counter.cjs")) === counter, load(driver).Pool === pg.Pool, (await import(driver)).Pool === pg.Pool],
    load.resolve(driver).replace(/.*node_modules/, ""),
    [await failure(() => load(`${driver}-gone`)), await failure(() => import(`${driver}-gone`))],
  ];
}

/** The build transforms this file twice, because of `import.meta`. Each pass renames what shadows an outer name. */
export function shadowingNames() {
  const outer = () => {
    function load() {}
    class plugins {}
    return [load.name, plugins.name];
  };
  return [outer.name, outer()];
}

export const moduleObject = () => members;

/** The build splits the bundle at such lines. */
export const headingInTemplate = () => `
// plugins/counter.cjs
${x}`;

/** TypeORM searches this list when it is imported. */
export const globalPaths = () => Array.isArray(Object(Module).globalPaths);

export function writtenModule() {
  const directory = mkdtempSync(join(tmpdir(), "module-"));
  writeFileSync(join(directory, "data.json"), "[1]");
  writeFileSync(join(directory, "index.js"), "exports.data = require('./data');");
  writeFileSync(join(directory, "page.ejs"), "<%= 6 * 7 %>");
  return new Promise((resolve) =>
    express().render(join(directory, "page.ejs"), (error: Error | null, page: string) =>
      resolve([load(directory), error?.message ?? page]),
    ),
  ).finally(() => rmSync(directory, { recursive: true }));
}

/** The package reads its table.sql. */
export async function dataOfPackage() {
  const queries: string[] = [];
  const pool = Object({ query: async (text: string) => queries.push(text) && { rows: [{ to_regclass: null }] } });
  const Store = connectPgSimple(Object({ Store: class {} }));
  await new Promise((resolve) => new Store({ pool, createTableIfMissing: true, pruneSessionInterval: false }).destroy("id", resolve));
  return queries;
}

export const resolvedImports = async () => [
  import.meta.resolve("fs"),
  import.meta.resolve("./gone.js").endsWith("/probes/gone.js"),
  import.meta.resolve("pg").includes("/node_modules/pg/"),
  await failure(() => import.meta.resolve("gone")),
];

export const membersThatPackagesRead = () => [
  [load("node:path").win32.isAbsolute("C:/data"), load("node:path/win32").join("a", "b"), load("node:path").win32.posix.sep],
  typeof new (load("node:dns").promises.Resolver)().resolve4,
  "TYPED_ARRAY_SUPPORT" in Buffer,
];
