// A CommonJS project that uses the Node client.
import { BusyError, Client, RejectedError } from 'kvorum';

export const client = new Client('http://127.0.0.1:1', undefined, { logger: console });

export function statusOf(error: RejectedError): number | undefined {
  return error instanceof BusyError ? 409 : error.status;
}
