// "Last runs": the last event of a name that each member ran, as in `gossip receipts`.
//
// A request makes the agent ask every member over TCP, so the page sends only the first one unasked,
// and one after a recovery.
// The summary and the result have fixed heights, so that an answer moves nothing.
// The agent judges: `Complete` and each member's `Right` are only shown here.

import { request } from "./api.js";
import { $, bdi, fill, html, list, muted, status, wordsIn } from "./dom.js";
import { clock, number, plural, sentence, short, shortPayload } from "./format.js";
import { renderHeadline } from "./headline.js";
import { byState, group, isBad, tally } from "./receipts.js";
import { isUnhealthy, state } from "./state.js";
import { routineNames } from "./timeline.js";

const TIMEOUT = 120_000; // milliseconds; 1,000 silent members take the agent 96 s
const SUGGESTED = 50; // names
const FIRST_SHOWN = 10; // events, until the reader asks for all

// `Reason`s of the agent
const BLAMES_MEMBERS = /^(some members|the members last|the last rollout) /;
const NEVER_RAN = "no member has run this event";

const NOT_RETAINED = "The newest event is not retained, so new machines will get an older one.";
const MIXED = "The members last ran different payloads. To require one, use gossip receipts -expect.";

let asked = null; // the latest request: {name, tags, at, controller, gist, critical, wasUnhealthy}
let drawn = []; // what the summary and the suggestions were last drawn from

const isWrong = ([, { Right }]) => !Right;
const isNotReached = ([, { NotReached }]) => Boolean(NotReached);
const isCritical = ([, { Critical }]) => Boolean(Critical);
const isAtFault = (one) => isWrong(one) && !isNotReached(one);
const hasBad = (members) => members.some((one) => isAtFault(one) || isCritical(one));

function period(members) {
  const times = members.map(([, { At }]) => Date.parse(At)).filter(Boolean).sort((a, b) => a - b);
  if (!times.length) return "at an unknown time";
  const ends = new Set([clock(times[0]), clock(times.at(-1))]);
  return html("time", {}, [...ends].join(" to "));
}

/** The members that last ran one event, or those without a run. */
function card(members) {
  const [, run] = members.find(([, { Payload }]) => Payload) ?? members[0];
  const name = run.ID ? shortPayload(run) || (run.Size ? "Payload not kept" : "No payload") : "No known run";
  const id = run.ID && muted(run.Rollout ? " rollout " : " event ", run.ID);
  const groups = (chosen, tone) =>
    byState(chosen).map(([word, same]) => group(word, same, run.ID && period(same), tone));
  const others = members.filter((one) => !isAtFault(one));
  const well = others.filter((one) => !isCritical(one));
  const wrong = groups(members.filter(isAtFault), "failed");
  const critical = groups(others.filter(isCritical), "suspect");
  const notReached = groups(well.filter(isNotReached), "left");
  const right = groups(well.filter((one) => !isNotReached(one)));
  const title = html("p", {}, html("b", {}, bdi(name)), id);
  return html("li", { tabindex: -1 }, title, wrong, critical, notReached, right);
}

/** Events with a wrong member come first, so that the limit hides them last. Then the newest. */
function cards(members) {
  const age = ([[, { LTime }]]) => LTime ?? -1;
  const events = [...Map.groupBy(members, ([, { ID }]) => ID).values()];
  events.sort((a, b) => hasBad(b) - hasBad(a) || age(b) - age(a));
  const shown = html("ol", { class: "cards" }, events.slice(0, FIRST_SHOWN).map(card));
  const more = html("button", {}, `Show ${number(events.length - FIRST_SHOWN)} more`);
  more.onclick = () => {
    for (const one of events.slice(FIRST_SHOWN)) shown.append(card(one));
    shown.children[FIRST_SHOWN].focus();
    more.remove();
  };
  return [shown, events.length > FIRST_SHOWN && more];
}

/** The agent's verdict covers all members, including those that the token may not read. */
function explanation({ Complete, Reason }, members) {
  if (Complete) return "Each member has handled the newest event that selects it.";
  const isHidden = BLAMES_MEMBERS.test(Reason) && !members.some(isWrong);
  return sentence(Reason) + (isHidden ? " The token may not read all members." : "");
}

/** Count the wrong members by state. A good state would explain nothing, as in "Incomplete: 1 handled". */
function problems(members) {
  const faults = byState(members.filter(isAtFault)).map(([word, same]) =>
    `${number(same.length)} ${word}${isBad(word) ? "" : " with a problem"}`);
  const notReached = members.filter(isNotReached).length;
  return notReached ? [...faults, `${number(notReached)} not reached`] : faults;
}

/** Say how many members have a critical check. Those that the token may not read are not listed. */
function criticalChecks({ HasCritical }, members) {
  if (!HasCritical) return "";
  const count = members.filter(isCritical).length;
  if (count > 1) return `${number(count)} members have a critical check`;
  return `${count ? "1 member" : "A member that the token may not read"} has a critical check`;
}

/** What the headline must say instead of "all is well". The agent alone cannot see it. */
function alarm(answer, members) {
  const failed = members.filter(([, { State }]) => ["failed", "unhealthy"].includes(State)).length;
  const failure = failed > 0 && `The last run went wrong at ${plural(failed, "member")}`;
  return criticalChecks(answer, members) || failure;
}

function retained(event) {
  const whom = event.Flags ? html("code", {}, bdi(event.Flags)) : "all members";
  return html("p", {}, "Retained for ", whom, ": ", html("b", {}, bdi(shortPayload(event) || "no payload")));
}

function rolloutDetails({ ID, Flags, Reason }) {
  return [
    Reason && ` It stopped: ${Reason}.`,
    " Its ID is ", html("code", {}, ID),
    ...(Flags ? [", and its options are ", html("code", {}, bdi(Flags))] : []),
  ];
}

function result(answer) {
  const { Complete, Reason, Members, Unfinished, Retained = [], Ahead = [], Warnings = [] } = answer;
  const members = Object.entries(Members);
  const counts = byState(members).map(([word, same]) => [word, same.length]);
  const reason = explanation(answer, members);
  const rollout = Unfinished?.Settled ? null : Unfinished;
  const critical = criticalChecks(answer, members);
  const subject = rollout?.Payload ? `The rollout of "${shortPayload(rollout)}"` : "The last rollout";
  const unfinished = rollout && `${subject} has not finished.`;
  const bad = problems(members);

  let verdict = ["failed", bad.length ? `Incomplete: ${bad.join(", ")}.` : "Incomplete."];
  if (Complete) verdict = critical ? ["suspect", "Handled, but not healthy."] : ["alive", "Complete."];
  else if (Reason === NEVER_RAN && !rollout) verdict = ["left", "No runs."]; // many have no handler
  const notes = [critical && `${critical}.`, unfinished].filter(Boolean).join(" ");
  return {
    gist: [...verdict, notes || (Complete && Warnings[0]) || reason],
    alarm: alarm(answer, members),
    critical: members.filter(isCritical).map(([name]) => name),
    content: [
      html("p", {}, reason),
      rollout && html("p", {}, unfinished, rolloutDetails(rollout)),
      ...Warnings.map((text) => html("p", {}, status("suspect", "Warning."), " ", text)),
      answer.Mixed && Complete && html("p", {}, MIXED),
      ...Retained.map(retained),
      Ahead.length > 0 && html("p", {}, NOT_RETAINED),
      members.length > 0 && tally("In all:", Object.fromEntries(counts)),
      ...cards(members),
    ],
  };
}

function obstacle({ status, message }) {
  let text = status ? `The agent refused: ${short(message.trim(), 200)}` : "The agent did not answer.";
  if (status === 403) text += ". A token needs event read on this name.";
  if (status === 404) text = "Only an agent from 0.5.0 on can list the last runs.";
  return { gist: ["suspect", "Unknown.", text], content: html("p", {}, text) };
}

async function ask(name, tags) {
  asked?.controller.abort();
  const controller = new AbortController();
  const own = { name, tags, at: Date.now(), controller, gist: null, critical: [], wasUnhealthy: false };
  asked = own;
  fill($("runs-result"), muted("Asking the members…"));
  renderRuns();
  const query = new URLSearchParams(tags.map((tag) => ["where", tag]));
  const timer = setTimeout(() => controller.abort(), TIMEOUT);
  const path = `event/receipts/${encodeURIComponent(name)}?${query}`;
  const { gist, content, alarm: text, critical = [] } = await request(path, { signal: controller.signal })
    .then(async (response) => result(await response.json()))
    .catch(obstacle);
  clearTimeout(timer);
  if (own !== asked) return;
  own.gist = gist;
  own.critical = critical;
  state.runsAlarm = text ? { text, name, at: own.at } : null;
  fill($("runs-result"), content);
  renderRuns();
  showAlarm();
}

/** An alarm makes the headline taller, which must not move the answer that the user waits for. */
function showAlarm() {
  const top = () => $("runs").getBoundingClientRect().top;
  const before = top();
  renderHeadline();
  scrollBy(0, top() - before);
}

export function askForRuns() {
  const name = $("runs-name").value;
  const tags = wordsIn("runs-tags");
  const isOpen = asked && !asked.gist && asked.name === name && asked.tags.join(" ") === tags.join(" ");
  if (!isOpen) ask(name, tags); // a held Enter key must not flood the pool
}

/** Drop the result, because it belongs to another token. */
export function clearRuns() {
  asked?.controller.abort();
  asked = null;
  drawn = [];
  state.runsAlarm = null;
  $("runs-form").reset();
  for (const id of ["runs-result", "runs-names", "runs-subject", "runs-gist", "runs-time"]) fill($(id));
}

/** The history's marks and the recent events, newest first, with times on the browser's clock. */
function recentEvents() {
  const { events: marks = [], skew = 0 } = state.history ?? {};
  const listed = state.events.map(({ Name, Time, FiredAt }) => {
    const time = Time ? Date.parse(Time) : Date.parse(FiredAt) - skew;
    return { Name, time: time || 0 }; // an event from Serf or Consul has no `FiredAt`
  });
  const marked = marks.map(({ Name, time }) => ({ Name, time: time - skew }));
  return [...marked, ...listed].sort((a, b) => a.time - b.time).reverse();
}

function renderSummary(events) {
  if (!asked) return fill($("runs-gist"), muted("Ask which event each member ran last."));
  const { name, tags, at, gist } = asked;
  const [tone, verdict, text] = gist ?? ["left", "Asking…"];
  const isOutdated = events.some(({ Name, time }) => Name === name && time > at);
  fill($("runs-subject"), bdi(short(name)), tags.length > 0 && muted(` with ${short(tags.join(" "))}`));
  fill($("runs-gist"), isOutdated && [status("suspect", "Fired again since."), " "],
    status(tone, verdict), " ", text);
  fill($("runs-time"), `asked ${clock(at)}`);
}

/** Ask again once the answer's critical members are no longer unhealthy, or its alarm would outlast them. */
function followRecovery() {
  if (!asked) return;
  if (asked.critical.some(isUnhealthy)) asked.wasUnhealthy = true;
  else if (asked.wasUnhealthy) ask(asked.name, asked.tags);
}

export function renderRuns() {
  followRecovery();
  const inputs = [state.history, state.events, asked, asked?.gist, asked && clock(asked.at)];
  if (inputs.every((input, index) => input === drawn[index])) return;
  drawn = inputs;
  const events = recentEvents();
  const routine = routineNames(state.history?.events ?? []); // a heartbeat is always the newest
  const names = [...new Set(events.map(({ Name }) => Name))];
  names.sort((a, b) => routine.has(a) - routine.has(b));
  list($("runs-names"), names.slice(0, SUGGESTED), (value) => html("option", { value }));
  renderSummary(events);

  const isUntouched = !asked && !$("runs-name").value && !$("runs-form").matches(":focus-within");
  if (isUntouched && state.history && names.length > 0) {
    $("runs-name").value = names[0];
    askForRuns();
  }
}
