// The probe of ../probes_linux_test.go: node probe.mjs api|serve URL CA_FILE
import assert from 'node:assert/strict';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, ClosedError, KvorumError, LostError, RejectedError, UnavailableError } from 'kvorum';

const [mode, url, caFile] = process.argv.slice(2);
const bytes = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
const connect = (user = process.env.KVORUM_USER) => new Client(url, user, { ca: readFileSync(caFile) });
const client = connect();

async function checkKeys() {
  const key = '/probe/node/a b+c&d=%2F?#/../é';
  assert.equal(await client.get(key), undefined);
  const revision = await client.put(key, new Uint8Array(bytes));
  assert.deepEqual(await client.get(key, { binary: true }), bytes);
  assert.ok((await client.put(key, '\ufeff你好', { ttl: 600 })) > revision);
  assert.equal(await client.get(key), '\ufeff你好');
  await client.put(key, '');
  const { text, headers } = await client.call('GET', 'kv', { key });
  assert.ok(text === '' && Number(headers.get('Kvorum-Revision')) > revision);
  assert.deepEqual([await client.delete(key), await client.delete(key)], [true, false]);
}

async function checkErrors() {
  const denied = await client.put('/other', 'x').catch(error => error);
  assert.ok(denied instanceof RejectedError && denied instanceof KvorumError && denied.status === 403, denied);
  assert.match(denied.message, /grant-permission/);
  await assert.rejects(connect('app:wrong').get('/probe/a'), { name: 'RejectedError', status: 401 });
  const unreachable = new Client('http://127.0.0.1:1');
  await assert.rejects(unreachable.resolve('node'), UnavailableError);
  await assert.rejects(unreachable.get('/a', { signal: AbortSignal.timeout(100) }), { name: 'TimeoutError' });
  assert.throws(() => new Client('127.0.0.1:1'), TypeError);
  assert.throws(() => new Client(url, '', /** @type {any} */ ({ timeout: 1 })), /no option "timeout"/);
  const notData = { name: 'TypeError', message: /string or a Uint8Array/ };
  for (const value of /** @type {any[]} */ ([undefined, null, new ArrayBuffer(1)])) {
    await assert.rejects(client.put('/probe/node/invalid', value), notData);
    await assert.rejects(client.enqueue('node', value), notData);
  }
  await assert.rejects(client.call('PUT', 'kv', { key: '/probe/node/invalid' }, { body: /** @type {any} */ (new ArrayBuffer(1)) }), notData);
}

async function checkLocks() {
  const name = 'probe-node a/b';
  const holder = connect();
  const waiting = async () => JSON.parse((await client.call('GET', 'locks/probe-node%20a%2Fb')).text).waiting;
  const fence = await holder.lock(name, async (fence, check) => {
    await client.put('/probe/node/fenced', 'x', { fence });
    const controller = new AbortController();
    const wait = client.lock(name, () => assert.fail('two holders'), { signal: controller.signal });
    while (!(await waiting())) await sleep(50);
    controller.abort();
    await assert.rejects(wait, { name: 'AbortError' });
    assert.equal(await waiting(), 0);
    check();
    await holder[Symbol.asyncDispose]();
    assert.throws(check, LostError);
    return fence;
  });
  await assert.rejects(client.put('/probe/node/fenced', 'y', { fence }), { status: 412 });
  assert.throws(() => holder.register('node', 'closed', '127.0.0.1:1'), ClosedError);
}

async function checkCallbacks() {
  const prefix = '/probe/node/api/';
  await client.put(`${prefix}text`, 'é');
  await client.put(`${prefix}bytes`, bytes);
  assert.equal(await client.enqueue('node', bytes, { id: 'once' }), await client.enqueue('node', 'again', { id: 'once' }));
  const other = connect();
  /** @type {unknown[]} */ const folders = [];
  await other.follow(prefix, 'api', 'api.cache', (...folder) => folders.push(folder));
  assert.deepEqual(folders[0], [{ text: 'é' }, { bytes }]);
  assert.deepEqual(await new Promise(resolve => other.work('node', resolve, { binary: true })), bytes);
  await other.close();
  assert.equal(statSync('api.cache').mode & 0o077, 0);
}

/** @param {() => void} check */
async function occupyThreadPool(check) {
  let blocked = true;
  Promise.all(Array.from({ length: 40 }, () => open('busy').then(file => file.close()))).then(() => (blocked = false));
  await Promise.all(Array.from({ length: 10 }, () => client.get('/probe/a'))); // these need new connections
  for (let seconds = 0; blocked; seconds++) {
    check();
    console.log(`busy for ${seconds} s ${await client.resolve('node')}`);
    await sleep(1000);
  }
}

/** @param {string} file */
function stopIf(file) {
  if (!existsSync(file)) return;
  console.log(`closing for ${file}`);
  client.close();
  throw new Error('the program is stopping');
}

async function serve() {
  /** @param {Record<string, string>} keys */
  const apply = ({ value }) => {
    console.log(`applying ${value}`);
    stopIf('stop-apply');
    if (value === 'exit') process.exit(1);
    if (existsSync('reject')) throw new Error('apply has failed');
  };
  await client.follow('/probe/node/config/', 'probe', 'cache', apply, () => {
    stopIf('stop-health');
    if (existsSync('sick')) throw new RangeError();
  });
  client.register('node', 'probe', '127.0.0.1:1');
  client.work('node', async (job, check) => {
    if (job === 'exit') process.exit(1);
    if (job === 'throw') throw Object.create(null);
    if (job === 'busy') await occupyThreadPool(check);
    console.log(`done ${job}`);
  });
}

if (mode === 'serve') {
  await serve();
} else {
  await client.resolve('node'); // its refreshes must not keep the process running
  for (const check of [checkKeys, checkErrors, checkLocks, checkCallbacks]) await check();
}
