// "Where they are": members by round-trip time, or in groups where distances say nothing.

import { $, MARKS, fill, html, svg } from "./dom.js";
import { compare, milliseconds, number, secondsSince, short, some } from "./format.js";
import { discs, project, within } from "./layout.js";
import { isTroubled, ownTags, roundTrip, state } from "./state.js";

const NOISE = 0.002; // seconds; shorter round trips do not reflect distance
const SETTLING_SECONDS = 120;
const ARROW_LIMIT = 20;
const GROUP_LIMIT = 6;
const FEW = 12; // so many members can each have a name and a large dot
const PREFERRED_TAGS = ["dc", "region", "zone", "az", "rack"];

const partClass = (index) => (index < 0 ? "" : `part-${index % 2}`);
const partOf = (row) => state.overview.Parts.findIndex((names) => names.includes(row.Name));

/** Groups as [caption, rows]: the parts of a partition, or the values of a tag that has few. */
function groupsOf(rows) {
  const groupBy = (caption) => [...Map.groupBy(rows, caption)].sort(([a], [b]) => compare(a, b));
  if (state.overview.State === "partition") {
    return groupBy((row) => ["in reach", "out of reach"][partOf(row)] ?? "others");
  }
  const others = rows.length > FEW ? ownTags(rows[0]).map(([key]) => key) : [];
  for (const key of [...PREFERRED_TAGS, ...others]) {
    const groups = groupBy((row) => (row.Tags[key] ? `${key}=${row.Tags[key]}` : `no ${key}`));
    if (groups.length > 1 && groups.length <= GROUP_LIMIT) return groups;
  }
  return [["members", rows]];
}

function byGroup(rows, width, height) {
  const groups = groupsOf(rows);
  const plan = { dots: [], backdrop: [], spoken: [] };
  discs(groups.length, width, height).forEach((disc, index) => {
    const [name, members] = groups[index];
    const caption = `${short(name, 18)} · ${number(members.length)}`;
    const outline = partClass(partOf(members[0]));
    plan.dots.push(...members.map((row, n) => ({ row, ...within(disc, n, members.length) })));
    plan.backdrop.push(
      svg("circle", { class: `group ${outline}`, cx: disc.x, cy: disc.y, r: disc.r }),
      groups.length > 1 && svg("text", { x: disc.x, y: disc.y + disc.r + 13 }, caption),
    );
    plan.spoken.push(`${caption}: ${some(members.map((row) => row.Name), FEW)}`);
  });
  return plan;
}

function byDistance(rows, width, height) {
  const coordinate = (row) => state.coordinates.get(row.Name);
  const known = rows.filter(coordinate).sort((a, b) => coordinate(a).RTT - coordinate(b).RTT);
  const waiting = rows.filter((row) => !coordinate(row));
  const { points, scale } = project(known.map((row) => coordinate(row).Vec), width, height - 20);
  const r = rows.length > 200 ? 3 : 6;
  const gap = Math.min(16, (width - 280) / waiting.length);
  const seconds = Number((60 / scale).toPrecision(1));
  const y = height - 10;
  const unmeasured = waiting.length > 0 && `${number(waiting.length)} not measured`;
  const farthest = known.at(-1);
  const placed = known.map((row, n) => ({ row, r, ...points[n] }));
  return {
    dots: [...placed, ...waiting.map((row, n) => ({ row, r, x: width - 130 - n * gap, y }))],
    backdrop: [
      ...drawParts(placed),
      svg("path", { class: "scale", d: `M1 ${y - 2}v5h${seconds * scale}v-5` }),
      svg("text", { x: seconds * scale + 28, y }, milliseconds(seconds)),
      svg("text", { x: width - 60, y }, unmeasured),
    ],
    spoken: [
      `Nearest: ${some(known.map((row) => row.Name), FEW)}`,
      `Farthest: ${short(farthest.Name)}, ${milliseconds(coordinate(farthest).RTT)}`,
      unmeasured,
    ],
  };
}

function drawDot({ row, x, y, r }) {
  const inCrowd = state.members.size > FEW && !isTroubled(row);
  const isSelf = row.Name === state.overview.Node;
  return svg(
    "g",
    { class: row.State, "data-member": row.Name }, // a transform per dot would slow scrolling
    svg("title", {}, `${row.Name}: ${row.State}`),
    svg("circle", { cx: x, cy: y, r, class: inCrowd ? "crowd" : "" }),
    isSelf && svg("circle", { cx: x, cy: y, r: r + 3, class: "ring" }),
    row.State !== "alive" && r >= 6 && svg("text", { x, y, class: "glyph" }, MARKS[row.State]),
  );
}

/** Arrows are bent, so that opposite ones do not cover each other. */
function drawArrow([from, to]) {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  if (Math.hypot(dx, dy) < from.r + to.r + 8) return null;
  const bend = [from.x + dx / 2 + dy / 6, from.y + dy / 2 - dx / 6];
  const edge = ({ x, y, r }) => {
    const share = (r + 4) / Math.hypot(bend[0] - x, bend[1] - y);
    return [x + (bend[0] - x) * share, y + (bend[1] - y) * share];
  };
  return svg("path", { class: "arrow", d: `M${edge(from)}Q${bend} ${edge(to)}` });
}

/** Outline each part: a wide stroke on its members' places, covered by a narrower one. */
function drawParts(dots) {
  return state.overview.Parts.flatMap((names, index) => {
    const part = new Set(names);
    const d = dots.map(({ row, x, y }) => (part.has(row.Name) ? `M${x} ${y}h0` : "")).join("");
    return [partClass(index), "inner"].map((name) => svg("path", { class: `halo ${name}`, d }));
  });
}

/** Name the dots in order, and skip a name that would cover an earlier one. */
function drawLabels(dots) {
  const labels = [];
  for (const { row, x, y, r } of dots) {
    const text = short(row.Name, 14);
    const covers = (other) =>
      Math.abs(other.y - y) < 16 && Math.abs(other.x - x) < 3.6 * (text + other.text).length;
    if (!labels.some(covers)) labels.push({ text, x, y, r });
  }
  return labels.map(({ text, x, y, r }) => svg("text", { class: "label", x, y: y + r + 11 }, text));
}

/** Why the map cannot show distances, or "" if it can. */
function obstacle(rows) {
  const times = rows.filter((row) => state.coordinates.has(row.Name)).map(roundTrip);
  if (rows.length < 2) return "Members appear here as they join.";
  if (secondsSince(state.overview.Started) < SETTLING_SECONDS) return "Measuring round trips.";
  if (times.every((time) => time == null)) return "No round trips are known.";
  return times.every((time) => time < NOISE) ? "All round trips are under 2 ms." : "";
}

export function renderMap() {
  const { width, height } = $("map").getBoundingClientRect();
  const rows = [...state.members.values()].filter((row) => row.State !== "left");
  rows.sort((a, b) => compare(a.Name, b.Name));
  const note = obstacle(rows);
  const { dots, backdrop, spoken } = (note ? byGroup : byDistance)(rows, width, height);

  const byName = new Map(dots.map((dot) => [dot.row.Name, dot]));
  const troubled = dots.filter(({ row }) => isTroubled(row));
  const stressed = troubled.length <= FEW ? troubled : [];
  for (const dot of stressed) dot.r = 10;
  // If the network is cut, accusations say nothing about the accused.
  const isCut = ["isolated", "partition"].includes(state.overview.State);
  const arrows = (isCut ? [] : troubled)
    .flatMap((dot) => (dot.row.Change?.Accusers ?? []).map((name) => [byName.get(name), dot]))
    .filter(([accuser]) => accuser)
    .slice(0, ARROW_LIMIT);
  const self = dots.filter(({ row }) => row.Name === state.overview.Node);
  const frontToBack = [...new Set([...troubled, ...self, ...dots])];
  const labels = drawLabels(dots.length <= FEW ? frontToBack : [...stressed, ...self]);
  const shapes = frontToBack.toReversed().map(drawDot);
  fill($("drawing"), backdrop, shapes, arrows.map(drawArrow), labels);

  const legend = arrows.length ? "Arrows point at the accused." : "The ring marks this agent.";
  fill($("map-note"), `${note || "Distance is round-trip time."} ${legend}`);
  const accusations = arrows.map((ends) => ends.map(({ row }) => row.Name).join(" accuses "));
  const lines = [...spoken, ...accusations].filter(Boolean);
  fill($("map-list"), lines.map((line) => html("li", {}, line)));
}
