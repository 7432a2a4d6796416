// A list of any length: only the rows in view exist, and their pages are
// loaded when they come near.

import { useEffect, useLayoutEffect, useReducer, useRef, useState } from './preact.js';
import { repeatAfterLogin } from './server.js';

const PAGE = 200;
const PAGES_MAX = 20; // rows of a page, and pages that are kept

/** The newest entries of maps with entries from old to new. */
const newest = (...maps) => new Map([...new Map(maps.flatMap(map => [...map]))].slice(-PAGES_MAX));

/**
 * Rows from load(offset, limit), which returns {entries, total, …}. When a
 * dependency changes, they are loaded again, and the old ones stay until then.
 */
export function usePages(load, dependencies) {
  const [, render] = useReducer(n => n + 1, 0);
  const job = useRef(null);
  const same = job.current && dependencies.every((d, i) => d === job.current.dependencies[i]);
  if (!same) {
    const old = job.current;
    const stale = old ? newest(old.stale, old.pages) : new Map();
    job.current = {
      dependencies,
      pages: new Map(),
      stale,
      loading: new Set(),
      wanted: new Set(),
      answer: old?.answer,
      error: null,
    };
  }
  const now = job.current;
  now.wanted.clear();
  now.wanted.add(0);

  // While the list is scrolled fast, only the pages that are in view at times are loaded.
  useEffect(() => {
    if (now.timer) return;
    now.timer = setTimeout(
      () => {
        now.timer = null;
        for (const page of now.wanted) {
          if (now.pages.has(page) || now.loading.has(page) || now.loading.size > 3) continue;
          now.loading.add(page);
          load(page * PAGE, PAGE)
            .then(
              answer => {
                now.pages = newest(now.pages, new Map([[page, answer.entries]]));
                now.answer = answer;
                now.error = null;
              },
              error => {
                now.error = error;
                now.pages.set(page, now.stale.get(page) ?? []);
                repeatAfterLogin(error, () => {
                  now.pages.delete(page);
                  render();
                });
              },
            )
            .finally(() => {
              now.loading.delete(page);
              if (job.current === now) render();
            });
        }
      },
      now.pages.size ? 40 : 0,
    );
  });

  return {
    loaded: !!now.answer,
    error: now.error,
    answer: now.answer ?? {},
    total: now.answer?.total ?? 0,
    at: i => {
      const page = Math.floor(i / PAGE);
      now.wanted.add(page);
      return (now.pages.get(page) ?? now.stale.get(page))?.[i % PAGE];
    },
  };
}

// Browsers end at some 16 million pixels. Beyond 4 million the scrollbar is a
// scale: short movements are exact, long ones jump in proportion.
const TALL = 4e6;

const fingers = matchMedia('(pointer: coarse), (max-width: 720px)');
export const rowHeight = () => (fingers.matches ? 44 : 28);

export function List({ total, row, active = -1, label, onKeyDown, id }) {
  const height = rowHeight();
  const box = useRef();
  const state = useRef({ position: 0, last: 0 }).current;
  const [, render] = useReducer(n => n + 1, 0);
  const [view, setView] = useState(600);
  const full = total * height;
  const tall = Math.min(full, TALL);
  state.position = Math.max(0, Math.min(state.position, full - view));
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setView(entry.contentRect.height));
    observer.observe(box.current);
    return () => observer.disconnect();
  }, []);

  const scroll = () => {
    const top = box.current.scrollTop;
    const room = tall - view;
    const end = full - view;
    const moved = top - state.last;
    if (full <= TALL || top <= 0) state.position = Math.max(0, top);
    else if (top >= room - 1) state.position = end;
    else
      state.position =
        Math.abs(moved) < view * 2 ? Math.min(end, Math.max(0, state.position + moved)) : (top / room) * end;
    state.last = top;
    render();
    clearTimeout(state.timer);
    if (full > TALL) {
      // after a movement the scrollbar shows the position again
      state.timer = setTimeout(() => {
        if (!box.current) return;
        state.last = Math.round((state.position / end) * room);
        box.current.scrollTop = state.last;
      }, 160);
    }
  };

  useLayoutEffect(() => {
    // keep the active row in view
    if (active < 0 || !view) return;
    const y = active * height;
    const to = y < state.position ? y : y + height > state.position + view ? y + height - view : null;
    if (to === null) return;
    state.position = to;
    state.last = full > TALL ? Math.round((to / (full - view)) * (tall - view)) : to;
    box.current.scrollTop = state.last;
    render();
  }, [active, view > 0]);

  const first = Math.max(0, Math.floor(state.position / height) - 4);
  const rows = Math.max(0, Math.min(total - first, Math.ceil(view / height) + 9));
  const inView = active >= first && active < first + rows;
  return (
    <div
      ref={box}
      id={id}
      class="list"
      role={total ? 'listbox' : 'group'}
      tabindex="0"
      aria-label={label}
      aria-activedescendant={inView ? `${id}-${active}` : null}
      onScroll={scroll}
      onKeyDown={onKeyDown}
    >
      <div role="presentation" style={{ height: `${tall}px` }}>
        <div role="presentation" class="window" style={{ height: `${Math.min(view, tall)}px` }}>
          <div role="presentation" style={{ transform: `translateY(${first * height - state.position}px)` }}>
            {Array.from({ length: rows }, (_, i) => row(first + i))}
          </div>
        </div>
      </div>
    </div>
  );
}
