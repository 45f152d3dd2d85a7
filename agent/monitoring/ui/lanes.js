// The chart of the timeline: incidents in lanes, under user events and times that were not seen.

import { $, MARKS, bdi, fill, html, list, memberButton, muted, svg } from "./dom.js";
import { clock, compare, number, plural, short, some, visible } from "./format.js";
import { state } from "./state.js";

const LANE_LIMIT = 10;
const LANE = 26; // pixels, as in style.css
const THINNEST = 5; // pixels; seconds must show in a week
const LETTER = 7.2; // pixels
const TICK_MINUTES = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880];
const TICK_ROOM = 48; // pixels
const TONES = { flapping: "suspect", missing: "missing", partition: "leaving", unhealthy: "unhealthy" };

export const isUnseen = (entry) => entry.Kind === "not seen";
export function toneOf({ Kind, Incident }) {
  if (!Incident) return "left";
  return TONES[Kind] ?? "failed";
}

/** Lanes as {names, entries}, the most urgent first. If they are many, equal ones are merged. */
function lanesOf(incidents) {
  const byName = new Map();
  for (const entry of incidents) {
    for (const name of entry.Members.length ? entry.Members : [entry.Kind]) {
      if (!byName.has(name)) byName.set(name, []);
      byName.get(name).push(entry);
    }
  }
  const fate = (name) =>
    byName.size > LANE_LIMIT ? byName.get(name).map(({ key }) => key).join() : name;
  const lanes = [...Map.groupBy(byName.keys(), fate).values()].map((names) => ({
    names: names.sort(compare),
    entries: byName.get(names[0]),
  }));
  if (lanes.length <= LANE_LIMIT) return lanes;
  // Each incident's largest lane comes first, so that one partition cannot take all lanes.
  const groups = [...Map.groupBy(lanes, ({ entries }) => entries[0]).values()];
  for (const group of groups) group.sort((a, b) => b.names.length - a.names.length);
  const ranked = [...groups.map(([first]) => first), ...groups.flatMap((group) => group.slice(1))];
  const rest = ranked.splice(LANE_LIMIT - 1);
  const entries = [...new Set(rest.flatMap((lane) => lane.entries))];
  return [...ranked, { names: rest.flatMap((lane) => lane.names), entries, isRest: true }];
}

/** The bars of a lane. Each has the times and the cause of one member, and opens its whole entry. */
function barsOf({ names, entries }) {
  const inLane = new Set(names);
  return entries.flatMap((entry) => {
    if (entry.spans.length < 2) return entry;
    return entry.spans.filter(({ Member }) => inLane.has(Member)).map(({ Member, Cause, start, end }) => (
      { ...entry, start, end, Text: Cause ? `${Member}: ${Cause}` : entry.Text }
    ));
  });
}

function buildName({ caption, names, isRest, isMember }) {
  if (caption) return html("li", {}, muted(caption));
  const title = visible(some(names, 20));
  if (isRest) return html("li", { title }, muted(plural(names.length, "other")));
  const name = isMember ? memberButton(names[0]) : bdi(short(names[0]));
  return html("li", { title }, name, names.length > 1 && muted(`+${number(names.length - 1)}`));
}

/** Round local times, as [time, text]. A day starts with its date. */
function ticks(from, to, width) {
  const fits = (minutes) => (minutes * 60_000 * width) / (to - from) >= TICK_ROOM;
  const step = TICK_MINUTES.find(fits) ?? 2 * TICK_MINUTES.at(-1);
  const found = [];
  for (let minutes = 0, time = 0; time < to; minutes += step) {
    const date = new Date(from);
    time = date.setHours(0, minutes, 0, 0);
    const text = minutes % 1440 ? date.toTimeString().slice(0, 5) : date.toDateString().slice(4, 10);
    if (time > from && time < to && time !== found.at(-1)?.[0]) found.push([time, text]);
  }
  return found;
}

/** Mark the events, the most telling first. A mark or a name that would cover another is left out. */
function drawEvents(events, before, x, width, height) {
  const [marks, labels, shapes] = [[], [], []];
  for (const event of events) {
    const at = x(event.time);
    const covering = marks.find((mark) => Math.abs(mark.at - at) < 9);
    if (covering) covering.events.push(event);
    else marks.push({ at, events: [event] });
  }
  for (const { at, events: [first, ...others] } of marks) {
    const tone = before.has(first) ? "event before" : "event";
    const count = others.reduce((sum, { Count }) => sum + Count, first.Count - 1);
    const names = some([...new Set([first, ...others].map(({ Name }) => Name))]);
    const title = `${clock(first.time)} ${names}${count ? ` (${plural(count + 1, "event")})` : ""}`;
    const text = short(first.Name, 16);
    const half = (LETTER * text.length) / 2;
    const middle = Math.max(half, Math.min(at, width - half));
    const hasName = labels.every((other) => Math.abs(other.middle - middle) > other.half + half + 6);
    if (hasName) labels.push({ middle, half });
    shapes.push(svg(
      "g",
      { class: tone },
      svg("title", {}, title),
      (before.has(first) || marks.length <= 12) && svg("path", { d: `M${at} ${LANE}V${height}` }),
      svg("text", { x: at, y: LANE - 5 }, MARKS.event),
      hasName && svg("text", { x: middle, y: 7 }, text),
    ));
  }
  return shapes;
}

/** Draw entries, which come the most urgent first. `before` holds the events that preceded one. */
export function drawLanes({ entries, events, before, from, to, selected }) {
  const listed = entries.filter((entry) => !entry.Incident && !isUnseen(entry));
  const lanes = lanesOf(entries.filter((entry) => entry.Incident));
  if (!lanes.length) lanes.push({ caption: "all members", entries: [] });
  if (listed.length) lanes.push({ caption: "joins, leaves", entries: listed });
  const names = [{ caption: "user events" }, ...lanes].map(({ caption, names, isRest }) => (
    { caption, names, isRest, isMember: state.members.has(names?.[0]) }
  ));
  list($("lane-names"), names, buildName);

  const { width } = $("lanes").getBoundingClientRect();
  const height = LANE * (lanes.length + 1);
  const x = (time) => Math.round((width * (Math.max(time, from) - from)) / (to - from));
  const span = ({ start, end }) => {
    const left = Math.min(x(start), width - THINNEST);
    return { x: left, width: Math.max(THINNEST, Math.min(x(end ?? to), width) - left) };
  };
  /** One shape for each place, so that the width bounds their number. */
  const boxes = (items, y, height, look) => {
    const places = Map.groupBy(items, (entry) => `${Object.values(span(entry))} ${entry.Kind}`);
    return [...places.values()].reverse().map((same) => {
      const entry = same.find(({ key }) => key === selected) ?? same[0];
      const classes = `${look(entry)}${entry.key === selected ? " selected" : ""}`;
      const box = { ...span(entry), y, height, rx: 2, class: classes, "data-entry": entry.key };
      return svg("rect", box, svg("title", {}, `${clock(entry.start)} ${entry.Kind}: ${entry.Text}`));
    });
  };
  /** An outage covers the lane's line. An unhealthy member still runs, so its bar lies under the line. */
  const bars = (lane, top) => {
    const isUnder = ({ Kind }) => Kind === "unhealthy";
    const all = barsOf(lane);
    return [
      ...boxes(all.filter((bar) => !isUnder(bar)), top + 6, LANE - 12, toneOf),
      ...boxes(all.filter(isUnder), top + 17, 7, toneOf),
    ];
  };
  const unseen = entries.filter(isUnseen);
  const axis = ticks(from, to, width).flatMap(([time, text]) => [
    svg("path", { class: "grid", d: `M${x(time)} ${LANE}V${height + 4}` }),
    x(time) > 20 && x(time) < width - 48 && svg("text", { x: x(time), y: height + 13 }, text),
  ]);
  $("lanes").setAttribute("height", height + 22);
  fill(
    $("lane-shapes"),
    svg("rect", { class: "ground", y: LANE, width, height: height - LANE }),
    axis,
    svg("text", { class: "last", x: width, y: height + 13 }, state.outage || state.history.error ? "then" : "now"),
    lanes.map((_, n) => svg("path", { class: "seen", d: `M0 ${LANE * (n + 1.5)}H${width}` })),
    boxes(unseen, LANE, height - LANE, () => "unseen"),
    unseen.map(span).filter((box) => box.width > 9 * LETTER).map((box) => (
      svg("text", { class: "label", x: box.x + box.width / 2, y: (LANE + height) / 2 }, "not seen")
    )),
    lanes.flatMap((lane, n) => bars(lane, LANE * (n + 1))),
    drawEvents(events, before, x, width, height),
  );
}
