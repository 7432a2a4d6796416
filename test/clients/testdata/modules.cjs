// A CommonJS program with a client certificate: node modules.cjs URL CA_FILE CERT_FILE KEY_FILE
'use strict';

const assert = require('node:assert/strict');
const { readFileSync } = require('node:fs');
const { types } = require('node:util');
const required = require('kvorum');

async function main() {
  assert.ok(!types.isModuleNamespaceObject(required), 'Jest cannot require an ES module');
  assert.deepEqual({ ...(await import('kvorum')) }, required, 'import and require must have the same classes');

  const [url, ...files] = process.argv.slice(2);
  const [ca, cert, key] = files.map(file => readFileSync(file));
  assert.equal(await new required.Client(url, undefined, { ca, cert, key }).get('/name'), 'node');
  await assert.rejects(new required.Client(url, undefined, { ca }).call('GET', 'kv', {}, { retryFor: 0 }), required.UnavailableError);
  assert.throws(() => new required.Client(url, undefined, { ca, cert }), /both/);
  assert.throws(() => new required.Client(url, undefined, { ca, cert: files[1], key: files[2] }), /not their names/);
}

main();
