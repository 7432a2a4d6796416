// The service of docs/guides/languages.md: node greeter.mjs 127.0.0.1:8002 http://127.0.0.1:23790
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'kvorum';

const [addr, proxy] = process.argv.slice(2);
const instance = addr.replace(/[^a-z0-9]/g, '-');
const client = new Client(proxy, process.env.KVORUM_USER);
let greeting = '';

/** @param {Record<string, string>} keys */
function apply(keys) {
  if (!keys.greeting) throw new RangeError();
  greeting = keys.greeting;
}

function health() {
  // A real service would check its database or its error rate.
  if (greeting.length > 80) throw new Error('the greeting is too long');
}

/** @param {string} name @param {() => void} checkClaim */
async function greet(name, checkClaim) {
  await client.lock(`greeter-${name}`, async (fence, checkLock) => {
    // This loop stands for slow work outside the store.
    for (const letter of name) {
      checkClaim();
      checkLock();
      console.log(`${fence} ${letter}`);
      await sleep(100);
    }
    await client.put(`/greeter/greetings/${name}`, `${greeting}, ${name}`, { fence });
  });
}

/** @param {string} method @param {string} name @returns {Promise<string>} */
async function respond(method, name) {
  if (method === 'POST') {
    await client.put('/greeter/visitor', name);
    await client.enqueue('greeter', name);
    return 'queued';
  }
  return name === 'instances' ? (await client.resolve('greeter')).join(' ') : greeting;
}

const server = createServer(async ({ method = 'GET', url = '/' }, response) => {
  try {
    response.end(`${await respond(method, url.slice(1))}\n`);
  } catch (error) {
    response.writeHead(503).end(`${error}\n`);
  }
});

await client.follow('/greeter/config/', instance, `${instance}.cache`, apply, health);
const [host, port] = addr.split(':');
await once(server.listen(Number(port), host), 'listening');
client.register('greeter', instance, addr);
client.work('greeter', greet);
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => client.close().then(() => process.exit()));
