// "What changed" and the list of user events, both newest first.

import { $, bdi, fill, html, list, memberButton, muted, status } from "./dom.js";
import { clock, number, payload, short, some } from "./format.js";
import { state } from "./state.js";

const SHOWN = 100;
const RETURNS = { none: "joined", suspect: "refuted the suspicion" };

function describe({ Member, Before, After, Accusers }) {
  const accused = Accusers.length > 0 && `accused by ${some(Accusers)}`;
  const detail = After === "alive" ? (RETURNS[Before] ?? "is back") : accused;
  return [memberButton(Member), " ", muted(detail)];
}

function line([item, time]) {
  const text = item.After
    ? describe(item)
    : [bdi(short(item.Name)), " ", muted(bdi(short(payload(item))))];
  const when = html("time", { title: item.Time }, time);
  return html("li", {}, when, status(item.After ?? "event"), html("span", {}, text));
}

export function renderFeed() {
  const { changes, events } = state;
  const items = [...changes, ...events.filter((event) => event.Time)];
  items.sort((a, b) => Date.parse(a.Time) - Date.parse(b.Time));
  list($("feed"), items.slice(-SHOWN).reverse().map((item) => [item, clock(item.Time)]), line);

  const last = events.at(-1);
  const summary = last && [`${number(events.length)} recent · latest: `, bdi(short(last.Name))];
  fill($("events-summary"), summary ?? "none yet");
  list($("event-list"), events.toReversed(), (event) =>
    html("li", {}, status("event", bdi(event.Name)), " ", bdi(payload(event))));
}
