// The entry for import. It shares the classes of the entry for require, so that instanceof works across both.
import kvorum from './index.js';

export const { Client, BusyError, ClosedError, ConflictError, EnqueueError, KvorumError, LostError, RejectedError, UnavailableError } = kvorum;
export const { PermanentError, RetryError } = kvorum;
