// The page's only two writes. Each is confirmed by typing the name.

import { request } from "./api.js";
import { $, bdi, fill } from "./dom.js";
import { visible } from "./format.js";
import { setView, state, view } from "./state.js";

function confirmThen(verb, name, consequence, write) {
  const [input, button] = [$("confirm-name"), $("confirm-button")];
  fill($("confirm-title"), `${verb} `, bdi(name), "?");
  fill($("confirm-text"), consequence);
  fill($("confirm-error"));
  fill(button, verb);
  input.value = "";
  button.disabled = true;
  input.oninput = () => (button.disabled = input.value.trim() !== visible(name).trim());
  $("confirm-form").onsubmit = async () => {
    button.disabled = true;
    try {
      await write(encodeURIComponent(name));
      $("confirm").close();
    } catch (error) {
      const unknown = "The agent did not answer. Check the result before you try again.";
      fill($("confirm-error"), error.status ? error.message : unknown);
      $("confirm-error").focus();
      button.disabled = false;
    }
  };
  $("confirm").showModal();
}

export function fireEvent() {
  const text = `Every member of ${state.overview.Datacenter} receives it and runs its handlers.`;
  confirmThen("Fire", $("event-name").value, text, async (name) => {
    await request(`event/fire/${name}`, { method: "PUT", body: $("event-payload").value });
    $("fire-form").reset();
  });
}

export function forgetMember() {
  const text = "All members remove it from their lists and stop reconnecting. It can join again.";
  confirmThen("Forget", view.member, text, async (name) => {
    await request(`agent/force-leave/${name}?prune`, { method: "PUT" });
    setView({ member: "" });
  });
}
