// The geometry of the map: plain numbers in, pixels out.

const MARGIN = 34;
const RING_LIMIT = 12; // a larger group is a spiral
const GOLDEN_ANGLE = Math.PI * (3 - Math.sqrt(5));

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

/** The largest `count` equal discs that fit in a grid, with room for a caption below each. */
export function discs(count, width, height) {
  const grids = Array.from({ length: count }, (_, index) => {
    const columns = index + 1;
    const [w, h] = [width / columns, height / Math.ceil(count / columns)];
    return { columns, w, h, r: Math.min(w - 12, h - 26) / 2 };
  });
  const [best] = grids.toSorted((a, b) => b.r - a.r);
  return grids.map((_, index) => ({
    x: ((index % best.columns) + 0.5) * best.w,
    y: (Math.floor(index / best.columns) + 0.5) * best.h - 10,
    r: best.r,
  }));
}

/** The place and dot radius of one of `count` members in a disc. */
export function within(disc, index, count) {
  const [angle, distance] = count <= RING_LIMIT
    ? [(2 * Math.PI * index) / count, count > 1 ? 0.55 : 0]
    : [GOLDEN_ANGLE * index, 0.88 * Math.sqrt((index + 0.5) / count)];
  return {
    x: disc.x + disc.r * distance * Math.sin(angle),
    y: disc.y - disc.r * distance * Math.cos(angle),
    r: Math.min(8, (0.6 * disc.r) / Math.sqrt(count)),
  };
}
