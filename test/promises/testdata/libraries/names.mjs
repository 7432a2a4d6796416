// Prints the public names of the package kvorum, the options that its methods read, and its declarations for TypeScript.
// A compatible change only adds lines.
import { readFileSync, readdirSync } from 'node:fs';
import * as kvorum from 'kvorum';

for (const [name, value] of Object.entries(kvorum)) {
  console.log(`${name} exists`);
  for (let level = value.prototype; level && level !== Object.prototype; level = Object.getPrototypeOf(level)) {
    const base = level.constructor.name;
    if (base in kvorum || base in globalThis) console.log(`${name} is a ${base}`);
    for (const member of Reflect.ownKeys(level)) console.log(`${name}.${String(member)} exists`);
  }
}

// Returns options that report each use. The signal ends the call before it sends a request.
function options(method, ...names) {
  const read = (name) => {
    console.log(`${method} reads the option ${name}`);
    return { signal: AbortSignal.abort(), logger: { warn() {}, error() {} } }[name];
  };
  return Object.defineProperties({}, Object.fromEntries(names.map((name) => [name, { enumerable: true, get: () => read(name) }])));
}

const client = new kvorum.Client('http://127.0.0.1:1', undefined, options('Client', 'ca', 'logger'));
await Promise.allSettled([
  client.call('GET', 'kv', {}, options('call', 'body', 'retryFor', 'signal')),
  client.get('key', options('get', 'binary', 'signal')),
  client.put('key', 'value', options('put', 'ttl', 'fence', 'signal')),
  client.delete('key', options('delete', 'signal')),
  client.enqueue('queue', 'job', options('enqueue', 'delay', 'attempts', 'id', 'signal')),
  client.resolve('service', options('resolve', 'signal')),
  client.lock('lock', () => {}, options('lock', 'signal')),
  client.work('queue', () => {}, options('work', 'binary')),
]);

// Returns the parameters of a declaration that begins with its parenthesis, without their types.
function parametersOf(declaration) {
  let depth = 0;
  let outline = '';
  for (const character of declaration.replaceAll('=>', '')) {
    if (')]}>'.includes(character) && --depth === 0) break;
    if (depth === 1) outline += character;
    if ('([{<'.includes(character)) depth++;
  }
  return outline.split(',').filter((parameter) => parameter.trim()).map((parameter) => parameter.split(':')[0].trim());
}

const directory = new URL('node_modules/kvorum/', import.meta.url);
for (const file of readdirSync(directory, { recursive: true }).filter((name) => /\.d\.[cm]?ts$/.test(name))) {
  const text = readFileSync(new URL(file, directory), 'utf8').replace(/\/\*.*?\*\/|\/\/[^\n]*/gs, '');
  for (const [, type] of text.matchAll(/^export (?:declare )?(?:type|interface|class) (\w+)/gm)) console.log(`${type} is declared`);
  for (const [, type, body] of text.matchAll(/^export (?:declare )?class (\w+)[^\n]*\n(.*?)^}/gms)) {
    for (const { 1: member, 2: isMethod, 0: start, index } of body.matchAll(/^ {2}(?:readonly )?(\w+)(?:<[^(]*>)?(\()?/gm)) {
      console.log(`${type}.${member} is declared`);
      if (!isMethod) continue;
      const parameters = parametersOf(body.slice(index + start.length - 1));
      for (let count = parameters.filter((name) => !name.endsWith('?')).length; count <= parameters.length; count++) {
        console.log(`${type}.${member} is declared with ${count} arguments`);
      }
    }
  }
}
process.exit(); // the worker would keep trying to connect
