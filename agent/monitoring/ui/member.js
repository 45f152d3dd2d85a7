// The panel of one member: its facts, and why it has its status.

import { get } from "./api.js";
import { $, bdi, facts, fill, html, nextStep, status, tag } from "./dom.js";
import { absenceNote, address, clock, milliseconds } from "./format.js";
import { absences, flapCounts, hasData, roundTrip, state, version, view } from "./state.js";

const PATHS = {
  direct: "Answered directly",
  relayed: "Answered only through other members",
  tcp: "Answered only over TCP",
  none: "No answer",
};

let loaded = ""; // the member and change whose history was last requested

function entry(change) {
  const time = html("time", { title: change.Time }, clock(change.Time));
  return html("li", {}, html("p", {}, status(change.After), time), html("p", {}, change.Text));
}

function findings({ Notes, Problems = [], Next }) {
  const lines = [...Notes, ...Problems.map((text) => `In the cluster: ${text}`)];
  return [...lines, Next && nextStep(Next)].filter(Boolean).map((line) => html("li", {}, line));
}

/** Load history and findings. Accusers are asked, as often only they have probed the member. */
function loadStory(name, last) {
  const problems = state.overview.Problems?.map(({ Summary }) => Summary);
  const key = JSON.stringify([name, last, !state.outage, flapCounts().get(name), problems]);
  if (key === loaded) return;
  loaded = key;
  const load = async (element, path, known, build) => {
    fill(element, known);
    const items = await get(`agent/members/${encodeURIComponent(name)}/${path}`).then(
      build,
      (error) => [...known, html("li", { class: "muted" }, `Cannot load more: ${error.message}`)],
    );
    if (key === loaded) fill(element, items);
  };
  const explain = last?.Accusers.length ? "explain?ask" : "explain";
  load($("history"), "history", last ? [entry(last)] : [], (changes) => changes.map(entry));
  load($("findings"), explain, findings({ Notes: [], Next: last?.Next }), findings);
}

export function renderMember() {
  if (!view.member || !hasData()) {
    loaded = "";
    $("member").close();
    return;
  }
  const row = state.members.get(view.member);
  const flaps = flapCounts().get(view.member);
  const absence = absences().get(view.member);
  fill($("member-name"), bdi(view.member));
  fill($("member-facts"), facts(row ? {
    Status: status(row.State),
    Absence: absence && status(...absenceNote(absence)),
    Flapping: flaps && status("suspect", `failed and returned ${flaps} times`),
    Address: address(row),
    "Round trip": roundTrip(row) && milliseconds(roundTrip(row)),
    "Last probe": row.Name !== state.overview.Node && PATHS[row.Path],
    Version: version(row),
  } : { Status: "Not in the member list" }));
  fill($("member-tags"), Object.entries(row?.Tags ?? {}).map((pair) => tag(pair.join("="))));
  $("forget").hidden = row?.State !== "failed" && row?.State !== "left";
  loadStory(view.member, row?.Change);
  if (!$("member").open) $("member").showModal();
}
