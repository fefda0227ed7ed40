// Draws the countries and the drones. Positions are in km from the center of the map.

const CENTER = { lat: 49, lon: 10 };
const EARTH_RADIUS_KM = 6371;
// The geofence of the processor.
const FENCE_RADIUS_KM = 1600;
// One unit of europe.path.
const UNIT_KM = 3;
// The part of the map that is always visible, and its middle.
const VIEW = { width: 3300, height: 3000, x: -120, y: 20 };
const TRAIL_POINTS = 9;
const TRAIL_INTERVAL_MS = 700;
const PICK_RADIUS_PX = 24;

// Lambert's azimuthal equal-area projection, in which the geofence is a circle.
export function project(lat, lon) {
  const { sin, cos, sqrt, PI } = Math;
  const [north, east, middle] = [lat, lon - CENTER.lon, CENTER.lat].map((degrees) => (degrees * PI) / 180);
  const radius = EARTH_RADIUS_KM * sqrt(2 / Math.max(1e-9, 1 + sin(middle) * sin(north) + cos(middle) * cos(north) * cos(east)));
  return [radius * cos(north) * sin(east), radius * (sin(middle) * cos(north) * cos(east) - cos(middle) * sin(north))];
}

// The dot of a drone. It glides to each new position in the time between two reports.
export class Marker {
  trail = [];

  moveTo(lat, lon) {
    const now = performance.now();
    const target = project(lat, lon);
    this.from = this.to ? this.position(now) : target;
    this.duration = Math.min(1200, Math.max(200, (now - (this.start ?? 0)) * 1.1));
    this.start = now;
    this.to = target;
    if (now - (this.trailAt ?? 0) >= TRAIL_INTERVAL_MS) {
      this.trailAt = now;
      this.trail = [...this.trail.slice(1 - TRAIL_POINTS), this.from];
    }
  }

  position(now) {
    const share = Math.min(1, (now - this.start) / this.duration);
    return this.from.map((km, axis) => km + (this.to[axis] - km) * share);
  }
}

export class MapView {
  constructor(land, sky, countries, cities) {
    Object.assign(this, { land, sky, cities, countries: new Path2D(countries) });
    this.reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");
    new ResizeObserver(() => this.drawLand()).observe(land);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.drawLand());
    this.drawLand();
  }

  pixel([x, y]) {
    return [this.width / 2 + (x - VIEW.x) * this.scale, this.height / 2 + (y - VIEW.y) * this.scale];
  }

  drawLand() {
    const style = getComputedStyle(this.land);
    const names = ["land", "border", "label", "good", "fair", "low", "own", "text", "page"];
    this.colors = Object.fromEntries(names.map((name) => [name, style.getPropertyValue(`--${name}`)]));
    this.width = this.land.clientWidth;
    this.height = this.land.clientHeight;
    this.scale = Math.min(this.width / VIEW.width, this.height / VIEW.height);
    for (const canvas of [this.land, this.sky]) {
      canvas.width = this.width * devicePixelRatio;
      canvas.height = this.height * devicePixelRatio;
      canvas.getContext("2d").scale(devicePixelRatio, devicePixelRatio);
    }
    const pen = this.land.getContext("2d");
    const center = this.pixel([0, 0]);
    const outline = new Path2D();
    outline.addPath(this.countries, new DOMMatrix().translate(...center).scale(this.scale * UNIT_KM));
    Object.assign(pen, { fillStyle: this.colors.land, strokeStyle: this.colors.border, lineWidth: 0.7, lineJoin: "round" });
    pen.fill(outline);
    pen.stroke(outline);
    Object.assign(pen, { fillStyle: this.colors.label, strokeStyle: this.colors.label, font: "10px system-ui, sans-serif" });
    pen.setLineDash([3, 6]);
    pen.stroke(circle(center, FENCE_RADIUS_KM * this.scale));
    for (const city of this.cities) {
      const [x, y] = this.pixel(project(city.lat, city.lon));
      pen.fillRect(x - 1, y - 1, 2, 2);
      if (this.scale > 0.18) pen.fillText(city.name, x + 5, y - 4);
    }
  }

  drawDrones(drones, followed, track) {
    const pen = this.sky.getContext("2d");
    const now = this.reducedMotion.matches ? Infinity : performance.now();
    const radius = Math.min(3.4, Math.max(2, this.scale * 12));
    pen.clearRect(0, 0, this.width, this.height);
    Object.assign(pen, { lineCap: "round", lineJoin: "round", lineWidth: radius * 0.7 });
    for (const drone of drones) {
      const level = drone.battery < 20 ? "low" : drone.battery < 40 ? "fair" : "good";
      const head = this.pixel(drone.marker.position(now));
      const trail = [...drone.marker.trail.map((point) => this.pixel(point)), head];
      pen.fillStyle = pen.strokeStyle = this.colors[drone.isOwn ? "own" : level];
      pen.globalAlpha = 0.2;
      pen.stroke(line(trail));
      pen.stroke(line(trail.slice(-4)));
      pen.globalAlpha = 1;
      pen.fill(circle(head, drone.isOwn ? radius * 1.4 : radius));
    }
    if (followed) {
      const head = this.pixel(followed.marker.position(now));
      const past = track.filter((point) => point.seq < followed.seq - 1).map((point) => this.pixel(project(point.lat, point.lon)));
      Object.assign(pen, { strokeStyle: this.colors.text, lineWidth: 1.5 });
      pen.stroke(circle(head, radius + 6));
      pen.globalAlpha = 0.55;
      pen.stroke(line([...past, head]));
      pen.globalAlpha = 1;
    }
  }

  // The drone nearest to a click, if one is near.
  pick(drones, x, y) {
    let best = { distance: PICK_RADIUS_PX };
    for (const drone of drones) {
      const at = this.pixel(drone.marker.position(performance.now()));
      const distance = Math.hypot(at[0] - x, at[1] - y);
      if (distance < best.distance) best = { distance, drone };
    }
    return best.drone;
  }
}

function circle([x, y], radius) {
  const path = new Path2D();
  path.arc(x, y, radius, 0, 2 * Math.PI);
  return path;
}

function line(points) {
  const path = new Path2D();
  for (const [x, y] of points) path.lineTo(x, y);
  return path;
}
