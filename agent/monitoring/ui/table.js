// The member table, with its filter and order.

import { $, bdi, fill, html, list, memberButton, muted, status, tag } from "./dom.js";
import {
  HOST_LIMIT, absenceNote, address, age, compare, milliseconds, number, plural, secondsSince, short,
} from "./format.js";
import {
  STATUSES, absences, flapCounts, isTroubled, ownTags, roleOf, roundTrip, setView, state, statusOf,
  version, view,
} from "./state.js";

const ROW_LIMIT = 2000; // troubled members are shown beyond it
const OWN = "this agent";
const FILTER_HINT = " Every word must match. A word can choose a column, as in status:failed or tag:zone=a.";

const tags = (row) => ownTags(row).map((pair) => pair.join("="));
const path = (row) => (row.Name === state.overview.Node ? "" : (row.Path ?? ""));
/** When the status began. The journal knows that of all but "unhealthy". */
const began = (row) => (statusOf(row) === "unhealthy" ? undefined : row.Change?.Since);

/** A member that this agent found at its own start may have been alive for much longer. */
function ageOf({ Since, FirstSight }) {
  if (!FirstSight) return age(Since);
  return secondsSince(Since) < 60 ? "–" : `≥ ${age(Since)}`;
}

/** A member that is expected back has left, but must not sink below all live ones. */
function urgency(row) {
  const word = statusOf(row);
  return STATUSES.indexOf(word === "left" && absences().has(row.Name) ? "leaving" : word);
}

const COLUMNS = { // `text` is what the filter searches; `rank` replaces it for sorting
  status: { title: "Status", text: statusOf, rank: urgency },
  name: { title: "Name", text: (row) => row.Name },
  address: { title: "Address", text: address },
  since: { title: "Since", rank: (row) => -Date.parse(began(row)) || 0 },
  rtt: { title: "Round trip", rank: (row) => roundTrip(row) ?? Infinity },
  path: { title: "Path", text: path },
  version: { title: "Version", text: version },
  tag: { title: "Tags", text: (row) => tags(row).join(" ") },
};

/** The words that a row shows beside the name. */
function labels(row, flaps) {
  const absence = absences().get(row.Name);
  const isOwn = row.Name === state.overview.Node;
  const words = [roleOf(row), isOwn && OWN, flaps.has(row.Name) && "flapping", absence && absenceNote(absence)[1]];
  return words.filter(Boolean);
}

function matches(row, term, flaps) {
  const [, key, value] = term.replace(/^tags:/, "tag:").match(/^(\w+):(.*)/) ?? [];
  const contains = (column, text) => column.text?.(row).toLowerCase().includes(text);
  if (COLUMNS[key]?.text) return contains(COLUMNS[key], value);
  if (Object.values(COLUMNS).some((column) => contains(column, term))) return true;
  return labels(row, flaps).some((label) => label.toLowerCase().includes(term));
}

function order() {
  const key = view.order.replace(/^-/, "");
  return Object.hasOwn(COLUMNS, key) ? [key, key === view.order ? 1 : -1] : ["status", 1];
}

function sorted(rows) {
  const [key, direction] = order();
  const { text, rank } = COLUMNS[key];
  const difference = (a, b) => (rank ? rank(a) - rank(b) : compare(text(a), text(b)));
  return rows.sort((a, b) => direction * difference(a, b) || compare(a.Name, b.Name));
}

function buildRow([row, word, role, since, rtt, flaps, absence]) {
  const [tone, note] = absence ? absenceNote(absence) : [];
  const isDetour = row.Path === "relayed" || row.Path === "tcp";
  const cells = [
    status(word),
    [
      memberButton(row.Name, HOST_LIMIT),
      role && html("span", { class: "role" }, role),
      row.Name === state.overview.Node && muted(OWN),
      flaps && html("span", { class: "suspect toned note" }, `flapping ${flaps}×`),
      note && html("span", { class: `${tone} toned note` }, note),
    ].filter(Boolean).flatMap((part) => [part, " "]),
    address(row),
    since,
    rtt,
    html("span", { class: isDetour ? "suspect toned" : "muted" }, path(row) || "–"),
    muted(bdi(short(version(row)) || "–")),
    tags(row).map((text) => tag(short(text))),
  ];
  return html("tr", { class: word }, cells.map((cell) => html("td", {}, cell)));
}

function buildHeading([key, direction]) {
  const button = html("button", { class: "plain", value: key }, COLUMNS[key].title);
  button.onclick = () => setView({ order: direction > 0 ? `-${key}` : key });
  const sort = direction && { "aria-sort": direction > 0 ? "ascending" : "descending" };
  return html("th", { scope: "col", ...sort }, button);
}

function buildCount({ name, count, pressed }) {
  const label = status(name, `${number(count)} ${name}`);
  const button = html("button", { value: name, "aria-pressed": pressed }, label);
  button.onclick = () => setView({ find: pressed ? "" : `status:${name}` });
  return button;
}

export function renderTable() {
  const all = [...state.members.values()];
  const counts = STATUSES.map((name) => ({
    name,
    count: all.filter((row) => statusOf(row) === name).length,
    pressed: view.find === `status:${name}`,
  }));
  list($("counts"), counts.filter(({ count, pressed }) => count || pressed), buildCount);

  const [sortKey, direction] = order();
  const headings = Object.keys(COLUMNS).map((key) => [key, key === sortKey ? direction : 0]);
  list($("columns"), headings, buildHeading);

  const terms = view.find.toLowerCase().match(/\S+/g) ?? [];
  const flaps = flapCounts();
  const found = sorted(all.filter((row) => terms.every((term) => matches(row, term, flaps))));
  const away = absences();
  const since = (row) => (began(row) ? ageOf(row.Change) : "–");
  const shown = found
    .filter((row, index) => index < ROW_LIMIT || isTroubled(row) || flaps.has(row.Name))
    .map((row) => [
      row, statusOf(row), roleOf(row), since(row), milliseconds(roundTrip(row)),
      flaps.get(row.Name), away.get(row.Name),
    ]);
  list($("rows"), shown, buildRow);
  fill(
    $("table-note"),
    shown.length < all.length && `${number(shown.length)} of ${plural(all.length, "member")}.`,
    shown.length < found.length && " The filter searches all of them.",
    all.length > 0 && !found.length && FILTER_HINT,
    !all.length && "This token may not read any member.",
  );
}
