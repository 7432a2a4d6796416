// Node's own modules. A bundle in the format of an ES module has no require, so the entry for import supplies them instead.
'use strict';

const imported = require('./imported.js');

module.exports = {
  crypto: imported.crypto ?? require('node:crypto'),
  dns: imported.dns ?? require('node:dns'),
  events: imported.events ?? require('node:events'),
  fs: imported.fs ?? require('node:fs'),
  http: imported.http ?? require('node:http'),
  https: imported.https ?? require('node:https'),
  net: imported.net ?? require('node:net'),
  os: imported.os ?? require('node:os'),
  paths: imported.paths ?? require('node:path'),
  streams: imported.streams ?? require('node:stream/consumers'),
  timers: imported.timers ?? require('node:timers/promises'),
  tls: imported.tls ?? require('node:tls'),
  util: imported.util ?? require('node:util'),
};
