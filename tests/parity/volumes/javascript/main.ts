/** The tasks that tests/cluster/tests/serving/guests/volumes.rs runs. A task fails with an exception. */
import { deepStrictEqual as expect } from "node:assert";
import fs from "node:fs";
import { outcome, results } from "./files.ts";
import { sqliteTasks } from "./sqlite.ts";

const [DATA, MEDIA] = ["/app/data", "/srv/www/media"];

/** package.json makes the build pack this file. */
const SEED = "instance/seed.txt";
const seed = (): string => fs.readFileSync(SEED, "utf8");

const tasks: Record<string, () => unknown> = {
  ...sqliteTasks,
  async compare() {
    expect(await results(DATA), await results("/tmp/scratch"));
  },
  mounts() {
    const listed = ["/", "/srv", "/srv/www"].map((path) => fs.readdirSync(path));
    expect([listed, fs.readdirSync(".").includes("data")], [[["app", "srv", "tmp"], ["app.yaml", "www"], ["media"]], true]);
    for (const path of ["/app/database", "/app/data/../x", "/srv/www/x"]) expect(outcome(fs.writeFileSync, path, ""), "EROFS");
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
    expect(
      [seed(), outcome(fs.accessSync, "instance", fs.constants.W_OK), outcome(fs.mkdirSync, "instance")],
      ["packaged", undefined, "EEXIST"],
    );
    fs.writeFileSync("instance/new.txt", "");
    const changes = [outcome(fs.rmSync, SEED), outcome(fs.writeFileSync, SEED, ""), outcome(fs.renameSync, "instance/new.txt", SEED)];
    expect([changes, fs.readdirSync("instance")], [Array(3).fill("EROFS"), ["new.txt", "seed.txt"]]);
  },
  collide() {
    expect(fs.readdirSync("/project", { recursive: true }), ["instance", "instance/new.txt"]);
    fs.writeFileSync(`/project/${SEED}`, "stored");
  },
  prefer() {
    expect(seed(), "stored");
    fs.rmSync(SEED);
    expect(seed(), "packaged");
  },
};

for (const name of process.argv.slice(2)) {
  await tasks[name]();
  console.log(`${name} passed`);
}
