// The driver of ../drivers_linux_test.go: node driver.mjs URL USER
import { existsSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { BusyError, Client, ClosedError, ConflictError, LostError, PermanentError, RejectedError, RetryError } from 'kvorum';

const client = new Client(process.argv[2], process.argv[3], {
  logger: { warn: message => console.log(`WARNING ${message}`), error: message => console.log(`ERROR ${message}`) },
});
/** @type {Record<string, () => void>} */ const checks = {};
/** @type {Record<string, (value?: unknown) => void>} */ const finishers = {};
/** @type {Record<string, import('kvorum').Registration>} */ const instances = {};
/** @type {Record<string, string>} */ const healths = {};
const kinds = Object.entries({
  busy: [BusyError],
  conflict: [ConflictError],
  rejected: [RejectedError],
  closed: [ClosedError],
  lost: [LostError],
  invalid: [TypeError, RangeError],
});
const cancellation = new AbortController();
const forever = new Promise(() => {});

/**
 * @param {string} style
 * @param {(...args: any[]) => unknown} body
 * @returns {any}
 */
function styled(style, body) {
  /** @param {unknown[]} args */
  async function late(...args) {
    await sleep(200);
    return body(...args);
  }
  /** @param {unknown[]} args */
  function* generator(...args) {
    yield body(...args);
  }
  /** @type {Record<string, ((...args: unknown[]) => unknown) | null>} */
  const styles = {
    plain: body,
    hold: body,
    async: late,
    unawaited: (...args) => late(...args),
    future: (...args) => ({ then: (/** @type {any} */ resolve, /** @type {any} */ reject) => void late(...args).then(resolve, reject) }),
    generator,
    async *'async-generator'(...args) {
      yield body(...args);
    },
    'returns-generator': (...args) => generator(...args),
    null: null,
  };
  return styles[style];
}

/** @param {string} name */
function awaitFinish(name) {
  console.log(`holding ${name}`);
  return new Promise(resolve => (finishers[name] = resolve));
}

/** @type {(value: string, word: string) => boolean} */
const isMeant = (value, word) => value === word || value === `${word}-${process.pid}` || existsSync(`${word}-${value}`);

/** @type {Record<string, (...args: string[]) => unknown>} */
const commands = {
  follow(folder, machine, applyStyle, healthStyle, ...tags) {
    let inUse = '';
    const apply = styled(applyStyle, ({ value }) => {
      if (isMeant(value, 'rejected')) throw new Error('the value is rejected');
      inUse = value;
      console.log(`applied ${folder} ${value}`);
    });
    const health = styled(healthStyle, () => (inUse === 'zero' ? 0 : !isMeant(inUse, 'sick')));
    return client.follow(folder, machine, folder.replaceAll('/', '_').slice(0, 251), apply, health, { tags });
  },
  async folder(folder) {
    const { keys, binary } = await client.getFolder(folder);
    const encoded = Object.entries(binary).map(([name, value]) => [name, `0x${value.toString('hex')}`]);
    const words = [...Object.entries(keys), ...encoded].map(pair => pair.join('='));
    return words.sort().join(' ');
  },
  subscribe(folder, style) {
    let hasFailed = false;
    const apply = styled(style, ({ value = 'none' }) => {
      if (value === 'rejected' || (value === 'once' && !hasFailed)) {
        hasFailed = true;
        throw new Error('the value is rejected');
      }
      console.log(`received ${folder} ${value}`);
    });
    return client.subscribe(folder, apply);
  },
  register: (service, instance, addr, ...tags) => client.register(service, instance, addr, { tags }),
  'register-string': (service, instance, addr, /** @type {any} */ tags) => client.register(service, instance, addr, { tags }),
  instance(service, name, addr, weight, style, ...pairs) {
    const isHealthy = async () => {
      while (healths[service] === 'hang') await sleep(50);
      if (healths[service] === 'throw') throw new Error('the disk\nis full');
      return healths[service] !== 'false';
    };
    const meta = Object.fromEntries(pairs.flatMap((key, i) => (i % 2 ? [] : [[key, pairs[i + 1]]])));
    const health = style === 'none' ? undefined : styled(style, isHealthy);
    instances[`${service}/${name}`] = client.register(service, name, addr, { weight: Number(weight), meta, health });
  },
  health: (service, state) => (healths[service] = state),
  withdraw: (service, name) => instances[`${service}/${name}`].close(),
  resolve: async (service, ...tags) => (await client.resolve(service, { tags })).join(' '),
  job: (queue, delay, attempts, id) => client.enqueue(queue, 'job', { delay: Number(delay), attempts: Number(attempts), id }),
  'cancel-job': (queue, number) => client.cancelJob(queue, JSON.parse(number)),
  work(queue, ttl, style, timeout = '', finishWait = '0') {
    /** @param {() => void} check */
    async function wait(check) {
      let isFinished = false;
      finishers[queue] = () => (isFinished = true);
      try {
        for (; !isFinished; await sleep(100)) check();
      } catch (cause) {
        throw new PermanentError('stopped', { cause });
      }
      await commands.lock(queue, '60', '', 'plain');
    }
    const handle = styled(style, (/** @type {string} */ job, /** @type {import('kvorum').Claim} */ check) => {
      checks[queue] = check;
      console.log(`ran ${queue} ${job} ${check.id} ${check.attempt}`);
      if (job === 'fail') throw new Error('the job fails');
      if (job === 'hold') return forever;
      if (job === 'permanent') {
        throw new Error('cannot send', { cause: new PermanentError('no such address', { cause: new AggregateError([new Error('status 550')]) }) });
      }
      if (job === 'later') throw new RetryError('the mailbox is full', { delay: 3600 });
      if (job === 'wait') return wait(check);
    });
    client.work(queue, handle, { ttl: Number(ttl), timeout: timeout ? Number(timeout) : undefined, finishWait: Number(finishWait) });
  },
  lock(name, ttl, wait, style) {
    const action = styled(style, async (fence, check) => {
      checks[name] = check;
      await client.put(`/${name}`, 'fenced', { fence });
      if (style === 'hold') await awaitFinish(name);
    });
    return client.lock(name, action, { ttl: Number(ttl), wait: wait ? Number(wait) : undefined });
  },
  campaign: (name, ttl, wait, value) =>
    client.campaign(name, value, () => awaitFinish(name), { ttl: Number(ttl), wait: wait ? Number(wait) : undefined }),
  leader: async name => (await client.leader(name)) ?? 'none',
  once(name, minHold, job) {
    const action = () => {
      console.log(`ran ${name}`);
      if (job === 'fail') throw new Error('the job fails');
    };
    return client.lock(name, action, { wait: 0, minHold: Number(minHold) });
  },
  finish: name => finishers[name](),
  check: name => checks[name](),
  entry: key => client.entry(key).then(found => (found ? `${found.value} ${found.revision}` : 'none')),
  put: (key, value, revision, fence) => client.put(key, value, { ifRevision: revision ? Number(revision) : undefined, fence }),
  cancellable: key => client.put(key, 'value', { signal: cancellation.signal }),
  cancel: () => cancellation.abort(),
  get: key => client.get(key),
  call: async (method, path, key) => (await client.call(method, path, { key })).text,
  enqueue: (queue, ...names) => client.enqueue(queue, 'job', Object.fromEntries(names.map(name => [name, 1]))),
  invoke: (method, args) => /** @type {any} */ (client)[method](...JSON.parse(args)),
  delete: (key, revision) => client.delete(key, { ifRevision: Number(revision) }),
  many: async (queue, count, attempts) => {
    const jobs = Array.from({ length: Number(count) }, (_, i) => ({ body: String(i + 1), id: i < 2 ? 'a"b' : i < 4 ? null : undefined }));
    const results = await client.enqueueAll(queue, [...jobs.slice(0, -1), { body: count, attempts: Number(attempts) }]);
    return `${results[1].status} ${results[jobs.length - 1].status}`;
  },
  close: () => client.close(),
  end: how =>
    setImmediate(() => {
      if (how === 'throw') throw new Error('the program fails');
      process.exit(how === 'return' ? undefined : Number(how));
    }),
};

createInterface({ input: process.stdin }).on('line', async line => {
  const [serial, verb, ...args] = line.split(' ').map(decodeURIComponent);
  try {
    console.log(`#${serial} ok ${await commands[verb](...args)}`);
  } catch (error) {
    const known = kinds.find(([, types]) => types.some(type => error instanceof type));
    console.log(`#${serial} ${known?.[0] ?? 'other'} ${JSON.stringify(error.message)}`);
  }
});
