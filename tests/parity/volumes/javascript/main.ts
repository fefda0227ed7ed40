/** The tasks that tests/cluster/tests/serving/guests/volumes.rs runs. A task fails with an exception. */
import { deepStrictEqual as expect, throws } from "node:assert";
import fs from "node:fs";
import Database from "better-sqlite3";
// The script `bake` writes paths of the build machine into this file.
import baked from "./baked.ts";
import { outcome, results } from "./files.ts";
import { sqliteTasks } from "./sqlite.ts";
import { callbacks } from "./sqlite3.ts";

const [DATA, MEDIA] = ["/app/data", "/srv/www/media"];

/** package.json makes the build pack this file. */
const SEED = "instance/seed.txt";
const text = (file: string): string => fs.readFileSync(file, "utf8");
const seed = (): string => text(SEED);

/** What `files` has below the mount. */
const SITE = ["data", "db.json", "index.html", "log.txt"];

const tasks: Record<string, () => unknown> = {
  ...sqliteTasks,
  callbacks,
  async compare() {
    expect(await results(DATA), await results("/tmp/scratch"));
  },
  mounts() {
    const listed = ["/", "/srv", "/srv/www"].map((path) => fs.readdirSync(path));
    expect([listed, fs.readdirSync(".").includes("data")], [[["app", "srv", "tmp"], ["app.yaml", "www"], ["media"]], true]);
    for (const path of ["/app/database", "/app/data/../x", "/srv/www/x", "/app/x"]) expect(outcome(fs.writeFileSync, path, ""), "EROFS");
    throws(() => new Database("/missing/app.db"), /directory does not exist/);
    expect([outcome(fs.mkdirSync, "/srv"), outcome(fs.rmSync, "/srv/app.yaml")], ["EEXIST", "EROFS"]);
    fs.writeFileSync("/tmp/upload", "photo");
    expect([outcome(fs.renameSync, "/tmp/upload", "data/upload"), outcome(fs.rmdirSync, DATA)], ["EXDEV", "EBUSY"]);
    fs.copyFileSync("/tmp/upload", "data/upload");
    fs.renameSync("data/upload", `${MEDIA}/photo`);
    expect([outcome(fs.linkSync, `${MEDIA}/photo`, "data/link"), fs.readdirSync(DATA)], ["EPERM", []]);
  },
  fill() {
    expect(outcome(fs.writeFileSync, "data/large", Buffer.alloc(9 << 20)), "ENOSPC");
    fs.rmSync("data/large");
  },
  /** It neither closes nor flushes its file. */
  write() {
    fs.writeSync(fs.openSync("data/notes", "w"), "kept");
  },
  read() {
    expect([fs.readFileSync("data/notes", "utf8"), fs.readFileSync(`${MEDIA}/photo`, "utf8")], ["kept", "photo"]);
  },
  overlay() {
    expect(baked, ["/app/sessions", "file:///app/sessions"]);
    expect(
      [seed(), outcome(fs.accessSync, "instance", fs.constants.W_OK), outcome(fs.mkdirSync, "instance")],
      ["packaged", undefined, "EEXIST"],
    );
    fs.writeFileSync("instance/new.txt", "");
    expect([outcome(fs.rmSync, SEED), fs.readdirSync("instance")], ["EROFS", ["new.txt", "seed.txt"]]);
    fs.appendFileSync(SEED, " and stored");
  },
  prefer() {
    expect([seed(), outcome(fs.rmSync, SEED)], ["packaged and stored", "EROFS"]);
    fs.renameSync("instance/new.txt", SEED);
    expect([seed(), fs.readdirSync("instance")], ["", ["seed.txt"]]);
  },
  browse() {
    expect(
      [fs.readdirSync("site"), text("site/index.html"), outcome(fs.accessSync, "site/db.json", fs.constants.W_OK)],
      [SITE, "packaged", undefined],
    );
    fs.chmodSync("site/index.html", 0o600);
    expect([outcome(fs.rmSync, "site/index.html"), outcome(fs.renameSync, "site/data", "other")], ["EROFS", "EROFS"]);
  },
  untouched() {
    expect(fs.readdirSync("/project"), []);
  },
  edit() {
    fs.appendFileSync("site/log.txt", " and more");
    fs.writeFileSync("site/index.html", "new");
    fs.writeFileSync("site/data/next", "renamed");
    fs.renameSync("site/data/next", "site/db.json");
    new Database("site/data/app.db").exec("CREATE TABLE notes (text)");
  },
  edited() {
    expect(["site/log.txt", "site/index.html", "site/db.json"].map(text), ["packaged and more", "new", "renamed"]);
    expect([fs.readdirSync("site"), fs.readdirSync("site/data")], [SITE, ["app.db", "seed.txt"]]);
  },
};

for (const name of process.argv.slice(2)) {
  await tasks[name]();
  console.log(`${name} passed`);
}
