// Node's own modules. A bundle in the format of an ES module has no require, so they are loaded without it where Node can.
'use strict';

module.exports = {
  crypto: process.getBuiltinModule?.('node:crypto') ?? require('node:crypto'),
  dns: process.getBuiltinModule?.('node:dns') ?? require('node:dns'),
  events: process.getBuiltinModule?.('node:events') ?? require('node:events'),
  fs: process.getBuiltinModule?.('node:fs') ?? require('node:fs'),
  http: process.getBuiltinModule?.('node:http') ?? require('node:http'),
  https: process.getBuiltinModule?.('node:https') ?? require('node:https'),
  net: process.getBuiltinModule?.('node:net') ?? require('node:net'),
  os: process.getBuiltinModule?.('node:os') ?? require('node:os'),
  paths: process.getBuiltinModule?.('node:path') ?? require('node:path'),
  streams: process.getBuiltinModule?.('node:stream/consumers') ?? require('node:stream/consumers'),
  timers: process.getBuiltinModule?.('node:timers/promises') ?? require('node:timers/promises'),
  tls: process.getBuiltinModule?.('node:tls') ?? require('node:tls'),
  util: process.getBuiltinModule?.('node:util') ?? require('node:util'),
};
