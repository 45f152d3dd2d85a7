// "Where they are": members by round-trip time, or in groups where distances say nothing.
//
// The map is hidden from screen readers, which get a list instead.

import { $, MARKS, fill, html, status, svg } from "./dom.js";
import { HOST_LIMIT, compare, milliseconds, number, secondsSince, short, some } from "./format.js";
import { boxes, project, within } from "./layout.js";
import { isTroubled, isUnreachable, ownTags, roundTrip, state, statusOf } from "./state.js";

const NOISE = 0.002; // seconds; shorter round trips do not reflect distance
const SETTLING_SECONDS = 120;
const ARROW_LIMIT = 20;
const GROUP_LIMIT = 6;
const FEW = 12; // so many members can each have a name and a large dot
const PREFERRED_TAGS = ["dc", "region", "zone", "az", "rack"];
const LETTER = 7.2; // pixels
const SIDES = { "in reach": "near", lost: "far" }; // caption -> class

const isCut = () => ["isolated", "partition"].includes(state.overview.State);
const isSelf = (row) => row.Name === state.overview.Node;

/** Shorten a text to a width, and to a number of letters. */
function fitted(text, pixels, limit) {
  const letters = Math.min(limit, Math.floor(pixels / LETTER));
  return short(text, text.length > letters ? letters - 1 : letters);
}

/** Groups as [caption, rows]: the parts of a partition, or the values of a tag that has few. */
function groupsOf(rows) {
  const groupBy = (caption) => [...Map.groupBy(rows, caption)].sort(([a], [b]) => compare(a, b));
  if (isCut()) {
    const lost = new Set(state.overview.Parts[1]); // an agent that is alone has no list
    const side = (row) => (!lost.size || lost.has(row.Name) ? "lost" : "others");
    return groupBy((row) => (isUnreachable(row) || lost.has(row.Name) ? side(row) : "in reach"));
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
  boxes(groups.length, width, height).forEach((box, index) => {
    const [name, members] = groups[index];
    const count = ` · ${number(members.length)}`;
    const caption = fitted(name, box.w - LETTER * count.length, 18) + count;
    const places = within(box, members.length, rows.length <= FEW);
    const { x, y, w, h } = box;
    plan.dots.push(...members.map((row, n) => ({ row, ...places[n] })));
    plan.backdrop.push(
      svg("rect", { class: `group ${SIDES[name] ?? ""}`, x, y, width: w, height: h, rx: 8 }),
      groups.length > 1 && svg("text", { class: "caption", x: x + w / 2, y: y + 14 }, caption),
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
  const word = statusOf(row);
  return svg(
    "g",
    { class: word, "data-member": row.Name }, // a transform per dot would slow scrolling
    svg("title", {}, `${row.Name}: ${word}`),
    svg("circle", { cx: x, cy: y, r, class: inCrowd ? "crowd" : "" }),
    isSelf(row) && svg("circle", { cx: x, cy: y, r: r + 3, class: "ring" }),
    word !== "alive" && r >= 6 && svg("text", { x, y, class: "glyph" }, MARKS[word]),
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

/** Name the dots in order. Skip a name that would cover an earlier one, or this agent's ring. */
function drawLabels(dots, width) {
  const labels = [];
  const ring = dots.find(({ row }) => isSelf(row));
  for (const dot of dots) {
    const hasOwnCell = dot.box && state.members.size <= FEW;
    const text = fitted(dot.row.Name, dot.room ?? Infinity, hasOwnCell ? HOST_LIMIT : 14);
    const half = (LETTER * text.length) / 2;
    const box = dot.box ?? { x: 0, w: width };
    const x = Math.min(Math.max(dot.x, box.x + half + 4), box.x + box.w - half - 4);
    const y = dot.y + dot.r + (dot === ring ? 14 : 11);
    const covers = (other, across, down) =>
      Math.abs(other.x - x) < half + across && Math.abs(other.y - y) < down;
    if (ring && dot !== ring && covers(ring, ring.r + 4, ring.r + 11)) continue;
    if (!labels.some((other) => covers(other, other.half, 16))) labels.push({ text, x, y, half });
  }
  return labels.map(({ text, x, y }) => svg("text", { class: "label", x, y }, text));
}

const NO_TIMES = { done: "No round trips are known.", failed: "Cannot load the round trips." };

/** Why the map cannot show distances, or "" if it can. */
function obstacle(rows) {
  const times = rows.filter((row) => state.coordinates.has(row.Name)).map(roundTrip);
  if (rows.length < 2) return "Members appear here as they join.";
  if (isCut()) return "This agent has lost contact with the members in the dashed box.";
  if (secondsSince(state.overview.Started) < SETTLING_SECONDS) return "Measuring round trips.";
  if (times.every((time) => time == null)) return NO_TIMES[state.loaded.coordinates] ?? "Loading round trips.";
  return times.every((time) => time < NOISE) ? "All round trips are under 2 ms." : "";
}

export function renderMap() {
  const rows = [...state.members.values()].filter((row) => statusOf(row) !== "left");
  rows.sort((a, b) => compare(a.Name, b.Name));
  const note = obstacle(rows);
  const names = new Set(rows.map((row) => row.Name));
  // If the network is cut, accusations say nothing about the accused.
  const accusations = (isCut() ? [] : rows.filter(isUnreachable))
    .flatMap((row) => (row.Change?.Accusers ?? []).map((name) => [name, row.Name]))
    .filter(([accuser]) => names.has(accuser))
    .slice(0, ARROW_LIMIT);
  const unhealthy = rows.filter((row) => statusOf(row) === "unhealthy").map((row) => row.Name);
  fill( // first, because the map gets the height that this text leaves
    $("map-note"),
    unhealthy.length > 0 && [status("unhealthy", `Unhealthy: ${some(unhealthy)}.`), " "],
    note || "Distance is round-trip time.",
    rows.some(isSelf) && " The ring marks this agent.",
    accusations.length > 0 && " Arrows point at members that did not answer.",
  );
  const { width, height } = $("map").getBoundingClientRect();
  const { dots, backdrop, spoken } = (note ? byGroup : byDistance)(rows, width, height);

  const byName = new Map(dots.map((dot) => [dot.row.Name, dot]));
  const arrows = accusations.map((ends) => ends.map((name) => byName.get(name)));
  const troubled = dots.filter(({ row }) => isTroubled(row));
  const stressed = troubled.length <= FEW ? troubled : [];
  for (const dot of stressed) dot.r = 10;
  const self = dots.filter(({ row }) => isSelf(row));
  const frontToBack = [...new Set([...troubled, ...self, ...dots])];
  const labels = drawLabels(dots.length <= FEW ? frontToBack : [...stressed, ...self], width);
  const shapes = frontToBack.toReversed().map(drawDot);
  fill($("drawing"), backdrop, shapes, arrows.map(drawArrow), labels);

  const lines = [...spoken, ...accusations.map((ends) => ends.join(" got no answer from "))].filter(Boolean);
  fill($("map-list"), lines.map((line) => html("li", {}, line)));
}
