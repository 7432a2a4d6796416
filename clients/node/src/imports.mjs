// Imports Node's own modules for builtins.js. The entry for import evaluates this file first.
import crypto from 'node:crypto';
import dns from 'node:dns';
import events from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import net from 'node:net';
import os from 'node:os';
import paths from 'node:path';
import streams from 'node:stream/consumers';
import timers from 'node:timers/promises';
import tls from 'node:tls';
import util from 'node:util';

import imported from './imported.js';

Object.assign(imported, { crypto, dns, events, fs, http, https, net, os, paths, streams, timers, tls, util });
