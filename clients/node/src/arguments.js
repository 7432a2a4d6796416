// Checks of the arguments that JavaScript would ignore, and of those of background work, whose rejection by the server could only be
// logged. The latter accept everything that the server accepts. Like a request, they convert each value to text.
'use strict';

const { net } = require('./builtins.js');

const LABEL = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;
const HOST_LABEL = /^\w([\w-]{0,61}\w)?$/;
const RELEASES = '/kvorum/releases/';

/**
 * The parameters of each method, and the names in the object of options that may follow them.
 * @satisfies {Record<string, {parameters: string[], options?: string[]}>}
 */
const SIGNATURES = {
  Client: { parameters: ['url', 'user'], options: ['ca', 'cert', 'key', 'logger'] },
  call: { parameters: ['method', 'path', 'query'], options: ['body', 'retryFor', 'signal'] },
  get: { parameters: ['key'], options: ['binary', 'signal'] },
  entry: { parameters: ['key'], options: ['binary', 'signal'] },
  getFolder: { parameters: ['prefix'], options: ['signal'] },
  subscribe: { parameters: ['prefix', 'apply'], options: ['signal'] },
  put: { parameters: ['key', 'value'], options: ['ttl', 'fence', 'ifRevision', 'signal'] },
  delete: { parameters: ['key'], options: ['ifRevision', 'signal'] },
  enqueue: { parameters: ['queue', 'job'], options: ['delay', 'attempts', 'id', 'signal'] },
  enqueueAll: { parameters: ['queue', 'jobs'] },
  cancelJob: { parameters: ['queue', 'number'], options: ['signal'] },
  follow: { parameters: ['prefix', 'machine', 'cache', 'apply', 'health'], options: ['tags'] },
  register: { parameters: ['service', 'instance', 'addr'], options: ['tags', 'weight', 'meta', 'health'] },
  resolve: { parameters: ['service'], options: ['tags', 'signal'] },
  lock: { parameters: ['name', 'action'], options: ['ttl', 'wait', 'minHold', 'signal'] },
  campaign: { parameters: ['name', 'value', 'action'], options: ['ttl', 'wait', 'minHold', 'signal'] },
  leader: { parameters: ['name'], options: ['signal'] },
  work: { parameters: ['queue', 'handle'], options: ['binary', 'ttl', 'timeout', 'finishWait'] },
  close: { parameters: [] },
};

/**
 * Throws for a surplus argument or an unknown option. Ignoring one could make a write unconditional, for example.
 * @param {keyof typeof SIGNATURES} method
 * @param {IArguments} given
 */
function checkCall(method, given) {
  /** @type {{parameters: string[], options?: string[]}} */ const { parameters, options } = SIGNATURES[method];
  const all = options ? [...parameters, 'options'] : parameters;
  if ([...given].slice(all.length).some(surplus => surplus !== undefined)) {
    throw new TypeError(`too many arguments; call ${method}(${all.join(', ')})`);
  }
  if (options) checkOptions(method, given[parameters.length] ?? {}, options);
}

/**
 * @param {string} owner
 * @param {object} options
 * @param {string[]} known
 */
function checkOptions(owner, options, known) {
  // Unlike a comparison of prototypes, this accepts the objects of another realm. It refuses an array, a Map and a bare signal.
  if (Object.prototype.toString.call(options) !== '[object Object]') {
    throw new TypeError(`the options of ${owner} must be an object, as in { ${known.join(', ')} }`);
  }
  const unknown = Object.keys(options).find(name => !known.includes(name));
  if (unknown !== undefined) throw new TypeError(`${owner} has no option ${JSON.stringify(unknown)}; it has ${known.join(', ')}`);
}

/**
 * @param {string} what
 * @param {unknown} value
 * @param {string} remedy
 */
function invalid(what, value, remedy) {
  return new RangeError(`the ${what} ${JSON.stringify(String(value).slice(0, 70))} is not valid: ${remedy}`);
}

/**
 * @param {string} what
 * @param {unknown} name
 */
function checkLabel(what, name) {
  if (!LABEL.test(String(name))) throw invalid(what, name, 'use 1 to 63 lowercase letters, digits and inner hyphens');
}

/** @param {unknown} queue */
function checkQueue(queue) {
  if (!/^\w[\w.-]{0,127}$/.test(String(queue))) {
    throw invalid('queue', queue, "use 1 to 128 letters, digits, '_', '-' and '.', and do not begin with '-' or '.'");
  }
}

/** @param {unknown} number must not be text, because a deduplication ID such as '1042' would name another job */
function checkJobNumber(number) {
  if (!Number.isSafeInteger(number)) throw new TypeError('the number of a job must be the integer that enqueue has returned');
}

/** @param {unknown} prefix */
function checkFolder(prefix) {
  const text = String(prefix);
  if (!text.endsWith('/')) throw invalid('folder', text, 'it must end with a slash');
  if (RELEASES.startsWith(text) || text.startsWith(RELEASES)) throw invalid('folder', text, `it must not overlap ${RELEASES}`);
  if (text.includes('/.release/')) throw invalid('folder', text, 'the name .release is reserved');
}

/** @param {unknown} machine */
function checkMachine(machine) {
  if (!/[^\p{White_Space}\p{Cc}]/u.test(String(machine ?? ''))) throw invalid('machine', machine, 'it must not be empty');
}

/** @param {unknown} addr may be absent */
function checkAddress(addr) {
  if (addr == null) return;
  const [, bracketed, plain, port] = /^(?:\[([^[\]]+)\]|([^:[\]]+)):(\d+)$/.exec(String(addr)) ?? [];
  const host = bracketed ?? plain;
  if (!host) throw invalid('address', addr, 'use HOST:PORT, such as 10.0.0.1:80');
  if (Number(port) < 1 || Number(port) > 65535) throw invalid('address', addr, 'the port must be a number from 1 to 65535');
  if (!net.isIP(host) && !isHostName(host)) throw invalid('address', addr, 'the host must be an IP address or a DNS name');
  if (host.includes('%') || isUnspecified(host)) throw invalid('address', addr, 'other machines cannot connect to it');
}

/** @param {string} host */
function isHostName(host) {
  const labels = host.replace(/\.$/, '').split('.');
  return host.length <= 253 && labels.every(label => HOST_LABEL.test(label)) && /\D/.test(labels[labels.length - 1]);
}

/** @param {string} host */
function isUnspecified(host) {
  return net.isIPv6(host) ? ['[::]', '[::ffff:0:0]'].includes(new URL(`http://[${host}]`).hostname) : host === '0.0.0.0';
}

/**
 * Returns a copy of the tags of a machine.
 * @param {unknown} options
 */
function machineTags(options) {
  const tags = tagsOf(options, 32);
  for (const tag of tags) checkLabel('tag', tag);
  return tags;
}

/**
 * Returns a copy of the tags of an instance.
 * @param {unknown} options
 */
function instanceTags(options) {
  const tags = tagsOf(options, 64);
  for (const tag of tags) {
    if (!tag || !isLine(tag)) throw invalid('tag', tag, 'use one line of 1 to 1024 bytes');
  }
  return tags;
}

/** @param {number | undefined} weight */
function checkWeight(weight) {
  if (weight === undefined) return;
  if (!Number.isInteger(weight) || weight < 1 || weight > 65535) throw invalid('weight', weight, 'use a whole number from 1 to 65535');
}

/**
 * Returns the metadata of an instance as KEY=VALUE.
 * @param {Readonly<Record<string, string>>} meta
 */
function metaPairs(meta = {}) {
  if (Object.prototype.toString.call(meta) !== '[object Object]' || Object.values(meta).some(value => typeof value !== 'string')) {
    throw new TypeError("the option meta must be an object of strings, as in { meta: { version: '2' } }");
  }
  if (Object.keys(meta).length > 64) throw new RangeError('meta must have at most 64 keys');
  return Object.entries(meta).map(([key, value]) => {
    if (!key || key.includes('=') || !isLine(key)) throw invalid('key of meta', key, "use one line of 1 to 1024 bytes, without '='");
    if (!isLine(value)) throw invalid('value of meta', value, 'use one line of at most 1024 bytes');
    return `${key}=${value}`;
  });
}

/** @param {string} text */
function isLine(text) {
  return !/\p{Cc}/u.test(text) && Buffer.byteLength(text) <= 1024;
}

/**
 * @param {any} options
 * @param {number} limit
 * @returns {string[]}
 */
function tagsOf(options, limit) {
  const tags = options?.tags ?? [];
  if (!Array.isArray(tags) || tags.some(tag => typeof tag !== 'string')) {
    throw new TypeError("the option tags must be an array of strings, as in { tags: ['canary'] }");
  }
  if (tags.length > limit) throw new RangeError(`there must be at most ${limit} tags`);
  return [...tags];
}

/** @param {number} ttl */
function checkTTL(ttl) {
  if (!Number.isInteger(ttl) || ttl < 2 || ttl > 86400) throw invalid('ttl', ttl, 'use a whole number of seconds from 2 to 86400');
}

/** @param {unknown} name */
function checkLock(name) {
  if (String(name ?? '') === '') throw invalid('name of a lock', name, 'it must not be empty');
}

/** @param {number} seconds */
function checkMinHold(seconds) {
  if (!Number.isFinite(seconds) || seconds < 0) throw invalid('minHold', seconds, 'use a finite number of seconds that is not negative');
}

/** @param {number} wait */
function checkWait(wait) {
  if (typeof wait !== 'number' || !(wait >= 0)) throw invalid('wait', wait, 'use a number of seconds that is not negative');
}

/**
 * @param {number} timeout
 * @param {number} finishWait
 */
function checkLimits(timeout, finishWait) {
  if (typeof timeout !== 'number' || !(timeout > 0)) throw invalid('timeout', timeout, 'use a positive number of seconds');
  if (typeof finishWait !== 'number' || !(finishWait >= 0)) throw invalid('finishWait', finishWait, 'use a number of seconds that is not negative');
}

module.exports = {
  checkAddress,
  checkCall,
  checkFolder,
  checkJobNumber,
  checkLabel,
  checkLimits,
  checkLock,
  checkMachine,
  checkMinHold,
  checkOptions,
  checkQueue,
  checkTTL,
  checkWait,
  checkWeight,
  instanceTags,
  machineTags,
  metaPairs,
};
