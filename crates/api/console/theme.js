// The colour scheme: the system's, or one that the user chose and the browser remembers.

import { Store } from "./ui/store.js";

const KEY = "rollcall.theme";
const THEMES = ["system", "light", "dark"];

export const theme = new Store(THEMES.find((name) => name === localStorage.getItem(KEY)) ?? "system");
document.documentElement.dataset.theme = theme.value;
// Charts are drawn on a canvas, so they must be notified when the system's scheme changes.
export const systemScheme = new Store(0);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => systemScheme.set(systemScheme.value + 1));

export function nextTheme() {
  const next = THEMES[(THEMES.indexOf(theme.value) + 1) % THEMES.length];
  localStorage.setItem(KEY, next);
  document.documentElement.dataset.theme = next;
  theme.set(next);
}
