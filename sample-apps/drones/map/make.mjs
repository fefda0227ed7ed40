// `node make.mjs DIRECTORY` writes DIRECTORY/europe.path.gz, one SVG path of all countries around Europe. web/build.rs runs it.
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { project } from "../web/assets/map.js";

const VERSION = "2.0.2";
const INTEGRITY = "sha512-IXfV0qwlKXpckz1FhwXVwKRjiIhOnWttOskm5CtxMsjgE/MXAYRHWJqgXOpM8IkcPBoXnyTU5lFHcYa5ChG0LQ==";

// The download runs while Cargo compiles other crates. The demo does not wait longer than this for a stalled network.
const DOWNLOAD_TIMEOUT_MS = 20_000;

// Half the width and height in km, beyond what the page shows; and the size of one unit of the path.
const EXTENT = [4200, 3000];
const UNIT_KM = 3;

process.chdir(process.argv[2]);
const { arcs, objects, transform } = downloadCountries();

function downloadCountries() {
  const flags = ["--prefer-offline", "--fetch-retries=0", "--ignore-scripts", "--no-update-notifier"];
  try {
    execFileSync("npm", ["pack", `world-atlas@${VERSION}`, ...flags], { stdio: "ignore", timeout: DOWNLOAD_TIMEOUT_MS, killSignal: "SIGKILL" });
    const archive = `world-atlas-${VERSION}.tgz`;
    if (`sha512-${createHash("sha512").update(readFileSync(archive)).digest("base64")}` !== INTEGRITY) throw new Error("wrong checksum");
    return JSON.parse(execFileSync("tar", ["-xzOf", archive, "package/countries-50m.json"], { encoding: "utf8" }));
  } catch (error) {
    console.error(`cannot download world-atlas: ${error.message}`);
    process.exit(1);
  }
}

// TopoJSON stores an arc as differences on a grid; a negative index is the arc ~index backwards.
function points(index) {
  const at = [0, 0];
  const line = arcs[index < 0 ? ~index : index].map((step) => {
    const [lon, lat] = step.map((delta, axis) => (at[axis] += delta) * transform.scale[axis] + transform.translate[axis]);
    return project(lat, lon);
  });
  return index < 0 ? line.reverse() : line;
}

function outline(ring) {
  const all = ring.flatMap(points);
  if (!all.some((point) => point.every((km, axis) => Math.abs(km) < EXTENT[axis]))) return "";
  const grid = all.map((point) => point.map((km, axis) => Math.round(Math.max(-EXTENT[axis], Math.min(EXTENT[axis], km)) / UNIT_KM)));
  const steps = grid.slice(1).map(([x, y], before) => [x - grid[before][0], y - grid[before][1]]).filter(([x, y]) => x || y);
  return steps.length < 3 ? "" : `M${grid[0].join(" ")}l${steps.flat().join(" ")}z`.replaceAll(" -", "-");
}

const rings = objects.countries.geometries.flatMap((country) => (country.type === "Polygon" ? country.arcs : country.arcs.flat()));
writeFileSync("europe.path.gz", gzipSync(rings.map(outline).join(""), { level: 9 }));
