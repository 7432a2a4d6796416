// Discovers the controls of a page, and operates one of each kind. It needs clock.js.
//
// The search is depth-first. A step is a control, and its children are the controls that appear when it is operated.
// The crawler fills in each dialog that opens, so that its buttons can succeed. To return to a step, it repeats the
// steps that have led to it.

/* global clock */

/**
 * @typedef {object} Step
 * @property {string} name see nameOf
 * @property {string} subject the row of a table that has led to the control, such as a queue
 * @property {string} state see survey
 * @property {Set<string>} known the names of the controls at this step and before it
 * @property {boolean} isInPage false for the frame around the pages
 * @property {Step} [parent]
 */
/**
 * @typedef {object} Report
 * @property {string} control the steps that lead to it
 * @property {boolean} [vanished] it was found once, but not again
 * @property {boolean} [stale] the caller must restore its data, and call resume
 * @property {string} [dialog] the title of the dialog that is open afterwards
 * @property {string[]} writes the requests that have changed something
 * @property {string[]} faults
 */

globalThis.crawler = (() => {
  const CONTROLS = 'button, a[href], input, textarea, select, summary, li[role=option]';
  const TEXT_FIELDS = 'textarea, input:not([type=checkbox], [type=file], [type=datetime-local])';

  /** These would end the session of the test. */
  const SPARED = /Sign out$|^root > Edit/;

  /** A page may send these requests to learn its rights. */
  const PROBES = /^GET |\/kv\/range$/;
  const DENIAL = /does not have permission|permission denied/g;

  // ---- Kinds of controls

  /** Removes numbers and IDs, by which the rows of one kind differ. */
  const plain = (text = '') =>
    text
      .replace(/[\da-f]*\d[\da-f,.]*/g, '#')
      .replace(/\s+/g, ' ')
      .trim();

  /** @param {string} address */
  function parse(address) {
    const [, page, key, query] = /^#\/?(\w*)([^?]*)\??(.*)/.exec(address) ?? ['', address, '', ''];
    return { page, key, query: new URLSearchParams(query) };
  }

  /** @param {HTMLElement} control */
  const rowOf = control => plain(control.closest('tbody tr')?.cells[0].textContent);

  /** @param {HTMLElement} control */
  function labelOf(control) {
    if (control.matches('a')) {
      const { page, key, query } = parse(control.getAttribute('href'));
      const target = page + (key && (key.endsWith('/') ? '/FOLDER/' : '/KEY'));
      const markup = [control.classList[0], control.firstElementChild?.localName];
      return ['link', target, query.get('view'), ...query.keys(), ...markup].filter(Boolean).join(' ');
    }
    if (control.matches('li, li summary')) return control.localName;
    if (control.matches('[role=menuitem]')) return plain(control.firstChild.textContent);
    const label = control.closest('fieldset')?.firstChild ?? control.labels?.[0] ?? control;
    return plain(control.title || control.ariaLabel || label.textContent).slice(0, 60);
  }

  /**
   * Whether a control does the same wherever it is, as a link to another page does.
   * @param {HTMLElement} control
   */
  const isShared = control =>
    control.matches('.copy, .icon-only') ||
    (control.matches('main a') && parse(control.getAttribute('href')).page !== parse(start).page);

  /**
   * A name finds a control again after the page has changed. The rows of a list share their names.
   * @param {HTMLElement} control
   */
  function nameOf(control) {
    if (isShared(control)) return labelOf(control);
    const title = control.closest('dialog, .message')?.querySelector('h2, span').textContent;
    const group = control.closest('[role=menu], [role=group], [role=region]')?.ariaLabel ?? '';
    return [plain(title), plain(group), rowOf(control), labelOf(control)].filter(Boolean).join(' > ');
  }

  const topLayer = () => [...document.querySelectorAll('dialog[open], :popover-open')].at(-1);

  /** @returns {HTMLElement[]} the controls that a user can operate now */
  const controls = () =>
    [...(topLayer() ?? document).querySelectorAll(CONTROLS)].filter(c => !c.disabled && c.checkVisibility());

  /** Returns the first control of each name, and a state that identifies what the page shows of them. */
  function survey() {
    const named = new Map([...Map.groupBy(controls(), nameOf)].map(([name, [first]]) => [name, first]));
    const lasting = [...named].filter(([, control]) => !control.closest('.message'));
    const settings = lasting.map(([name, c]) => [name, c.value, c.checked, c.ariaChecked]);
    return { named, state: [location.hash, ...settings].join() };
  }

  // ---- Operating a control

  /** @type {Report} */
  let report;
  let start = '';
  let place = '';

  /** @type {(step?: Step) => Step[]} */
  const pathTo = step => (step ? [...pathTo(step.parent), step] : []);
  /** @param {Step} step */
  const describe = step => [start, ...pathTo(step).map(s => s.name)].join(' | ');
  /** @param {string} text */
  const fail = text => report.faults.push(text);

  /**
   * Returns a text that the field accepts, and the range that it replaces.
   * @param {HTMLInputElement} field
   * @returns {[string, number, number]}
   */
  function entryFor(field) {
    const label = field.labels[0]?.textContent ?? '';
    const { value } = field;
    const end = value.length;
    const confirmation = /^To confirm.*: (\S+)$/.exec(label)?.[1];
    if (confirmation) return [confirmation, 0, end];
    if (field.type === 'number' || field.inputMode === 'numeric') return [value || '1', 0, end];
    if (field.matches('textarea')) return ['a: 1', 0, end];
    const at = label === 'New name' && value.endsWith('/') ? end - 1 : end; // beside the folder, not within it
    return ['xy', at, at];
  }

  /**
   * Types into a field. If slowly is set, the page refreshes after each key.
   * @param {HTMLInputElement} field
   * @param {boolean} slowly
   */
  async function type(field, slowly) {
    const [text, from, to] = entryFor(field);
    const [name, after] = [nameOf(field), field.value.slice(to)];
    let typed = field.value.slice(0, from);
    field.focus();
    if (field.selectionStart === null) field.select();
    else field.setSelectionRange(from, to);
    if (!slowly) return void document.execCommand('insertText', false, text);
    for (const key of text) {
      const pressed = new KeyboardEvent('keydown', { key, bubbles: true, cancelable: true });
      if (document.activeElement.dispatchEvent(pressed)) document.execCommand('insertText', false, key);
      typed += key;
      await clock.refresh();
      if (document.activeElement !== field) return fail(`“${name}” has lost the focus`);
      const want = typed + after;
      if (field.value !== want) return fail(`“${name}” has “${field.value}” instead of “${want}”`);
    }
  }

  /**
   * Changes a field that takes no text. If slowly is set, the choice must outlast a refresh.
   * @param {HTMLInputElement & HTMLSelectElement} field
   * @param {boolean} slowly
   */
  async function choose(field, slowly) {
    if (field.type === 'checkbox') field.click();
    else {
      if (field.type === 'file') {
        const chosen = new DataTransfer();
        chosen.items.add(new File(['a: 2'], 'file.yaml'));
        field.files = chosen.files;
      } else if (field.matches('select')) field.selectedIndex = (field.selectedIndex + 1) % field.length;
      else field.stepUp();
      for (const event of ['input', 'change']) field.dispatchEvent(new Event(event, { bubbles: true }));
    }
    if (!slowly) return;
    const choice = () => [field.value, field.checked].join();
    const [name, chosen] = [nameOf(field), choice()];
    await clock.refresh();
    if (field.isConnected && choice() !== chosen) fail(`“${name}” has lost its choice`);
  }

  /** The fields that were changed slowly. A dialog has the same fields for each key or folder in its title. */
  const checkedFields = new Set();

  /** @param {HTMLElement} field */
  async function change(field) {
    const kind = parse(start).page + nameOf(field).replace(/\/\S*|# keys?/, '');
    const slowly = !checkedFields.has(kind);
    checkedFields.add(kind);
    await (field.matches(TEXT_FIELDS) ? type : choose)(field, slowly);
  }

  const filled = new WeakSet();

  /** Fills in the open dialog: it types into each field, checks each box, and chooses where nothing is chosen. */
  async function fillDialog() {
    /** @param {HTMLElement} c */
    const needsInput = c =>
      c.matches(TEXT_FIELDS) || (c.type === 'checkbox' && !c.checked) || (c.matches('select') && !c.value);
    for (;;) {
      const field = topLayer()?.matches('dialog') && controls().find(c => !filled.has(c) && needsInput(c));
      if (!field) return;
      filled.add(field);
      await change(field);
      await clock.idle();
    }
  }

  const denials = () => document.body.textContent.match(DENIAL)?.length ?? 0;
  const view = () => location.hash.split('?')[0];

  /**
   * Clicks a button or link, and returns whether that has changed the store. Another view may be one that the user
   * is not permitted to read, and says so. Any other denial is a fault.
   * @param {HTMLElement} control
   */
  async function click(control) {
    const [viewBefore, denialsBefore] = [view(), denials()];
    control.focus();
    control.click();
    const exchanges = await clock.idle();
    const denied = exchanges.find(e => e.status === 403 && !PROBES.test(e.request));
    if (denied) fail(`the control is enabled, but ${denied.request} is denied`);
    else if (view() === viewBefore && denials() > denialsBefore) fail('the control is enabled, but shows a denial');
    const writes = exchanges.filter(e => e.writes && e.status < 300);
    report.writes.push(...writes.map(e => e.request));
    return writes.length > 0;
  }

  /** Whether the store differs from the data that the test has written. */
  let hasWritten = false;

  /** @param {HTMLElement} control */
  async function operate(control) {
    if (control.matches('a:not([href^="#"])')) {
      const isBroken = control.origin === location.origin && !(await fetch(control.href)).ok;
      if (isBroken) fail('the link is broken');
    } else if (control.matches('input, textarea, select')) {
      filled.add(control);
      await change(control);
      control.blur();
      await clock.idle();
    } else if (await click(control)) hasWritten = true;
    await fillDialog();
  }

  // ---- The search

  /** @type {Step[]} */
  const pending = [];
  const kinds = new Set();

  /** Whether the page is still the one that is searched. Each folder, key and revision is searched only on request. */
  function isAtStart() {
    const [now, then] = [parse(location.hash), parse(start)];
    const isSameKey = now.key === then.key && now.query.get('rev') === then.query.get('rev');
    return now.page === then.page && (now.page !== 'keys' || isSameKey);
  }

  /**
   * The crawler operates one control of each kind. The parts that many dialogs have count once for each page.
   * @param {HTMLElement} control
   * @param {string} subject
   */
  function kindOf(control, subject) {
    if (!control.closest('main') || isShared(control)) return nameOf(control);
    const label = labelOf(control);
    const isCommon = control.closest('dialog') && (control.role === 'radio' || /^(Cancel|Back|summary)$/.test(label));
    return (isCommon ? [parse(start).page, label] : [place, subject, nameOf(control)]).join();
  }

  /**
   * Adds the controls of new kinds. After a write, or on another page, only the message with Undo is of interest.
   * @param {Step} [parent]
   * @param {string} subject
   */
  function discover(parent, subject = '') {
    const { named, state } = survey();
    const known = new Set(parent?.known);
    const isFrame = parent && !parent.isInPage;
    const found = [];
    for (const [name, control] of named) {
      const isInPage = !!control.closest('main');
      const isOfInterest = control.closest('.message') || (!hasWritten && isAtStart() && !(isFrame && isInPage));
      const isTyped = filled.has(control) && control.matches(TEXT_FIELDS);
      if (known.has(name) || !isOfInterest || isTyped || SPARED.test(name)) continue;
      known.add(name);
      const kind = kindOf(control, subject);
      if (!kinds.has(kind)) found.push({ name, subject, state, known, parent, isInPage });
      kinds.add(kind);
    }
    // The button that submits a dialog comes last, so its other controls need no restored data.
    pending.push(...found.reverse());
  }

  async function closeTopLayer() {
    const layer = topLayer();
    if (layer.matches('dialog')) layer.querySelector('[aria-label=Close]').click();
    else layer.hidePopover();
    await clock.idle();
  }

  /** @param {string} address */
  async function visit(address) {
    history.replaceState(null, '', address);
    dispatchEvent(new HashChangeEvent('hashchange'));
    await clock.idle();
  }

  /**
   * Opens the start anew. The detour discards the state of its page, and is a cheap place for a refresh.
   * @param {boolean} refreshes
   */
  async function reopen(refreshes) {
    while (topLayer()) await closeTopLayer();
    const { page } = parse(start);
    if (refreshes || parse(location.hash).page === page) await visit(page === 'cluster' ? '#/locks' : '#/cluster');
    if (refreshes) await clock.refresh();
    await visit(start);
  }

  /**
   * Repeats as few steps as possible until a control is there again, and returns it.
   * @param {Step} step
   */
  async function reach(step) {
    const path = pathTo(step);
    const position = () => {
      const { named, state } = survey();
      return path.findLastIndex(s => s.state === state && named.has(s.name));
    };
    let from = position();
    while (from < 0 && topLayer()) {
      await closeTopLayer();
      from = position();
    }
    if (from < 0) await reopen(false);
    for (const { name } of path.slice(Math.max(from, 0), -1)) {
      const control = survey().named.get(name);
      if (!control) return undefined;
      await operate(control);
    }
    return survey().named.get(step.name);
  }

  /**
   * Begins the search of a page. It omits the kinds that an earlier search of that page and scope has found.
   * @param {string} address
   * @param {string} scope
   */
  async function begin(address, scope) {
    pending.length = 0; // the previous search may have failed
    start = address;
    place = parse(address).page + scope;
    await resume();
    await clock.refresh();
    discover();
  }

  /** Continues after the test has restored its data. */
  async function resume() {
    hasWritten = false;
    await reopen(true);
  }

  /** Operates the next control, and returns a report. It returns null if there is none. */
  async function next() {
    const current = pending.pop();
    if (!current) return null;
    report = { control: describe(current), writes: [], faults: [] };
    const control = await reach(current);
    if (control) {
      const row = rowOf(control);
      const subject = control.matches('a') ? row || current.subject : current.subject || row;
      await operate(control);
      discover(current, subject);
    }
    const dialog = plain(document.querySelector('dialog[open] h2')?.textContent);
    return { ...report, dialog, vanished: !control, stale: hasWritten && pending.at(-1)?.parent !== current };
  }

  return { begin, resume, next };
})();
