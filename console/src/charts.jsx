// Strips: measurements above each other on one axis of time. Point at a moment,
// or use the arrow keys, and the figures become those of that moment.

import { clock, duration, milliseconds, rounded } from './format.js';
import { Fragment, h, useLayoutEffect, useMemo, useRef, useState } from './preact.js';

const WIDTH = 900;
const HEIGHT = 44;
const LABEL_GAP = 8; // pixels
const STEP = 3; // one point for three seconds, the highest of them, so that no peak is lost

/** A round number above nearly all values, so that the scale rests while the curve moves. */
function ceiling(values, least) {
  const most = [...values].sort((a, b) => a - b)[Math.floor(values.length * 0.985)] ?? 0;
  const max = Math.max(most * 1.15, least);
  const power = 10 ** Math.floor(Math.log10(max));
  return +([1, 1.5, 2, 3, 4, 5, 6, 8, 10].find(k => k * power >= max) * power).toPrecision(2);
}

function curve(values, top, area) {
  let path = '';
  let x = null;
  const close = () => {
    if (area && x !== null) path += `V${HEIGHT}Z`;
    x = null;
  };
  const points = Math.ceil(values.length / STEP);
  for (let i = 0; i < points; i++) {
    const part = values.slice(i * STEP, (i + 1) * STEP).filter(v => v !== null);
    if (!part.length) {
      close();
      continue;
    }
    const at = ((i / (points - 1)) * WIDTH).toFixed(1);
    const y = (HEIGHT - Math.min(1, Math.max(...part) / top) * (HEIGHT - 1)).toFixed(1);
    path += x === null ? (area ? `M${at} ${HEIGHT}V${y}` : `M${at} ${y}`) : `L${at} ${y}`;
    x = at;
  }
  close();
  return path;
}

const show = (value, unit) => (value === null ? '–' : unit === 'ms' ? milliseconds(value) : `${rounded(value)}/s`);

/** Hides each label that would touch a visible one. Earlier labels take precedence. */
function hideOverlapping(labels) {
  const visible = [];
  for (const [label, box] of Array.from(labels, label => [label, label.getBoundingClientRect()])) {
    const fits = visible.every(other => box.left >= other.right + LABEL_GAP || other.left >= box.right + LABEL_GAP);
    label.classList.toggle('covered', !fits);
    if (fits) visible.push(box);
  }
}

/**
 * data has a list of numbers for each name, one a second up to data.end. rows
 * are {name, lines: [names], unit, least}, marks {time, text, person}.
 */
export function Strips({ data, rows, marks }) {
  const [at, setAt] = useState(null);
  const area = useRef();
  const root = useRef();
  const arrange = () => {
    for (const axis of root.current?.querySelectorAll('.axis') ?? [])
      hideOverlapping(axis.querySelectorAll('span, em'));
  };
  useLayoutEffect(arrange);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(arrange);
    observer.observe(root.current);
    return () => observer.disconnect();
  }, []);
  const n = data[rows[0].lines[0]].length;
  const length = (n - 1) * 1000;
  const i = at ?? n - 1;
  const time = data.end - (n - 1 - i) * 1000;
  const point = e => {
    const box = area.current.getBoundingClientRect();
    const x = (e.clientX - box.left) / box.width;
    setAt(x < 0 || x > 1 ? null : Math.round(x * (n - 1)));
  };
  const press = e => {
    const move = { ArrowLeft: -10, ArrowRight: 10 }[e.key];
    if (move) {
      e.preventDefault();
      setAt(Math.max(0, Math.min(n - 1, i + move)));
    } else if (e.key === 'Escape') setAt(null);
  };
  const shown = marks
    .map(m => ({ ...m, part: 1 - (data.end - new Date(m.time)) / length }))
    .filter(m => m.part > 0 && m.part <= 1);
  const lines = shown.filter(
    (m, k) => !shown.some((o, j) => j < k && o.person === m.person && Math.abs(o.part - m.part) < 0.003),
  );
  const left = part => ({ left: `${part * 100}%` });
  // Shifting a label by the same fraction of its own width keeps it above its line and within the plot.
  const above = part => ({ ...left(part), transform: `translateX(${-part * 100}%)` });

  return (
    <div
      ref={root}
      class="strips"
      role="group"
      tabindex="0"
      aria-label="Measurements of the last 15 minutes. The arrow keys move in time."
      onKeyDown={press}
      onBlur={() => setAt(null)}
      onPointerLeave={() => setAt(null)}
      onPointerMove={point}
      onPointerDown={point}
    >
      <div class="axis">
        <span>
          {at === null ? (
            'now'
          ) : (
            <>
              <b>{clock(time)}</b> {duration(data.end - time)} ago
            </>
          )}
        </span>
        <div ref={area}>
          {lines.map(m => (
            <em class={m.person ? 'person' : ''} style={above(m.part)}>
              {m.text}
            </em>
          ))}
        </div>
      </div>
      {rows.map(row => (
        <Strip {...row} data={data} i={i} pointed={at !== null} marks={lines} left={left} />
      ))}
      <div class="axis foot">
        <div>
          <span style={above(0)}>15 min ago</span>
          <span style={above(1 / 3)}>10</span>
          <span style={above(2 / 3)}>5</span>
          <span style={above(1)}>now</span>
        </div>
      </div>
    </div>
  );
}

function Strip({ name, lines, unit, least, data, i, pointed, marks, left }) {
  const values = data[lines[0]];
  const n = values.length;
  const drawn = useMemo(() => {
    const top = ceiling(
      lines.flatMap(line => data[line]).filter(v => v !== null),
      least,
    );
    const peak = values.reduce((a, v) => Math.max(a, v ?? 0), 0);
    return {
      top,
      peak,
      cut: peak > top * 1.2 ? values.indexOf(peak) : -1,
      body: curve(data[lines.at(-1)], top, true),
      curves: lines.map(line => curve(data[line], top)),
    };
  }, [data]);
  const mean = line => {
    // of five seconds, so that the figure can be read
    const part = data[line].slice(Math.max(0, i - 4), i + 1).filter(v => v !== null);
    return part.length ? part.reduce((a, b) => a + b, 0) / part.length : null;
  };
  return (
    <div class="strip-row">
      <div class="reading">
        <span>{name}</span>
        <b>{show(mean(lines[0]), unit)}</b>
        {lines[1] && <small>p50 {show(mean(lines[1]), unit)}</small>}
      </div>
      <div class="plot">
        <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
          <path class="body" d={drawn.body} />
          {drawn.curves.map((path, k) => (
            <path class={k ? 'second' : 'main'} d={path} />
          ))}
        </svg>
        {marks.map(m => (
          <i class={m.person ? 'change' : 'event'} style={left(m.part)} />
        ))}
        {pointed && <i class="cross" style={left(i / (n - 1))} />}
        <div class="scale">
          {drawn.cut >= 0 && (
            <>
              <span style={{ width: `${(drawn.cut / (n - 1)) * 100}%` }} />
              <small class="peak">peak {show(drawn.peak, unit)}</small>
            </>
          )}
          <small class="top-value">{unit === 'ms' ? `${drawn.top} ms` : `${rounded(drawn.top)}/s`}</small>
        </div>
      </div>
    </div>
  );
}
