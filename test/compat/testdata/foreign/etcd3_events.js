// The package etcd3 watches a key, or holds a lease and writes. This prints each success and loss for TestEvents.
// usage: node etcd3_events.js watch|calls ADDRESS...
const { setTimeout: sleep } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');

const [role, ...addresses] = process.argv.slice(2);
const client = new Etcd3({
  hosts: addresses.map((address) => `http://${address}`),
  defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + 5000 }),
});
const report = (loss, error) => console.log(`${loss}: ${String(error).replaceAll('\n', ' ')}`);

async function watch() {
  const watcher = await client.watch().key('/tick').create();
  watcher.on('put', () => console.log('ok'));
  watcher.on('error', (error) => {
    report('ended watch', error);
    watch();
  });
}

async function hold() {
  const lease = client.lease(10);
  const lost = new Promise((resolve) => lease.once('lost', resolve));
  await lease.grant();
  report('lost lock', await lost);
}

async function repeat(call) {
  for (;;) {
    await sleep(250);
    await call().catch((error) => report('failed call', error));
  }
}

if (role === 'watch') {
  watch();
} else {
  repeat(hold);
  repeat(() => client.put('/node').value('value').then(() => console.log('ok')));
}
