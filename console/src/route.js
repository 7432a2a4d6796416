// The address is the state of the page, so that every view can be sent to a
// colleague: #/keys/config/limits.json?view=history. Keys that do not begin
// with a slash have a colon in front: #/keys:colour. What ends with a slash is a
// folder, but #/key/folder/ is the key of that name.

import { escape, unescape } from './bytes.js';
import { useLayoutEffect, useRef, useState } from './preact.js';

export function currentRoute() {
  const [, page = '', key, query] = /^#?\/?(\w*):?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return {
    page: page === 'key' ? 'keys' : page || 'overview',
    key: unescape(key),
    isFolder: page !== 'key' && isFolder(unescape(key)),
    query: new URLSearchParams(query),
  };
}

export const isFolder = key => key === '' || key.endsWith('/');

/** The folder that contains a key or folder. */
export const parentOf = key => (key.length < 2 ? '' : key.slice(0, key.lastIndexOf('/', key.length - 2) + 1));

/** The address of a page. The pages of keys are 'keys' for a folder, and 'key' for a key. */
export function link(page, key = '', query = {}) {
  if (page === 'key' && !isFolder(key)) page = 'keys';
  const text = new URLSearchParams(Object.entries(query).filter(([, v]) => v)).toString();
  return `#/${page}${key === '' || key.startsWith('/') ? '' : ':'}${escape(key)}${text && '?' + text}`;
}

export const go = (...to) => {
  location.hash = link(...to);
};

/** Changes the address without a new entry in the browser's history. */
export function replace(...to) {
  history.replaceState(null, '', link(...to));
  dispatchEvent(new HashChangeEvent('hashchange'));
}

/** Sets parameters of the address, and keeps the others. An empty value removes a parameter. */
export function setParameters(changes) {
  const { page, key, isFolder, query } = currentRoute();
  replace(page === 'keys' && !isFolder ? 'key' : page, key, { ...Object.fromEntries(query), ...changes });
}

// The hooks below add their listeners while the page is rendered. An ordinary effect runs a frame later, and would
// miss a click or a key in between.

export function useRoute() {
  const [route, setRoute] = useState(currentRoute);
  useLayoutEffect(() => {
    const update = () => setRoute(currentRoute());
    addEventListener('hashchange', update);
    return () => removeEventListener('hashchange', update);
  }, []);
  return route;
}

/** The text of a field that shows a value. It follows that value only when the value changes. */
export function useTyped(value) {
  const [text, setText] = useState(value);
  useLayoutEffect(() => setText(value), [value]);
  return [text, setText];
}

/** Like useState for a parameter of the address. The setter takes other parameters that change with it. */
export function useParameter(name) {
  const [text, setText] = useTyped(useRoute().query.get(name) ?? '');
  const set = (typed, others) => {
    setText(typed);
    setParameters({ ...others, [name]: typed });
  };
  return [text, set];
}

const isField = element => /^(INPUT|TEXTAREA|SELECT)$/.test(element.tagName) || element.isContentEditable;
const isBusy = e =>
  e.metaKey ||
  e.ctrlKey ||
  e.altKey ||
  isField(e.target) ||
  document.querySelector('dialog[open], [popover]:popover-open');

/** Shortcuts of a page, such as {e: edit}. They rest while a field or a dialog has the focus. */
export function useShortcuts(shortcuts) {
  const latest = useRef();
  latest.current = shortcuts;
  useLayoutEffect(() => {
    const press = e => {
      const run = !isBusy(e) && latest.current[e.key];
      if (run) {
        e.preventDefault();
        run(e);
      }
    };
    addEventListener('keydown', press);
    return () => removeEventListener('keydown', press);
  }, []);
}

/** g and then the letter of a page calls open; Ctrl K calls find. Pages do not see these letters. */
export function useChords(letters, open, find) {
  useLayoutEffect(() => {
    let started = 0;
    const press = e => {
      if ((e.metaKey || e.ctrlKey) && e.key === 'k') {
        e.preventDefault();
        find();
        return;
      }
      if (isBusy(e)) return;
      const second = e.timeStamp - started < 1200 && letters.includes(e.key);
      started = e.key === 'g' ? e.timeStamp : 0;
      if (!second && e.key !== 'g') return;
      e.preventDefault();
      e.stopImmediatePropagation();
      if (second) open(e.key);
    };
    addEventListener('keydown', press, true);
    return () => removeEventListener('keydown', press, true);
  }, []);
}
