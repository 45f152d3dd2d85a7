// What to ask another datacenter's catalog, and what its answers allow us to say.
// agent/commands/top/site.py has the same rules with their reasons; tests/data/site_cases.json tests both.
//
// A site is an object with the last answer for each list: {at, pause, rows} or {at, pause, problem}.
// Times are milliseconds of the wall clock.

import { HOST_LIMIT, clock, number, plural, short, some } from "./format.js";

export const SERF = "serfHealth";
export const OLD = 30_000; // after this, an answer is shown with its time
const PAUSE = 10_000; // between two requests for one list, at least
const ERROR_PAUSE = 30_000;
const BYTES_PER_MILLISECOND = 10; // a long list is read less often
const PROBLEM_LIMIT = 120; // characters
const UNREACHED = "rpc error getting client: ";
const UNREAD = { // state -> [tone, word]; all others are outages
  alive: ["suspect", "suspected"],
  unknown: ["suspect", "unknown"],
  leaderless: ["failed", "no leader"],
  left: ["left", "left"],
};

export const isReachable = ({ State, Suspected }) => State === "alive" && !Suspected;
export const unread = ({ State }) => UNREAD[State] ?? ["failed", State];
export const isMaintenance = ({ CheckID }) => /^_(node_maintenance|service_maintenance:)/.test(CheckID);
export const otherChecks = ({ rows }) => rows.filter(({ CheckID }) => CheckID !== SERF);
export const nodesOf = (answer) =>
  (answer?.rows ?? []).filter(({ CheckID }) => CheckID === SERF).map(({ Node }) => Node);

/** Endless if the clock was set back. */
export const ageOf = ({ at }, now) => (now >= at ? now - at : Infinity);
export const overdue = (answer, now) => (answer ? ageOf(answer, now) - answer.pause : Infinity);

/** Keep a list that took `size` bytes. Throws if it is no list of objects. */
export function answerOf(text, size, at) {
  const rows = JSON.parse(text) ?? [];
  if (!rows.every((row) => row?.constructor === Object)) throw new TypeError();
  return { at, pause: Math.max(PAUSE, size / BYTES_PER_MILLISECOND), rows };
}

/** Keep the first sentence of a refusal, or the heading of a proxy's error page. */
export function failureOf({ status, message }, at) {
  if (!status) return { at, pause: ERROR_PAUSE, problem: "no answer" };
  if (message.includes(UNREACHED)) return { at, pause: ERROR_PAUSE, problem: "no server answers" };
  const text = message.match(/^<.*?<h1>(.+?)<\/h1>/s)?.[1] ?? message;
  const [sentence] = text.trim().replaceAll("rpc error making call: ", "").split(". ");
  return { at, pause: ERROR_PAUSE, problem: short(sentence, PROBLEM_LIMIT) || `status ${status}` };
}

/** The list that is the longest overdue, if any. `extra` lists are wanted too. */
export function due(site, now, extra = []) {
  const wanted = site.critical?.rows ? ["critical", "passing", ...extra] : ["critical"];
  const key = wanted.reduce((a, b) => (overdue(site[b], now) > overdue(site[a], now) ? b : a));
  return overdue(site[key], now) >= 0 ? key : null;
}

export function receive(site, key, answer) {
  site[key] = answer;
  // A failed node may leave the critical list by being removed. That is no recovery.
  const failed = new Set(nodesOf(site.critical));
  if (site.passing?.rows) site.passing.rows = site.passing.rows.filter(({ Node }) => !failed.has(Node));
}

/** The passing list, unless only the critical one has been renewed since a long break. */
export function currentPassing({ critical, passing }, now) {
  return overdue(passing, now) >= OLD && ageOf(critical, now) < OLD ? null : passing;
}

function troubles(critical, passing) {
  const failed = nodesOf(critical);
  const resting = otherChecks(critical).filter(isMaintenance);
  const broken = otherChecks(critical).filter((check) => !isMaintenance(check));
  const named = (names) => some(names, 3, HOST_LIMIT);
  const where = (checks) => named([...new Set(checks.map(({ Node }) => Node))]);
  const total = plural(failed.length + nodesOf(passing).length, "node");
  const count = passing?.rows ? `${number(failed.length)} of ${total}` : total;
  return [
    failed.length > 0 && ["failed", `${count} failed: ${named(failed)}`],
    broken.length > 0 && ["failed", `${plural(broken.length, "critical check")} on ${where(broken)}`],
    resting.length > 0 && ["leaving", `maintenance on ${where(resting)}`],
  ].filter(Boolean);
}

const unknown = (answer) =>
  ["left", answer ? `nodes unknown: ${answer.problem ?? "this token sees none"}` : "asking…"];

/** The worst tone, and all findings. */
export function summary(site, now) {
  const { critical } = site;
  if (!critical?.rows) return unknown(critical);
  const passing = currentPassing(site, now);
  const alive = nodesOf(passing).length;
  const findings = troubles(critical, passing);
  if (!nodesOf(critical).length) {
    findings.push(alive ? ["alive", `${plural(alive, "visible node")} alive`] : unknown(passing));
  }
  const [[tone]] = findings;
  const text = findings.map(([, words]) => words).join(" · ");
  if (ageOf(critical, now) >= OLD) return [tone === "alive" ? "left" : tone, `at ${clock(critical.at)}, ${text}`];
  return [tone, alive && ageOf(passing, now) >= OLD ? `${text} (counted at ${clock(passing.at)})` : text];
}
