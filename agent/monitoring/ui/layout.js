// The geometry of the map: plain numbers in, pixels out.

const MARGIN = 34;
const GAP = 14; // between boxes
const CAPTION = 24; // the top of a box
const LABEL = 24; // the bottom of a box, for the names of the last row
const LABEL_SHAPE = 1.4; // how much wider than high a dot with its name is

const dot = (a, b) => a.reduce((sum, value, index) => sum + value * b[index], 0);

/** The direction in which centred vectors spread most, by power iteration. */
function mainAxis(vectors) {
  let axis = vectors[0].map((_, index) => 1 / (index + 1)); // a fixed start keeps the map steady
  for (let round = 0; round < 20; round++) {
    const weights = vectors.map((vector) => dot(vector, axis));
    const sum = axis.map((_, index) => dot(weights, vectors.map((vector) => vector[index])));
    axis = sum.map((value) => value / (Math.hypot(...sum) || 1));
  }
  return axis;
}

/** Project coordinates onto their two main axes. `scale` is in pixels per second. */
export function project(vectors, width, height) {
  const mean = vectors[0].map((_, i) => vectors.reduce((sum, v) => sum + v[i], 0) / vectors.length);
  let rest = vectors.map((vector) => vector.map((value, i) => value - mean[i]));
  const [across, down] = [width, height].map((size) => {
    const axis = mainAxis(rest);
    const values = rest.map((vector) => dot(vector, axis));
    rest = rest.map((vector, n) => vector.map((value, i) => value - values[n] * axis[i]));
    const [low, high] = [Math.min(...values), Math.max(...values)];
    const scale = (size - 2 * MARGIN) / Math.max(high - low, 0.001);
    return { offsets: values.map((value) => value - (low + high) / 2), scale };
  });
  const scale = Math.min(across.scale, down.scale);
  const points = vectors.map((_, n) => ({
    x: width / 2 + across.offsets[n] * scale,
    y: height / 2 + down.offsets[n] * scale,
  }));
  return { points, scale };
}

/** Divide an area into `count` equal cells, as large as possible for content of this shape. */
function cells(count, { x, y, w, h }, shape) {
  const size = (columns) => Math.min(w / columns / shape, h / Math.ceil(count / columns));
  let columns = 1;
  for (let more = 2; more <= count; more++) if (size(more) > size(columns)) columns = more;
  const cell = { w: w / columns, h: h / Math.ceil(count / columns) };
  return Array.from({ length: count }, (_, index) => ({
    x: x + (index % columns) * cell.w,
    y: y + Math.floor(index / columns) * cell.h,
    ...cell,
  }));
}

/** The boxes of `count` groups. */
export function boxes(count, width, height) {
  const area = { x: 1, y: 1, w: width + GAP - 2, h: height + GAP - 2 };
  return cells(count, area, 1).map(({ x, y, w, h }) => ({ x, y, w: w - GAP, h: h - GAP }));
}

/** The places and radii of `count` dots in a box, with room for its caption and their names. */
export function within(box, count, allNamed) {
  const area = { x: box.x + 6, y: box.y + CAPTION, w: box.w - 12, h: box.h - CAPTION - LABEL };
  return cells(count, area, allNamed ? LABEL_SHAPE : 1).map(({ x, y, w, h }) => ({
    x: x + w / 2,
    y: y + h / 2,
    r: Math.min(8, 0.35 * Math.min(w, h)),
    room: allNamed ? w : box.w - 12,
    box,
  }));
}
