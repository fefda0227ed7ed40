// Files below /tmp, and watchers.
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import promises from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { parseEnv } from "node:util";
import { watch } from "chokidar";
import { failure } from "./failure.ts";

const inDirectory = (probe: (at: string) => Promise<unknown>) => async () => {
  const directory = await promises.mkdtemp(`${tmpdir()}/probe-`);
  return probe(directory).finally(() => promises.rm(directory, { recursive: true }));
};

export const temporaryFiles = inDirectory(async (at) => {
  const created = fs.mkdirSync(`${at}/a/b`, { recursive: true });
  fs.writeFileSync(`${at}/a/one`, "c3a4", { encoding: "hex", mode: 0o600 });
  fs.appendFileSync(`${at}/a/one`, "!");
  fs.renameSync(`${at}/a/one`, `${at}/a/b/two`);
  fs.cpSync(`${at}/a`, `${at}/copy`, { recursive: true });
  fs.copyFileSync("public/hello.txt", `${at}/hello`);
  fs.truncateSync(`${at}/hello`, 2);
  fs.truncateSync(`${at}/hello`, 4);
  fs.utimesSync(`${at}/hello`, 1, new Date(5000));
  return [
    [created?.replace(at, ""), fs.readdirSync(at, { recursive: true }).sort(), fs.readFileSync(`${at}/copy/b/two`, "utf8")],
    [
      fs.readFileSync(`${at}/hello`),
      fs.statSync(`${at}/hello`).mtimeMs,
      fs.statSync(`${at}/copy/b/two`).mode,
      fs.existsSync(process.cwd()),
    ],
  ];
});

export const fileErrors = inDirectory(async (at) => {
  fs.mkdirSync(`${at}/full/inner`, { recursive: true });
  fs.writeFileSync(`${at}/file`, "");
  const attempts = [
    () => fs.writeFileSync(`${at}/file`, "", { flag: "wx" }),
    () => fs.writeFileSync(`${at}/gone/file`, ""),
    () => fs.writeFileSync(`${at}/file/below`, ""),
    () => fs.writeFileSync(`${at}/full`, ""),
    () => fs.writeFileSync(`${at}/${"n".repeat(256)}`, ""),
    () => fs.readFileSync(`${at}/full`),
    () => fs.mkdirSync(`${at}/file`, { recursive: true }),
    () => fs.rmdirSync(`${at}/full`),
    () => fs.rmSync(`${at}/full`),
    () => fs.unlinkSync(`${at}/full`),
    () => fs.renameSync(`${at}/full`, `${at}/full/inner/self`),
    () => fs.renameSync(`${at}/file`, `${at}/full`),
    () => fs.writeSync(fs.openSync(`${at}/file`, "r"), "x"),
    () => fs.readlinkSync(`${at}/file`),
    () => once(fs.createWriteStream(`${at}/gone/file`), "open"),
  ];
  return Promise.all(attempts.map(failure));
});

export const openFiles = inDirectory(async (at) => {
  const handle = await promises.open(`${at}/file`, "w+");
  await handle.write("abcdef");
  await handle.write(Buffer.from("XYZ"), 1, 2, 65_535);
  await promises.unlink(`${at}/file`);
  const results = [await handle.read(Buffer.alloc(6), 0, 6, 65_533), (await handle.stat()).size];
  await handle.close();
  await pipeline(Readable.from(Array.from({ length: 300 }, (_, line) => `${line} `.repeat(200))), fs.createWriteStream(`${at}/long`));
  await pipeline(Readable.from(["end"]), fs.createWriteStream(`${at}/long`, { flags: "a" }));
  return [
    results,
    await text(fs.createReadStream(`${at}/long`, { start: 65_530, end: 65_545 })),
    fs.readFileSync(`${at}/long`).subarray(-5),
  ];
});

export const watchers = inDirectory(async (at) => {
  const [plain, library] = [fs.watch(at), watch(["public", at], { ignoreInitial: true })];
  await new Promise<void>((resolve) => library.on("ready", resolve));
  const seen = Promise.all([once(plain, "change"), new Promise<string>((resolve) => library.on("add", resolve))]);
  fs.writeFileSync(`${at}/new`, "x");
  const [change, added] = await seen;
  plain.close();
  await library.close();
  return [change, added.replace(at, ""), await failure(() => fs.watch("missing"))];
});

export async function environmentFile() {
  const content = '# comment\nSECRET=other\nexport FROM_FILE=two words # comment\nLINES="a\\nb#"\nEMPTY=\nPAIR=a=b\r\n';
  const file = join(tmpdir(), `${randomUUID()}.env`);
  fs.writeFileSync(file, content);
  process.loadEnvFile(file);
  fs.unlinkSync(file);
  const values = ["SECRET", "FROM_FILE", "LINES", "EMPTY", "PAIR"].map((name) => process.env[name]);
  return [values, parseEnv("A='1'"), await failure(() => process.loadEnvFile(file))];
}
