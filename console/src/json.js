// JSON as text. Numbers are never parsed: 64-bit ids, 1.0 and repeated names
// stay as they were written.

const token = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

/** Whether text is a JSON object or array. */
export function isJson(text) {
  if (!/^\s*[{[]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Writes JSON with line breaks and indentation, or on one line if indent is 0, with spaces after , and : if spaced. */
export function layout(text, indent = 2, spaced = indent > 0) {
  const tokens = text.match(token) ?? [];
  const out = [];
  const line = depth => (indent ? '\n' + ' '.repeat(depth * indent) : '');
  const space = spaced ? ' ' : '';
  let depth = 0;
  tokens.forEach((t, i) => {
    const last = tokens[i - 1];
    const next = tokens[i + 1];
    if (t === '{' || t === '[') out.push(t, next === '}' || next === ']' ? '' : line(++depth));
    else if (t === '}' || t === ']') out.push(last === '{' || last === '[' ? '' : line(--depth), t);
    else if (t === ',') out.push(t, line(depth) || space);
    else if (t === ':') out.push(t, space);
    else out.push(t);
  });
  return out.join('');
}

/** Splits a line of JSON into [class, text]: k name, s string, n number, w word, p punctuation. */
export function highlight(line) {
  const out = [];
  for (const m of line.matchAll(
    /("(?:[^"\\]|\\.)*")(\s*:)?|(-?\d[\d.eE+-]*)|(true|false|null)|([{}[\],:]+)|([^"\d{}[\],:tfn-]+|.)/gs,
  )) {
    if (m[1]) {
      out.push([m[2] ? 'k' : 's', m[1]]);
      if (m[2]) out.push(['p', m[2]]);
    } else out.push([m[3] ? 'n' : m[4] ? 'w' : m[5] ? 'p' : '', m[0]]);
  }
  return out;
}

/** Every value within a JSON text by its path, such as "retry.times", as it was written. */
function leaves(text) {
  const tokens = text.match(token);
  const out = new Map();
  let i = 0;
  const read = path => {
    const t = tokens[i++];
    const list = t === '[';
    if (t !== '{' && !list) {
      out.set(path, t);
      return;
    }
    if (tokens[i] === '}' || tokens[i] === ']') {
      i++;
      out.set(path, list ? '[]' : '{}');
      return;
    }
    let n = 0;
    do {
      const name = list ? n++ : JSON.parse(tokens[i]);
      if (!list) i += 2;
      read(path === '' ? String(name) : `${path}.${name}`);
    } while (tokens[i++] === ',');
  };
  read('');
  return out;
}

/** What differs between two JSON texts: [path, before, after], where null means that it does not exist. */
export function differences(before, after) {
  const a = leaves(before);
  const b = leaves(after);
  const out = [];
  for (const path of new Set([...a.keys(), ...b.keys()])) {
    if (a.get(path) !== b.get(path)) out.push([path, a.get(path) ?? null, b.get(path) ?? null]);
  }
  return out;
}
