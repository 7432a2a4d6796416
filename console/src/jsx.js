// The functions that markup is compiled to. The bundler imports them into each module that needs them.

export { Fragment, h } from './vendor/preact.js';
