// What a member says of itself, in its panel: its failing checks, and what it ran last.

import { $, bdi, fill, html, muted, output, status } from "./dom.js";
import { clock, ending, number, sentence, short, shortPayload } from "./format.js";
import { toneOfRun } from "./receipts.js";

const NAME_LIMIT = 64; // characters

const note = (text) => html("li", { class: "muted" }, text);

function statusOfCheck({ Critical, HasResult }) {
  if (!HasResult) return status("suspect", "no result yet");
  return Critical ? status("failed", "critical") : status("suspect", "recovering");
}

function buildCheck(check) {
  const { CheckID, Name, ServiceName, Output } = check;
  const name = html("b", {}, bdi(short(Name || CheckID, NAME_LIMIT)));
  const service = ServiceName && muted(" of ", bdi(short(ServiceName, NAME_LIMIT)));
  const text = Output?.trim();
  return html("li", {}, html("p", {}, statusOfCheck(check), " ", name, service), text && output(text));
}

function checks({ Known, Problem, Reports, Failing, Omitted, OutputHidden }) {
  if (!Known) return [note(`Unknown. ${Problem ? sentence(Problem) : "The agent did not say."}`)];
  const notes = [
    Omitted > 0 && `Not shown: ${number(Omitted)} more.`,
    !Failing.length && !Omitted && "It lists no failing check.",
    !Reports && "It has no report_checks, so it neither tells the pool of a failure nor sends output.",
    Reports && OutputHidden && "This token may not read the output.",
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
  fill($("member-runs"), runs.length ? runs : note(Checks.Known ? "It lists no run." : "Unknown."));
  fill($("member-time"), `Asked at ${clock(Date.now())}.`);
}
