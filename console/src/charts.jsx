// Strips: measurements above each other on one axis of time. Point at a moment,
// or use the arrow keys, and the figures become those of that moment.

import { clock, duration, milliseconds, rounded } from './format.js';
import { useLayoutEffect, useMemo, useRef, useState } from './preact.js';

const WIDTH = 900;
const HEIGHT = 44;
const LABEL_GAP = 8; // pixels
const POINTS = 300; // of a curve. Each is the highest of its seconds, so that no peak is lost
const TICKS = [1, 2, 5, 10, 15, 30, 60, 120, 300]; // seconds between the labels of the axis

/**
 * A round number above a peak, so that the scale rests while the curve moves.
 * @param {number} peak
 * @param {number} least
 */
function ceiling(peak, least) {
  const max = Math.max(peak, least);
  const power = 10 ** Math.floor(Math.log10(max));
  return +(([1, 1.5, 2, 3, 4, 5, 6, 8].find(k => k * power >= max) ?? 10) * power).toPrecision(2);
}

/**
 * The runs of points of a curve. A latency has no value in a second without requests, and the curve continues across
 * such seconds. It is interrupted only where the member has measured nothing at all.
 * @param {(number | null)[]} values
 * @param {boolean[]} measured
 * @param {number} top
 */
function runsOf(values, measured, top) {
  /** @type {{ x: string, y: string }[][]} */
  const runs = [[]];
  const step = Math.ceil(values.length / POINTS);
  const points = Math.ceil(values.length / step);
  for (let i = 0; i < points; i++) {
    const [from, to] = [i * step, (i + 1) * step];
    const part = values.slice(from, to).filter(v => v !== null);
    if (part.length) {
      const x = ((i / (points - 1)) * WIDTH).toFixed(1);
      const y = (HEIGHT - (Math.max(...part) / top) * (HEIGHT - 1)).toFixed(1);
      runs[runs.length - 1].push({ x, y });
    } else if (!measured.slice(from, to).includes(true)) {
      runs.push([]);
    }
  }
  return runs.filter(run => run.length > 0);
}

/** @typedef {ReturnType<typeof runsOf>} Runs */
/** @param {Runs[number]} run */
const segmentsOf = run => run.map(p => `L${p.x} ${p.y}`).join('');
/**
 * The first segment has no length, which draws a single point as a dot.
 * @param {Runs} runs
 */
const lineOf = runs => runs.map(run => `M${run[0].x} ${run[0].y}${segmentsOf(run)}`).join('');
/** @param {Runs} runs */
const areaOf = runs => runs.map(run => `M${run[0].x} ${HEIGHT}${segmentsOf(run)}V${HEIGHT}Z`).join('');

const show = (value, unit) => (value === null ? '–' : unit === 'ms' ? milliseconds(value) : `${rounded(value)}/s`);

/**
 * Removes the seconds before the first measurement, so that the curves of a new member fill the width.
 * @param {Record<string, any>} all
 * @param {{ lines: string[] }[]} rows
 */
function sinceStart(all, rows) {
  const values = all[rows[0].lines[0]];
  const first = values.findIndex(v => v !== null);
  const from = Math.min(first < 0 ? Infinity : first, values.length - 2);
  const lines = rows.flatMap(row => row.lines).map(line => [line, all[line].slice(from)]);
  return { ...all, ...Object.fromEntries(lines) };
}

/** @param {number} seconds */
const span = seconds => (seconds >= 120 || seconds === 60 ? `${Math.round(seconds / 60)} min` : `${seconds} s`);

/**
 * The ages in seconds that have a label between the ends of an axis.
 * @param {number} length
 */
function ticksOf(length) {
  const step = TICKS.find(s => length / s <= 4) ?? length;
  const ticks = Array.from({ length: Math.floor(length / step) }, (_, k) => (k + 1) * step);
  return ticks.filter(age => length - age > step / 3);
}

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
 * are {name, lines: [names], unit, least}, marks {time, text, person}. The first
 * row must have a value in each second in which the member has measured.
 */
export function Strips({ data: all, rows, marks }) {
  const data = useMemo(() => sinceStart(all, rows), [all]);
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
  const measured = useMemo(() => data[rows[0].lines[0]].map(v => v !== null), [data]);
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
    .map(m => ({ ...m, part: 1 - (data.end - +new Date(m.time)) / length }))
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
      aria-label={`Measurements of the last ${span(n - 1)}. The arrow keys move in time.`}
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
        <Strip {...row} data={data} measured={measured} i={i} pointed={at !== null} marks={lines} left={left} />
      ))}
      <div class="axis foot">
        <div>
          <span style={above(0)}>{span(n - 1)} ago</span>
          <span style={above(1)}>now</span>
          {ticksOf(n - 1).map(age => (
            <span key={age} style={above(1 - age / (n - 1))}>
              {span(age)}
            </span>
          ))}
        </div>
      </div>
    </div>
  );
}

function Strip({ name, lines, unit, least, data, measured, i, pointed, marks, left }) {
  const values = data[lines[0]];
  const n = values.length;
  const drawn = useMemo(() => {
    const peak = Math.max(0, ...lines.flatMap(line => data[line]));
    const top = ceiling(peak, least);
    const curves = lines.map(line => runsOf(data[line], measured, top));
    return {
      top,
      peak,
      peakAt: peak > 0 ? values.indexOf(peak) : -1,
      body: areaOf(curves.at(-1)),
      curves: curves.map(lineOf),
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
          <i class={m.person ? 'by-person' : 'by-cluster'} style={left(m.part)} />
        ))}
        {pointed && <i class="cross" style={left(i / (n - 1))} />}
        <div class="scale">
          {drawn.peakAt >= 0 && (
            <>
              <span style={{ width: `${(drawn.peakAt / (n - 1)) * 100}%` }} />
              <small class="peak">peak {show(drawn.peak, unit)}</small>
            </>
          )}
          <small class="top-value">{unit === 'ms' ? `${drawn.top} ms` : `${rounded(drawn.top)}/s`}</small>
        </div>
      </div>
    </div>
  );
}
