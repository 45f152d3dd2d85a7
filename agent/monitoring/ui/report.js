// What a member says of itself, in its panel: its failing checks, its last troubles, and what it ran last.

import { $, bdi, fill, html, muted, output, status } from "./dom.js";
import { clock, duration, ending, plural, short, shortPayload } from "./format.js";
import { toneOfRun } from "./receipts.js";

const NAME_LIMIT = 64; // characters
const ENDINGS = {
  "": ["failed", "not over yet"],
  recovered: ["alive", "recovered"],
  removed: ["left", "removed"],
  unwatched: ["left", "report_checks was turned off"],
  unknown: ["left", "end unknown"],
};

export const note = (text) => html("li", { class: "muted" }, text);

function statusOfCheck({ Critical, HasResult, Removed }) {
  if (Removed) return status("failed", "critical, so deregistered");
  if (!HasResult) return status("suspect", "no result yet");
  return Critical ? status("failed", "critical") : status("suspect", "no longer critical");
}

function buildCheck(label, { CheckID, Name, ServiceName, Output }, details) {
  const name = html("b", {}, bdi(short(Name || CheckID, NAME_LIMIT)));
  const service = ServiceName && muted(" of ", bdi(short(ServiceName, NAME_LIMIT)));
  const text = Output?.trim();
  return html("li", {}, html("p", {}, label, " ", name, service), details, text && output(text));
}

/** A member that gave no answer has no list of warnings, but the pool may know of failing checks. */
function checks({ Known, Problem, Reports, Failing = [], Omitted, OutputHidden, Warnings, WarningsOmitted }) {
  const warnings = Warnings ?? [];
  const isCalm = Known && !Failing.length && !Omitted && !warnings.length;
  const notes = [
    !Known && `Unknown: ${Problem || "this agent gave no answer"}.`,
    isCalm && "It lists no failing check.",
    isCalm && !Reports && "It lacks report_checks, so it would not tell the pool of one.",
    Omitted > 0 && `Not shown: ${plural(Omitted, "failing check")}.`,
    WarningsOmitted > 0 && `Not shown: ${plural(WarningsOmitted, "warning")}.`,
    warnings.length > 0 && "Warnings are not reported. A program's exit status 1 is a warning, and 2 is critical.",
    Known && Warnings === null && "Its warnings are unknown.",
    Failing.length + warnings.length > 0 && OutputHidden,
  ];
  return [
    ...Failing.map((check) => buildCheck(statusOfCheck(check), check)),
    ...warnings.map((check) => buildCheck(status("suspect", "warning"), check)),
    ...notes.filter(Boolean).map(note),
  ];
}

function timesOf({ Start, End, SpansRestart }) {
  const start = Start ? clock(Start) : "an unknown time";
  const parts = [
    End ? `From ${start} to ${clock(End)}` : `From ${start}`,
    Start && End && duration((Date.parse(End) - Date.parse(Start)) / 1000),
    SpansRestart && "its agent was restarted meanwhile",
  ];
  return html("p", { class: "muted times" }, parts.filter(Boolean).join(" · "));
}

function buildTrouble(trouble, failing) {
  const { CheckID, Ending, Output } = trouble;
  const isRepeat = !Ending && failing.some((check) => check.CheckID === CheckID && check.Output === Output);
  const label = status(...(ENDINGS[Ending] ?? ENDINGS.unknown));
  return buildCheck(label, isRepeat ? { ...trouble, Output: null } : trouble, timesOf(trouble));
}

function troubles({ Reports, Failing = [], Troubles, TroublesOmitted, OutputHidden }) {
  if (!Troubles) return note("Unknown.");
  const isEmpty = !Troubles.length && !TroublesOmitted;
  const notes = [
    isEmpty && (Reports ? "It remembers none." : "It keeps none without report_checks."),
    TroublesOmitted > 0 && `Not shown: ${plural(TroublesOmitted, "trouble")}.`,
    Troubles.length > 0 && OutputHidden,
  ];
  return [...Troubles.map((one) => buildTrouble(one, Failing)), ...notes.filter(Boolean).map(note)];
}

function buildRun(run) {
  const { Name, State, Exit, Time } = run;
  const details = [State === "failed" && ending(Exit), Time && clock(Time)].filter(Boolean);
  const event = [html("b", {}, bdi(short(Name))), " ", bdi(shortPayload(run))];
  return html("li", {}, status(toneOfRun(State), State), " ", event, muted(["", ...details].join(" · ")));
}

export function clearReport() {
  for (const id of ["member-checks", "member-troubles", "member-runs"]) fill($(id), note("Asking…"));
  fill($("member-time"));
}

/** Show that part of an explanation, or of none. What it lacks is unknown, and never shown as good. */
export function showReport(explanation) {
  const { Checks = {}, LastRuns } = explanation ?? {};
  const runs = LastRuns?.map(buildRun) ?? [];
  fill($("member-checks"), checks(Checks));
  fill($("member-troubles"), troubles(Checks));
  fill($("member-runs"), runs.length ? runs : note(Checks.Known ? "No run is known." : "Unknown."));
  fill($("member-time"), `${explanation ? "Asked" : "No answer"} at ${clock(Date.now())}.`);
}
