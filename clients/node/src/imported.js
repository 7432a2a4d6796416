// Passes Node's own modules from imports.mjs to builtins.js. It stays empty if the program uses require.
'use strict';

/** @type {Record<string, undefined>} The types come from the calls of require in builtins.js. */
const imported = {};

module.exports = imported;
