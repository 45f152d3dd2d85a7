// The receipts of the events that this tab fired, newest first. runs.js lists members in the same way.

import { $, bdi, fill, html, memberButton, muted, output, status } from "./dom.js";
import { clock, compare, ending, number, plural, sentence, short } from "./format.js";
import { view } from "./state.js";

const KEPT = 10;
const MAX_WAITING = 3; // browsers allow six connections per host, and the page needs the others
const FIRST_SHOWN = 50; // members per state, until the reader asks for all

const STATES = { // the worst first: [tone, explanation]
  failed: ["failed", "A handler failed or was interrupted."],
  unhealthy: ["failed", "Ran the event, but failed the health check of its rollout."], // only among the last runs
  missing: ["failed", "Has left, and is not back at the time that it announced."], // likewise
  missed: ["failed", "Never got the event, and can no longer fetch it."],
  down: ["failed", "Listed as failed, so it could not be asked."],
  left: ["failed", "Left before it confirmed the event."],
  silent: ["suspect", "Has not answered. It may have the event."],
  pending: ["suspect", "Answered, but does not have the event yet."],
  running: ["suspect", "A handler is still running or queued."],
  unsupported: ["left", "Cannot confirm events, like Serf and Consul."],
  filtered: ["left", "The event's filters exclude it."],
  received: ["alive", "Got the event, and has no handler for it."],
  superseded: ["alive", "Skipped the event for a newer one of its name."],
  handled: ["alive", "Got the event, and all its handlers succeeded."],
  // Only among the last runs:
  waiting: ["leaving", "Ran the event, and has yet to pass the health check of its rollout."],
  none: ["left", "Has a handler, but no record of a run."],
  "no handler": ["left", "Has no handler for this name."],
  away: ["left", "Has left, so it could not be asked."],
};
export const toneOfRun = (name) => STATES[name]?.[0] ?? "left"; // a later release may add states
export const isBad = (name) => ["failed", "suspect"].includes(toneOfRun(name));
const counted = (name, count, tone = STATES[name][0]) => status(tone, `${number(count)} ${name}`);

const BAD_STATE = "the event failed or is unconfirmed at some members"; // a `Reason` of the agent
const LARGE = "Large event: it is not in the list of events, and unsupported members do not get it.";
const JOINING = " This agent has not joined its pool yet.";
const waiting = new Set(); // the AbortControllers of open requests, oldest first

function member([name, { State, Exit, Stderr, Remark, Newer, Problem, Critical, NotReached, InProgress }]) {
  const label = view.wan ? bdi(short(name)) : memberButton(name); // receipts are from the LAN
  const remark = State === "failed" ? ending(Exit) : Remark || (Newer && `by ${Newer}`);
  const note = (text, style) => html("div", { class: style }, sentence(text));
  const look = NotReached || InProgress ? "muted" : "problem";
  const problem = Problem && Problem !== remark && note(Problem, look);
  const critical = Critical && Critical !== Problem && note(Critical, "problem");
  return html("li", {}, label, remark && muted(` ${remark}`), Stderr && output(Stderr), problem, critical);
}

/** Group [name, receipt] pairs into [state, pairs], the worst state first. */
export function byState(members) {
  const groups = Map.groupBy(members, ([, { State }]) => State);
  return Object.keys(STATES).filter((name) => groups.has(name)).map((name) => [name, groups.get(name)]);
}

/** The members in one state. A `note` replaces the state's explanation, and a `tone` its color. */
export function group(name, members, note, tone) {
  members.sort(([a], [b]) => compare(a, b));
  const names = html("ul", {}, members.slice(0, FIRST_SHOWN).map(member));
  const more = html("button", {}, `Show all ${number(members.length)}`);
  more.onclick = () => {
    for (const one of members.slice(FIRST_SHOWN)) names.append(member(one));
    names.children[FIRST_SHOWN].querySelector("button")?.focus();
    more.remove();
  };
  const title = html("p", {}, counted(name, members.length, tone), " ", muted(note || STATES[name][1]));
  return html("div", { class: "group" }, title, names, members.length > FIRST_SHOWN && more);
}

/** The agent's verdict covers all members, including those that the token may not read. */
function verdict(isComplete, reason, states) {
  const isHidden = reason === BAD_STATE && !states.some(isBad);
  const cause = isHidden ? "the cause is at members that this token may not read" : reason;
  return [
    isComplete ? status("alive", "Complete.") : status("failed", "Incomplete."),
    cause && ` ${sentence(cause)}`,
    !isHidden && !states.length && " This token may not read any member.",
  ];
}

function result({ Complete, Reason, Members }) {
  const groups = new Map(byState(Object.entries(Members)));
  const states = [...groups.keys()];
  const title = html("p", {}, verdict(Complete, Reason, states));
  const counts = Object.fromEntries(states.map((name) => [name, groups.get(name).length]));
  const isLong = Object.keys(Members).length > FIRST_SHOWN;
  return [title, isLong && tally("In all:", counts), ...states.map((name) => group(name, groups.get(name)))];
}

/** One line for each of the first [name, remark] pairs. */
function remarks(pairs) {
  const lines = pairs.slice(0, FIRST_SHOWN).map(([name, remark]) =>
    html("p", {}, bdi(short(name)), muted(` ${remark}.`)));
  const hidden = pairs.length - FIRST_SHOWN;
  return hidden > 0 ? [...lines, html("p", {}, muted(`And ${number(hidden)} more.`))] : lines;
}

function selection({ Members, Unreachable, Away, AwayUnreachable, Unknown, Retired = [] }) {
  const mayReturn = (name) => !Retired.includes(name);
  const away = Away.filter(mayReturn);
  const reasons = [...Object.entries(Unreachable), ...Object.entries(AwayUnreachable)];
  const omitted = reasons.filter(([name]) => mayReturn(name));
  return [
    html("p", {}, `${plural(Members, away.length ? "present member" : "member")} selected.`),
    ...remarks(Unknown.map((name) => [name, "is not a known member"])),
    ...remarks(omitted.map(([name, reason]) => [name, `does not get the event: ${reason}`])),
    ...remarks(away.map((name) => [name, "is away, and will get the event on its return"])),
  ];
}

/** The number of members in each state. `tones` replaces the colors of some states. */
export function tally(label, counts, tones = {}) {
  const states = Object.keys(STATES).filter((name) => counts[name]);
  const parts = states.map((name) => counted(name, counts[name], tones[name]));
  return html("p", { class: "bar" }, muted(label), parts);
}

/** Add the card of an event that is being sent. */
export function addCard({ name, payload, isLarge }) {
  const time = html("time", {}, clock(Date.now()));
  const start = muted(bdi(short(payload.slice(0, 100))));
  const body = html("div", {}, status("suspect", "Sent."), " The agent has not answered yet.");
  const title = html("p", {}, time, " ", html("b", {}, bdi(name)), " ", start);
  const card = html("li", {}, title, isLarge && html("p", {}, muted(LARGE)), body);
  $("receipts").prepend(card);
  $("receipts").children[KEPT]?.remove();
  $("receipts").scrollTop = 0;
  return card;
}

export function showFailure(card, error, mayHaveFired) {
  const outcome = mayHaveFired ? status("suspect", "It may have been fired.") : status("failed", "Not fired.");
  fill(card.lastChild, outcome, " ", error.status ? short(error.message, 200) : "The agent did not answer.");
}

/** Show the `lines` of a fired event's answer, which `controller` aborts. */
export async function showReceipts(card, lines, controller) {
  const body = card.lastChild;
  let counts = {};
  waiting.add(controller);
  if (waiting.size > MAX_WAITING) [...waiting][0].abort("replaced");
  fill(body, tally("Waiting:", counts));
  try {
    for await (const line of lines) {
      const { Progress, Receipts, Selection, Joining, Warning } = JSON.parse(line);
      if (!Progress) {
        const outcome = Receipts ? result(Receipts) : ["Fired without receipts.", Joining && JOINING];
        return fill(body, Selection && selection(Selection), outcome, Warning && html("p", {}, Warning));
      }
      counts = Progress;
      fill(body, tally("Waiting:", counts));
    }
  } catch {
    // A broken connection is reported like an answer that ends early.
  } finally {
    waiting.delete(controller);
  }
  const cause = controller.signal.reason === "replaced"
    ? `The page waits for at most ${plural(MAX_WAITING, "event")} at a time.`
    : "The agent stopped answering.";
  const title = html("p", {}, status("suspect", "Fired, but the result is unknown."), " ", cause);
  fill(body, title, Object.keys(counts).length > 0 && tally("Last counts:", counts));
}

/** Drop all receipts, because they belong to another token. */
export function clearReceipts() {
  for (const controller of waiting) controller.abort();
  $("receipts").replaceChildren();
}
