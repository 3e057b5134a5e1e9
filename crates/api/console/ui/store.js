// State that lives outside the component tree.

import { useLayoutEffect, useState } from "./preact.js";

/** @template T */
export class Store {
  /** @type {Set<() => void>} */
  listeners = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    this.value = value;
    for (const listener of this.listeners) listener();
  }
}

/**
 * Returns the store's value, and renders the component again when it changes.
 * @template T
 * @param {Store<T>} store
 */
export function useStore(store) {
  const [, setVersion] = useState(0);
  useLayoutEffect(() => {
    const listener = () => setVersion((version) => version + 1);
    store.listeners.add(listener);
    return () => void store.listeners.delete(listener);
  }, [store]);
  return store.value;
}
