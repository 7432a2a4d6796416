// ../index.d.ts documents these exports.
'use strict';

const { Client } = require('./client.js');
const { BusyError, ClosedError, ConflictError, EnqueueError, KvorumError, LostError, RejectedError, UnavailableError } = require('./errors.js');
const { PermanentError, RetryError } = require('./failures.js');

module.exports = {
  Client,
  BusyError,
  ClosedError,
  ConflictError,
  EnqueueError,
  KvorumError,
  LostError,
  PermanentError,
  RejectedError,
  RetryError,
  UnavailableError,
};
