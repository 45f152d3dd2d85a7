// The panel of one member: its facts, and why it has its status.

import { get } from "./api.js";
import { $, bdi, facts, fill, html, nextStep, status, tag } from "./dom.js";
import { address, milliseconds, moment } from "./format.js";
import { hasData, roundTrip, state, version, view } from "./state.js";

const PATHS = {
  direct: "Answered directly",
  relayed: "Answered only through other members",
  tcp: "Answered only over TCP",
  none: "No answer",
};

let loaded = ""; // the member and change whose history was last requested

function entry(change, index) {
  const time = html("time", { title: change.Time }, moment(change.Time));
  const advice = index === 0 && change.Next && nextStep(change.Next); // older advice is obsolete
  const lines = [[status(change.After), time], change.Text, advice].filter(Boolean);
  return html("li", {}, lines.map((line) => html("p", {}, line)));
}

async function loadHistory(name, last) {
  const key = JSON.stringify([name, last, !state.outage]);
  if (key === loaded) return;
  loaded = key;
  const known = last ? [entry(last, 0)] : [];
  fill($("history"), known);
  const entries = await get(`agent/members/${encodeURIComponent(name)}/history`).then(
    (changes) => changes.map(entry),
    (error) => [...known, html("li", {}, `The history is not available: ${error.message}`)],
  );
  if (key === loaded) fill($("history"), entries);
}

export function renderMember() {
  if (!view.member || !hasData()) {
    loaded = "";
    $("member").close();
    return;
  }
  const row = state.members.get(view.member);
  fill($("member-name"), bdi(view.member));
  fill($("member-facts"), facts(row ? {
    Status: status(row.State),
    Address: address(row),
    "Round trip": roundTrip(row) && milliseconds(roundTrip(row)),
    "Last probe": row.Name !== state.overview.Node && PATHS[row.Path],
    Version: version(row),
  } : { Status: "Not in the member list" }));
  fill($("member-tags"), Object.entries(row?.Tags ?? {}).map((pair) => tag(pair.join("="))));
  $("forget").hidden = row?.State !== "failed" && row?.State !== "left";
  loadHistory(view.member, row?.Change);
  if (!$("member").open) $("member").showModal();
}
