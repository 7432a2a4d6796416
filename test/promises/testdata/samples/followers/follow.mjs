// Follows the folder /app/ at a URL with a cache file, and prints each version that it uses.
import { Client } from 'kvorum';

const [url, cache] = process.argv.slice(2);
await new Client(url).follow('/app/', 'node', cache, keys => console.log('uses', keys.name, keys['db/host']));
