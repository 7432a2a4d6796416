// Lists of stages, such as "1:manual,100%:30s". The server validates them, so any text has a list here.

import { count } from './format.js';

/** @typedef {{ kind: 'count' | 'percent' | 'tag' | 'machine', value: string, time: string }} Stage */

export const DEFAULT_TIME = '30s';

/** @param {string} text */
export const parseStages = text => (text.trim() ? text.split(',').map(parseStage) : []);

/**
 * @param {string} text
 * @returns {Stage}
 */
export function parseStage(text) {
  const [, selection, given = DEFAULT_TIME] = text.trim().match(/^(.*):(.*)$/s) ?? ['', text.trim()];
  const time = given.replace(/(?<=m)0s$/, '').replace(/(?<=h)0m$/, '');
  if (selection.startsWith('tag=')) return { kind: 'tag', value: selection.slice(4), time };
  if (selection.startsWith('machine=')) return { kind: 'machine', value: selection.slice(8), time };
  if (selection.endsWith('%')) return { kind: 'percent', value: selection.slice(0, -1), time };
  return { kind: 'count', value: selection, time };
}

/** @param {Stage} stage */
const selectionOf = ({ kind, value }) => ({ count: value, percent: `${value}%` })[kind] ?? `${kind}=${value}`;

/** @param {Stage[]} stages */
export const formatStages = stages => stages.map(s => `${selectionOf(s)}:${s.time}`).join(',');

/** @param {Stage} stage */
function selectionInWords({ kind, value }) {
  if (kind === 'count') return count(Number(value), 'machine');
  if (kind === 'percent') return value === '100' ? 'all machines' : `${value} % of the machines`;
  return kind === 'tag' ? `machines with the tag ${value}` : `the machine ${value}`;
}

/** @param {string} time */
export function timeInWords(time) {
  const [, amount, unit] = time.match(/^(\d+)([smh])$/) ?? [];
  if (!time) return '';
  if (time === 'manual') return 'until approved';
  if (amount === '0') return 'without a wait';
  return `for ${unit ? count(Number(amount), { s: 'second', m: 'minute', h: 'hour' }[unit]) : time}`;
}

/** @param {Stage} stage */
export const stageInWords = stage => `${selectionInWords(stage)} ${timeInWords(stage.time)}`.trim();
