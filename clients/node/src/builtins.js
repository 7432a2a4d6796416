// Node's own modules. A bundle in the format of an ES module has no require, so they are loaded without it.
'use strict';

module.exports = {
  buffer: process.getBuiltinModule('node:buffer'),
  crypto: process.getBuiltinModule('node:crypto'),
  dns: process.getBuiltinModule('node:dns'),
  events: process.getBuiltinModule('node:events'),
  fs: process.getBuiltinModule('node:fs'),
  http: process.getBuiltinModule('node:http'),
  https: process.getBuiltinModule('node:https'),
  net: process.getBuiltinModule('node:net'),
  os: process.getBuiltinModule('node:os'),
  paths: process.getBuiltinModule('node:path'),
  streams: process.getBuiltinModule('node:stream/consumers'),
  threads: process.getBuiltinModule('node:worker_threads'),
  timers: process.getBuiltinModule('node:timers/promises'),
  tls: process.getBuiltinModule('node:tls'),
  util: process.getBuiltinModule('node:util'),
};
