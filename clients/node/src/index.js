// ../index.d.ts documents these exports.
export { Client } from './client.js';
export { ClosedError, KvorumError, LostError, RejectedError, UnavailableError } from './errors.js';
