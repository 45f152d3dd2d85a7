// What a member says of itself, in its panel: its failing checks, and what it ran last.

import { $, bdi, fill, html, muted, output, status } from "./dom.js";
import { clock, ending, plural, short, shortPayload } from "./format.js";
import { toneOfRun } from "./receipts.js";

const NAME_LIMIT = 64; // characters

const note = (text) => html("li", { class: "muted" }, text);

function statusOfCheck({ Critical, HasResult }) {
  if (!HasResult) return status("suspect", "no result yet");
  return Critical ? status("failed", "critical") : status("suspect", "no longer critical");
}

function buildCheck(check) {
  const { CheckID, Name, ServiceName, Output } = check;
  const name = html("b", {}, bdi(short(Name || CheckID, NAME_LIMIT)));
  const service = ServiceName && muted(" of ", bdi(short(ServiceName, NAME_LIMIT)));
  const text = Output?.trim();
  return html("li", {}, html("p", {}, statusOfCheck(check), " ", name, service), text && output(text));
}

/** An older member sends no list, but may still name some checks. */
function checks({ Known, Problem, Reports, Failing = [], Omitted, OutputHidden }) {
  const isCalm = Known && !Failing.length && !Omitted;
  const notes = [
    !Known && `Unknown: ${Problem || "this agent gave no answer"}.`,
    isCalm && "It lists no failing check.",
    isCalm && !Reports && "It lacks report_checks, so it would not tell the pool of one.",
    Omitted > 0 && `Not shown: ${plural(Omitted, "failing check")}.`,
    OutputHidden,
  ];
  return [...Failing.map(buildCheck), ...notes.filter(Boolean).map(note)];
}

function buildRun(run) {
  const { Name, State, Exit, Time } = run;
  const details = [State === "failed" && ending(Exit), Time && clock(Time)].filter(Boolean);
  const event = [html("b", {}, bdi(short(Name))), " ", bdi(shortPayload(run))];
  return html("li", {}, status(toneOfRun(State), State), " ", event, muted(["", ...details].join(" · ")));
}

export function clearReport() {
  for (const id of ["member-checks", "member-runs"]) fill($(id), note("Asking…"));
  fill($("member-time"));
}

/** Show that part of an explanation. What it lacks is unknown, and never shown as good. */
export function showReport({ Checks = {}, LastRuns }) {
  const runs = LastRuns?.map(buildRun) ?? [];
  fill($("member-checks"), checks(Checks));
  fill($("member-runs"), runs.length ? runs : note(Checks.Known ? "No run is known." : "Unknown."));
  fill($("member-time"), `Asked at ${clock(Date.now())}.`);
}
