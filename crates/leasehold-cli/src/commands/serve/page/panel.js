// The address, the panel of the lock or job that it names, and the dialog for a force-release.
// It uses the helpers of page.js.
'use strict';

let detail = null; // the chosen lock with its history
let requests = 0;
let wantsFocus = false; // the panel was just opened

// ---- the address

/** Goes to a lock's panel, or back to the list. @param {string | null} name @param {boolean} amongLocks */
function choose(name, amongLocks = false) {
  const address = name === null ? location.pathname + location.search : `#${encodeURIComponent(name)}`;
  if (name === chosen) history.replaceState({amongLocks}, '', address);
  else history.pushState({amongLocks}, '', address);
  followAddress();
}

/** Applies a new filter or order, and puts it into the address. */
function changeView() {
  const address = new URL(location.search + location.hash, location.origin);
  for (const [key, value, usual] of [['filter', by('find').value, ''], ['sort', by('order').value, 'name']]) {
    if (value === usual) address.searchParams.delete(key);
    else address.searchParams.set(key, value);
  }
  history.replaceState(history.state, '', location.pathname + address.search + address.hash);
  const wasOpen = panelRow.isConnected;
  shown = STEP;
  draw();
  drawJobs();
  if (wasOpen && !panelRow.isConnected) choose(null);
}

function nameInAddress() {
  const text = location.hash.slice(1);
  try {
    return decodeURIComponent(text) || null;
  } catch {
    return text; // a name such as 100% that was typed as it is
  }
}

function followAddress() {
  const name = nameInAddress();
  const view = new URLSearchParams(location.search);
  by('find').value = view.get('filter') ?? '';
  by('order').value = Object.hasOwn(orders, view.get('sort')) ? view.get('sort') : 'name';
  const opener = (panelRow.isConnected ? jobRows : rows).get(chosen)?.querySelector('button');
  const hadFocus = by('one').contains(document.activeElement);
  if (name !== chosen) by('one').hidden = true;
  chosen = name;
  isChosenAmongLocks = history.state?.amongLocks ?? false;
  draw();
  drawJobs();
  wantsFocus = name !== null;
  if (name !== null) look();
  else if (hadFocus) (opener?.isConnected ? opener : by('all-locks')).focus();
}

// ---- the panel

async function look() {
  const [number, name] = [++requests, chosen];
  const lock = await request(`api/lock?name=${encodeURIComponent(name)}`)
    .then(answer => answer.json())
    .catch(() => null);
  await firstJobs; // they decide where the panel is
  // A lost connection is reported by page.js, and the panel is drawn again when it is back.
  if (number !== requests || name !== chosen || !lock) return;
  by('one').hidden = false;
  by('one').classList.toggle('refused', 'error' in lock);
  detail = lock.error ? null : {...lock, at: performance.now()};
  set(by('one-name'), detail ? nameOf(lock) : name);
  set(by('summary'), lock.error ?? (isShared(lock) ? lock.summary : ''));
  if (detail) {
    drawHolders(detail);
    drawWaiters(lock);
    timeline(detail);
    past(lock.history.map(untilStop));
  }
  if (wantsFocus) {
    wantsFocus = false;
    by('one-name').focus({preventScroll: true});
    by(panelRow.isConnected ? 'job-facts' : 'one').scrollIntoView({block: 'nearest'});
  }
}

/**
 * Shows `entries` in a list. An entry keeps its item, and with it the focus and the selection.
 * @param {HTMLElement} list
 * @param {{key: string, text: string, small?: string, kind?: string}[]} entries
 */
function drawList(list, entries) {
  const known = new Map([...list.children].map(it => [it.dataset.key, it]));
  const items = entries.map(({key, text, small = '', kind = ''}) => {
    const item = known.get(key) ?? document.createElement('li');
    known.delete(key);
    if (!item.firstChild) item.append(document.createElement('span'), ' ', document.createElement('small'));
    item.dataset.key = key;
    item.className = kind;
    set(item.children[0], text);
    set(item.children[1], small);
    return item;
  });
  arrange(list, items);
  return items;
}

const NOBODY = [{key: '', text: 'none', kind: 'nobody'}];

/** How an entry holds a lock or wants it, unless it is exclusive. @param {Record<string, any>} entry */
function modeOf({mode}) {
  if (mode?.permits) return mode.permits === 1 ? 'a permit' : `${mode.permits} permits`;
  return mode === 'read' ? 'reading' : '';
}

/** @param {Record<string, any>} lock */
function drawHolders(lock) {
  const entries = lock.holders.map(holder => {
    const {owner, note, fencing_token: token} = holder;
    const facts = [modeOf(holder), note && `value ${note}`, token && `fencing token ${token}`];
    return {key: `${lock.name} ${owner}`, text: describe(holder, lock), small: facts.filter(Boolean).join(', ')};
  });
  const items = drawList(by('holders'), entries.length ? entries : NOBODY);
  lock.holders.forEach((holder, index) => {
    if (items[index].querySelector('.age')) return;
    items[index].appendChild(document.createElement('small')).className = 'age';
    if (canEnd) items[index].append(releaseButton(lock, holder));
  });
  drawAges(lock);
}

/** @param {Record<string, any>} lock @param {Record<string, any>} holder */
function releaseButton(lock, holder) {
  const button = document.createElement('button');
  button.type = 'button';
  button.textContent = 'Release …';
  button.setAttribute('aria-label', `Force-release the lock of ${holder.who}`);
  button.onclick = () => ask(lock, holder);
  return button;
}

/**
 * Says since when each holder has the lock. The history knows that better than a database or a bucket does.
 * @param {Record<string, any>} lock
 */
function drawAges(lock) {
  by('holders').querySelectorAll('.age').forEach((line, index) => {
    const holder = lock.holders[index];
    const hold = isActive(holder) && lock.history.findLast(it => it.what === 'hold' && it.owner === holder.owner);
    if (!hold) return set(line, '');
    const age = span(Date.parse(lock.observed_at) + since(lock) - Date.parse(hold.from));
    set(line, `held for ${hold.began_earlier ? 'over ' : ''}${age}, since ${startOf(hold)}`);
  });
}

/** @param {Record<string, any>} lock */
function drawWaiters(lock) {
  const entries = lock.waiters.map(it => ({key: it.owner, text: it.who, small: modeOf(it) && `for ${modeOf(it)}`}));
  if (lock.more_waiters) entries.push({key: 'more', text: `and ${lock.more_waiters} more`});
  drawList(by('waiters'), entries.length ? entries : NOBODY);
}

// ---- the history

// A poll sees that somebody is gone, but not whether the lock was released or lost.
const ENDS = {
  hold: {open: 'holding', gone: 'held', unknown: 'held, then not observed', expired: 'lease expired', kept: 'finished'},
  wait: {open: 'waiting', gone: 'waited', unknown: 'waited, then not observed', acquired: 'waited, then acquired'},
};

/** @param {Record<string, any>} span */
const startOf = span => (span.began_earlier ? 'before ' : '') + clock(span.from);

// A hold is shown until its work ended, without the minimum hold that follows.
/** @param {Record<string, any>} span */
function untilStop(span) {
  const work = span.stopped ? {...span, to: span.stopped_at, end: span.stopped} : span;
  return work.end ? work : {...work, failure: null};
}

/** @param {Record<string, any>} span */
const kindOf = span => span.failure || span.end === 'expired' ? 'lost' : '';

function timeline(lock) {
  const spans = lock.history.map(untilStop);
  by('timeline').hidden = !spans.length;
  if (!spans.length) return;
  const time = text => Date.parse(text);
  const now = time(lock.observed_at) + since(lock); // by the server's clock
  const last = Math.max(...spans.flatMap(it => [time(it.from), it.to ? time(it.to) : now]));
  const first = Math.min(last - 2000, ...spans.map(it => time(it.from)));
  const whole = last - first;
  by('axis').replaceChildren(...[first, first + whole / 2, last].map(at => {
    const tick = document.createElement('span');
    tick.textContent = clock(at);
    return tick;
  }));
  // One lane for each owner that overlaps with others.
  const lanes = [];
  const bars = spans.map(it => {
    const bar = document.createElement('i');
    const [from, to] = [time(it.from), it.to ? time(it.to) : last];
    let lane = lanes.findIndex(end => end <= from);
    if (lane < 0) lane = lanes.length;
    lanes[lane] = to;
    bar.className = `${it.what} ${kindOf(it)}`;
    bar.style.left = `${100 * (from - first) / whole}%`;
    bar.style.width = `${100 * (to - from) / whole}%`;
    bar.style.top = `${lane + .3}rem`;
    bar.title = it.who;
    return bar;
  });
  by('line').style.height = `${lanes.length + .4}rem`;
  by('line').replaceChildren(...bars);
}

/** @param {Record<string, any>[]} spans */
function past(spans) {
  drawList(by('history'), spans.toReversed().slice(0, 30).map(it => {
    const how = localTimes(it.failure) || (ENDS[it.what][it.end ?? 'open'] ?? it.end);
    const isSaid = !it.forced || how.includes('force-released');
    const text = isSaid ? how : it.stopped ? `${how}, force-released` : 'force-released';
    const from = startOf(it);
    const small = it.to ? `${from} – ${it.stopped_earlier ? 'before ' : ''}${clock(it.to)}` : `since ${from}`;
    return {key: `${it.what} ${it.owner} ${it.from}`, text: `${it.who}: ${text}`, small, kind: kindOf(it)};
  }));
}

// ---- a force-release

let victim = null; // whom the dialog is about
let unread = []; // the warnings that have not been dismissed
const underWay = new Set(); // the bodies of the requests that have no answer yet

/** @param {Record<string, any>} lock @param {Record<string, any>} holder */
function ask(lock, holder) {
  victim = {body: JSON.stringify({name: lock.name, owner: holder.owner}), name: nameOf(lock)};
  set(by('whose'), `${holder.who} holds ${victim.name}.`);
  drawDialog('');
  by('sure').showModal();
}

/** @param {string} answer */
function drawDialog(answer) {
  const isBusy = underWay.has(victim.body);
  if (isBusy && document.activeElement === by('end')) by('cancel').focus();
  by('end').disabled = isBusy;
  set(by('cancel'), isBusy ? 'Close' : 'Cancel');
  set(by('answer'), isBusy ? 'The holder is being asked to stop. This cannot be cancelled.' : answer);
}

/**
 * Returns why the lock was not force-released, or else the server's warnings.
 * @param {string} body @returns {Promise<{failure?: string, warnings?: string[]}>}
 */
async function forceRelease(body) {
  try {
    const headers = {'X-Leasehold-Secret': encodeURIComponent(by('secret').value)};
    const answer = await request('api/end', {method: 'POST', headers, body});
    if (answer.status === 401) return {failure: 'The secret is wrong.'};
    const {ended, warnings, error} = await answer.json();
    if (error) return {failure: `${capitalized(error)}.`};
    return ended ? {warnings} : {failure: 'It no longer holds the lock.'};
  } catch {
    return {failure: 'No answer came, so the lock may or may not be released.'};
  }
}

by('sure').querySelector('form').onsubmit = async submit => {
  submit.preventDefault();
  const {body, name} = victim;
  underWay.add(body);
  drawDialog('');
  const {failure, warnings = []} = await forceRelease(body);
  underWay.delete(body);
  if (by('sure').open && victim.body === body) {
    if (failure) return drawDialog(failure);
    by('sure').close();
  }
  const outcome = failure ? `Force-release of ${name}: ${failure}` : `Force-released ${name}.`;
  // A warning stays until it is dismissed, even if another force-release ends first.
  unread = [...unread, ...warnings.map(it => `Warning: ${it}.`)];
  set(by('outcome').firstElementChild, [outcome, ...unread]);
  by('outcome').classList.toggle('unhealthy', Boolean(failure) || unread.length > 0);
  by('outcome').hidden = false;
};

// ---- events

by('find').oninput = by('order').onchange = changeView;
by('cancel').onclick = () => by('sure').close();
// The button that opened the dialog may be gone.
by('sure').onclose = () => by('one').contains(document.activeElement) || by('one-name').focus({preventScroll: true});
by('close').onclick = () => choose(null);
by('outcome').lastElementChild.onclick = () => {
  by('outcome').hidden = true;
  unread = [];
  by(by('one').hidden ? 'all-locks' : 'one-name').focus({preventScroll: true});
};
document.onkeydown = key => {
  const types = key.target.matches('input, select');
  if (key.key === '/' && !types) {
    key.preventDefault();
    by('find').focus();
  } else if (key.key === 'Escape' && chosen !== null && !by('sure').open) {
    choose(null);
  }
};
setInterval(() => {
  if (!detail) return;
  drawAges(detail);
  timeline(detail);
}, 1000);
// By then jobs.js has run.
document.addEventListener('DOMContentLoaded', () => {
  // It also fires when somebody changes the address.
  window.onpopstate = followAddress;
  followAddress();
});
