// Keyboard shortcuts.

import { $ } from "./dom.js";
import { hasData, setView } from "./state.js";
import { renderTable } from "./table.js";

function step(sibling) {
  const row = document.activeElement.closest("#rows tr");
  if (!row) renderTable(); // the filter may have changed since the last frame
  (row ? row[sibling] : $("rows").firstChild)?.querySelector("button").focus();
}

function unfold(id) {
  $(id).open = true;
  $(id).firstElementChild.focus();
}

const down = () => step("nextSibling");
const up = () => step("previousSibling");

const ANYWHERE = {
  "/": () => $("filter").focus(),
  "?": () => $("keys").showModal(),
  j: down,
  k: up,
  m: () => $("places").focus(),
  t: () => $("timeline").focus(),
  e: () => unfold("events"),
  r: () => unfold("runs"),
  Escape: () => setView({ find: "" }),
};
const IN_TABLE = { ...ANYWHERE, ArrowDown: down, ArrowUp: up }; // elsewhere, arrows scroll
const IN_FILTER = { ArrowDown: down, Enter: down };

function keysAt(target) {
  if (!hasData() || !$("shortcuts").checked || document.querySelector("dialog[open]")) return {};
  if (target === $("filter")) return IN_FILTER;
  if (target.matches("input, select, textarea")) return {};
  return target.closest("#members") ? IN_TABLE : ANYWHERE;
}

export function handleKey(event) {
  const action = keysAt(event.target)[event.key];
  if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  action();
}
