// The vendored library in one place. Preact inserts everything as text: keys
// and values are hostile input, so nothing may ever be set as HTML.

export { Fragment, render } from './vendor/preact.js';
export { useEffect, useLayoutEffect, useMemo, useReducer, useRef, useState } from './vendor/hooks.js';
