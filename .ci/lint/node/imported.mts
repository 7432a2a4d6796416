// An ES module that uses the Node client beside a CommonJS one.
import * as kvorum from 'kvorum';
import type { Check, Client } from 'kvorum';
import { client } from './required.cjs';

const shared: Client = client;
shared.work('mail', (job: string, check: Check) => check());
shared.work('mail', (job, { id, attempt }) => job.readUInt8(id + attempt), { binary: true, ttl: 30 });
const entry = await shared.entry('/count');
await new kvorum.Client('http://127.0.0.1:1').put('/count', '1', { ifRevision: entry?.revision ?? 0 });

// @ts-expect-error: tags are a list.
shared.register('web', 'a', '127.0.0.1:1', { tags: 'canary' });
