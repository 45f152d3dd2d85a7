// Keeps `state.history` current. The stream carries no incidents, so its news prompt a request.

import { get } from "./api.js";
import { PATIENCE, changed, state, view } from "./state.js";

export const RANGES = { hour: 1, day: 24, week: 168 }; // hours
export const hasChosenRange = () => Object.hasOwn(RANGES, view.range);
export const chosenRange = () => (hasChosenRange() ? view.range : "day");

/** Seconds between the requests after news. An incident opens and ends some time after its cause. */
const PAUSES = [1, 2, 3, 5, 10, 20, 30, 60];
const RESTS = 20; // a pause is also at least this many times as long as the last request took
const LONGEST_REST = 10_000; // milliseconds

let current = null; // the requests for one stream and range; see `loadHistory`

/** Load the chosen range now. The requests end with the stream that `signal` belongs to. */
export function loadHistory(signal = current?.signal) {
  if (!signal) return;
  clearTimeout(current?.timer);
  signal.onabort = () => state.history && (state.history.until ??= Date.now());
  current = { signal, range: chosenRange(), step: 0, timer: null, isPrompt: true, rest: 0 };
  load(current);
}

export function followRange() {
  if (current?.range !== chosenRange()) loadHistory();
}

/** Start the pauses anew. Further news does not postpone the first request. */
export function expectHistory() {
  if (!current) return;
  current.step = 0;
  if (!current.isPrompt) schedule(current);
}

function schedule(own) {
  clearTimeout(own.timer);
  own.isPrompt = own.step === 0;
  const pause = PAUSES[own.step++];
  if (pause) own.timer = setTimeout(load, Math.max(pause * 1000, own.rest), own);
}

async function load(own) {
  const { signal, range } = own;
  if (signal.aborted) return;
  own.isPrompt = true;
  const began = performance.now();
  const result = await get(`agent/history?since=${RANGES[range]}h`).then(parse).catch(
    (error) => ({ error }),
  );
  if (signal.aborted || own !== current) return;
  // What was loaded stays, with the error beside it, unless the agent now refuses to show it.
  const { history: old } = state;
  const isKept = result.error && result.error.status !== 403 && old?.entries && old.range === range;
  state.history = isKept ? { ...old, ...result, until: old.until ?? old.loadedAt } : { ...result, range };
  changed(PATIENCE.detail);
  if (result.error?.status === 403) return; // the next stream or range asks again
  own.rest = Math.min(RESTS * (performance.now() - began), LONGEST_REST);
  if (result.error) own.step = Math.min(own.step, PAUSES.length - 1); // retry until it answers
  schedule(own);
}

export const timed = (item) => (
  { ...item, start: Date.parse(item.Start), end: item.End && Date.parse(item.End) }
);

/** Times become milliseconds on the agent's clock, which is `skew` ahead of the browser's. */
function parse({ Now, Since, Entries, Events, EventsSince, Warning }) {
  const entries = Entries.map((entry) => ({
    ...timed(entry),
    key: `${entry.ID} ${entry.Start === Since ? "" : entry.Start}`, // `Since` moves on
    spans: (entry.Spans ?? []).map(timed),
  }));
  const events = Events.map((event) => ({ ...event, time: Date.parse(event.Time) }));
  // The time before the history begins, if the range reaches back that far.
  const prelude = entries.find(({ Start, End, Kind }) => Start === Since && End && Kind === "not seen");
  const known = prelude?.End ?? Since;
  const eventsSince = Date.parse(EventsSince) > Date.parse(known) && EventsSince; // if some are lost
  const loadedAt = Date.now();
  return { entries, prelude, events, eventsSince, warning: Warning, loadedAt, skew: Date.parse(Now) - loadedAt };
}
