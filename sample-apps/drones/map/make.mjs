// Makes europe.path.gz, one SVG path of all countries around Europe, from the npm package world-atlas:
//   npm pack world-atlas@2.0.2 && tar xf world-atlas-2.0.2.tgz && node make.mjs package/countries-50m.json
import { readFileSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { project } from "../web/assets/map.js";

// Half the width and height in km, beyond what the page shows; and the size of one unit of the path.
const EXTENT = [4200, 3000];
const UNIT_KM = 3;

const { arcs, objects, transform } = JSON.parse(readFileSync(process.argv[2], "utf8"));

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
writeFileSync(new URL("europe.path.gz", import.meta.url), gzipSync(rings.map(outline).join(""), { level: 9 }));
