// Shows what /api/changes tells. Time left and time held count on by this browser's own clock, from the
// moment a lock was told of: the clocks here and there need not agree.
'use strict';

const by = id => document.getElementById(id);
const locks = new Map(); // name → what the server said, and when
let rows = new Map(); // name → the row on the page
const jobNames = new Set(); // filled by jobs.js, like the next
let jobAlert = '';
let title = document.title;
const STEP = 200; // rows that are added at a time: nobody reads ten thousand
let shown = STEP;
let chosen = null;
let isChosenAmongLocks = false; // a job's lock can be in both tables
let canEnd = false;
let scope = ''; // the prefixes that limit what is served, in words
let frozenAt = null; // while the data is stale, its times stand still
let revision = null; // of the data that is shown
let hasData = false;

/**
 * Sends a request to `leasehold serve`.
 * @param {string} path @param {RequestInit} options
 */
function request(path, {headers, ...options} = {}) {
  // The page's own address may have a password in it, which fetch refuses.
  const address = new URL(path, location.origin + location.pathname);
  return fetch(address, {...options, headers: {...headers, 'X-Requested-With': 'fetch'}});
}

/** A server that hangs is noticed soon, but a large answer may take long to arrive. @param {string} path */
async function get(path) {
  const silence = new AbortController();
  const timer = setTimeout(() => silence.abort(), 5000);
  const signal = AbortSignal.any([silence.signal, AbortSignal.timeout(120_000)]);
  return request(path, {signal}).finally(() => clearTimeout(timer));
}

// The page polls, because a browser has only six connections to a server, and a stream keeps one for each tab.
async function pollLocks() {
  const answer = await get(`api/changes?since=${revision ?? ''}`).catch(() => null);
  const news = answer?.ok && await answer.json().catch(() => null);
  setTimeout(pollLocks, news ? 500 : 2000);
  if (news && news.revision !== revision) take(news);
  revision = news ? news.revision : null;
  if (news) return;
  trouble([401, 403].includes(answer?.status)
    ? 'Your login is no longer accepted, so this data is stale. Reload the page to log in again.'
    : 'The connection to leasehold serve is lost, so this data is stale. Reconnecting …');
}

document.addEventListener('DOMContentLoaded', pollLocks);

function take(news) {
  const now = performance.now();
  if (news.all) {
    locks.clear();
    canEnd = news.can_end;
    scope = (news.prefix ? ` under the prefix “${news.prefix}”` : '') +
      (news.name_prefix ? ` whose names begin with “${news.name_prefix}”` : '');
    set(by('store'), `in ${news.store}${scope}`);
    title = `Locks in ${news.store}`;
  }
  for (const name of news.gone ?? []) locks.delete(name);
  for (const lock of news.locks) locks.set(lock.name, {...lock, at: now});
  hasData = news.observed_at !== null;
  const state = hasData ? `Showing the state at ${clock(news.observed_at)}` : 'No data yet';
  const cause = news.slow ? 'It may be stale' : 'The store is unavailable';
  trouble(news.stale && `${state}. ${cause}: ${news.trouble}`);
  draw();
  const isAbout = news.all || news.gone?.includes(chosen) || news.locks.some(it => it.name === chosen);
  if (chosen !== null && isAbout) look();
}

function trouble(text) {
  by('trouble').hidden = !text;
  set(by('trouble'), text || '');
  frozenAt = text ? frozenAt ?? performance.now() : null;
  document.body.classList.toggle('stale', Boolean(text));
}

// ---- the table

const since = lock => Math.max(0, (frozenAt ?? performance.now()) - lock.at);
const left = lock => Math.min(...lock.holders.map(it => it.remaining_ms ?? Infinity)) - since(lock);
const isActive = holder => ['held', 'running'].includes(holder.state);
const held = lock => Math.max(-1, ...lock.holders.filter(isActive).map(it => it.held_for_ms ?? -1)) + since(lock);
const UNRECORDED = {held: '', kept: 'minimum hold after '}; // the holders that no job's record describes
const describe = (holder, {job}) => (UNRECORDED[holder.state] ?? `${localTimes(job.summary)}: `) + holder.who;
const isShared = lock => lock.holders.some(it => it.mode !== 'exclusive');
const waiting = lock => lock.waiters.length + (lock.more_waiters ?? 0);

// The table of jobs shows a lock that only a recorded run has.
const isJob = lock => jobNames.has(lock.name) && !waiting(lock) && lock.holders.every(it => !(it.state in UNRECORDED));
const plainLocks = () => [...locks.values()].filter(it => !isJob(it));

const orders = {
  name: (a, b) => a.name < b.name ? -1 : 1,
  left: (a, b) => left(a) - left(b),
  held: (a, b) => held(b) - held(a),
  waiting: (a, b) => waiting(b) - waiting(a),
};

/** Returns a test of whether any of some texts matches the filter. "cafe" finds "Café", but "é" finds no "e". */
function filter() {
  const fold = text => text.toLowerCase().normalize();
  const unaccented = text => fold(text.normalize('NFD').replace(/[\u0300-\u036f]/g, ''));
  const wanted = fold(by('find').value.trim());
  return texts => !wanted || texts.some(text => fold(text).includes(wanted) || unaccented(text).includes(wanted));
}

/** The hosts and labels of a lock's holders and waiters. @param {Record<string, any> | undefined} lock */
const peopleOf = lock => lock ? [...lock.holders, ...lock.waiters].map(it => it.who) : [];

function found() {
  const matches = filter();
  return plainLocks().filter(lock => matches([lock.name, ...peopleOf(lock)])).sort(orders[by('order').value]);
}

function draw() {
  const all = found();
  const page = all.slice(0, shown);
  rows = new Map(page.map(lock => [lock.name, rows.get(lock.name) ?? newRow(lock)]));
  for (const lock of page) fill(rows.get(lock.name), lock);
  keepInView(() => arrange(by('locks'), [...rows.values()]));
  by('none').hidden = all.length > 0 || frozenAt !== null || !hasData;
  set(by('none'), whyEmpty());
  const active = [...locks.values()].filter(it => it.holders.some(isActive)).length;
  by('more').hidden = all.length <= shown;
  by('more').textContent = `Show more (${all.length - page.length} left)`;
  const count = plainLocks();
  const sum = count.reduce((sum, lock) => sum + waiting(lock), 0);
  const idle = count.filter(it => it.held && !it.holders.some(isActive)).length;
  const byJobs = active - count.filter(it => it.holders.some(isActive)).length;
  const total = byJobs ? `${active - byJobs} held, ${byJobs} more by running jobs` : `${active} held`;
  const sums = `${total}, ${idle ? `${idle} finished or crashed, ` : ''}${sum} waiting`;
  if (hasData) set(by('sums'), jobAlert ? `${jobAlert}. Locks: ${sums}` : sums);
  by('sums').classList.toggle('unhealthy', Boolean(jobAlert));
  document.title = jobAlert ? `${jobAlert} · ${title}` : title;
}

function whyEmpty() {
  const hidden = plainLocks().length;
  if (hidden) return `No lock matches the filter “${by('find').value}”. Clear it to see all ${hidden}.`;
  return `No locks${scope}${locks.size ? ', other than those of jobs' : ''}.`;
}

function newRow(lock) {
  const row = document.createElement('tr');
  for (const heading of by('locks').closest('table').tHead.rows[0].cells) {
    const cell = row.insertCell();
    cell.className = heading.className;
    cell.dataset.heading = heading.textContent;
  }
  const button = document.createElement('button');
  button.type = 'button';
  set(button, nameOf(lock));
  button.onclick = () => choose(lock.name, true);
  row.cells[0].append(button);
  return row;
}

function fill(row, lock) {
  const [first, ...others] = lock.holders;
  const who = first ? describe(first, lock) + (others.length ? ` and ${others.length} more` : '') : 'none';
  set(row.cells[1], isShared(lock) ? `${lock.summary}: ${who}` : who);
  row.cells[1].title = who;
  row.classList.toggle('idle', !lock.holders.some(isActive));
  row.classList.toggle('crashed', first?.state === 'crashed');
  set(row.cells[4], waiting(lock) || '');
  if (lock.name === chosen) row.setAttribute('aria-current', 'true');
  else row.removeAttribute('aria-current');
  count(row, lock);
}

function count(row, lock) {
  const rest = left(lock);
  set(row.cells[2], !lock.held ? '' : rest === Infinity ? 'no expiry' : span(rest));
  set(row.cells[3], held(lock) < since(lock) ? '' : span(held(lock)));
  row.classList.toggle('late', lock.holders.some(isActive) && rest <= 3000);
}

setInterval(() => {
  for (const [name, row] of rows) count(row, locks.get(name));
}, 1000);

// ---- helpers, also for the other scripts

/**
 * Makes `children` those of `parent`, in this order. It leaves alone what is in place, because a move
 * loses the focus and the selection. If the focused child is removed, its neighbour gets the focus.
 * @param {Element} parent @param {Element[]} children
 */
function arrange(parent, children) {
  const [wanted, focused] = [new Set(children), document.activeElement];
  const index = [...parent.children].findIndex(child => child.contains(focused));
  for (const child of [...parent.children]) {
    if (!wanted.has(child)) child.remove();
  }
  let place = parent.firstElementChild;
  for (const child of children) {
    if (child === place) place = place.nextElementSibling;
    else parent.insertBefore(child, place);
  }
  if (focused === document.activeElement) return;
  const neighbour = children.slice(0, index + 1).map(child => child.querySelector('button')).findLast(Boolean);
  const next = focused.isConnected ? focused : neighbour ?? parent.closest('section');
  next.focus({preventScroll: true});
}

/**
 * Calls `change`, and scrolls so that the open job, or else the keyboard's focus, stays where it is on the screen.
 * @param {() => void} change
 */
function keepInView(change) {
  const isInView = it => it && it.getBoundingClientRect().bottom > 0 && it.getBoundingClientRect().top < innerHeight;
  const anchor = [by('job-panel'), document.querySelector('td :focus-visible')].find(isInView);
  const top = anchor?.getBoundingClientRect().top;
  change();
  if (anchor?.isConnected && anchor.getBoundingClientRect().top !== top) {
    scrollBy(0, anchor.getBoundingClientRect().top - top);
  }
}

/**
 * Calls `reveal`, which adds rows to `table`. If `button` had the focus, the first new row gets it.
 * @param {HTMLElement} button @param {Element} table @param {() => void} reveal
 */
function showMore(button, table, reveal) {
  const hadFocus = button === document.activeElement;
  const old = new Set(table.querySelectorAll('button'));
  reveal();
  if (hadFocus) [...table.querySelectorAll('button')].find(it => !old.has(it))?.focus();
}

/** A name as it is, or quoted as in the CLI if it could be mistaken for another. @param {Record<string, any>} it */
const nameOf = it => /[\p{Cc}\p{Cf}]|[^\S ]|^( |\$?')| $| {2}/u.test(it.name) ? it.display_name : it.name;

// A text that is set anew is read out anew, and moves what the reader has selected.
function set(element, text) {
  // Labels and values are untrusted: invisible and bidirectional characters are spelled out.
  const spell = line => String(line).replace(/[\p{Cc}\p{Cf}]/gu, it => `\\u{${it.codePointAt(0).toString(16)}}`);
  const visible = [text].flat().map(spell).join('\n'); // an array has one item per line
  if (element.textContent !== visible) element.textContent = visible;
}

// The time of day, with the date unless it is today, and with the year unless it is this one.
function clock(time) {
  const [date, now] = [new Date(time), new Date()];
  const day = date.toDateString() === now.toDateString() ? {} : {month: 'short', day: 'numeric'};
  const year = date.getFullYear() === now.getFullYear() ? {} : {year: 'numeric'};
  return date.toLocaleTimeString([], {hourCycle: 'h23', ...day, ...year});
}

/** The CLI's words, with their times in the reader's time zone instead of UTC. @param {string | null} text */
const localTimes = text => (text ?? '').replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, it => Date.parse(it) ? clock(it) : it);

/** @param {string} text */
const capitalized = text => text.charAt(0).toUpperCase() + text.slice(1);

function span(millis) {
  const seconds = Math.max(0, Math.floor(millis / 1000));
  const pair = (big, name, small, rest) => `${big} ${name}` + (small ? ` ${small} ${rest}` : '');
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return pair(Math.floor(seconds / 60), 'm', seconds % 60, 's');
  if (seconds < 86400) return pair(Math.floor(seconds / 3600), 'h', Math.floor(seconds % 3600 / 60), 'm');
  return pair(Math.floor(seconds / 86400), 'd', Math.floor(seconds % 86400 / 3600), 'h');
}

set(by('zone'), `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`);
document.querySelector('[role=search]').onsubmit = submit => submit.preventDefault();
by('more').onclick = () => showMore(by('more'), by('locks'), () => {
  shown += STEP;
  draw();
});
// Whatever gets the focus is scrolled clear of the part of the header that stays in view.
const headerSize = new ResizeObserver(() => {
  const height = document.querySelector('header').offsetHeight || by('notices').offsetHeight;
  document.body.style.setProperty('--header', `${height}px`);
});
for (const part of document.querySelectorAll('header, #notices')) headerSize.observe(part);
new IntersectionObserver(([seen]) => seen.isIntersecting && by('more').click()).observe(by('more'));
