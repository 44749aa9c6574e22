// The table of periodic jobs, from /api/jobs. It uses the helpers of page.js and panel.js.
'use strict';

const FIRST_JOBS = 10; // the server sends the unhealthy ones first
let jobReport = {jobs: [], omitted: 0, paused_without_record: []};
let showsAllJobs = false;
/** @type {Map<string, HTMLTableRowElement>} */
let jobRows = new Map();
/** @type {Map<string, HTMLTableRowElement>} */
let unrecordedRows = new Map(); // of the paused jobs that have no run on record
/** @type {WeakMap<HTMLTableRowElement, HTMLTableRowElement>} */
const skipRows = new WeakMap(); // the row below a job's own that says why it does not run
const panelRow = document.createElement('tr'); // holds the panel below the chosen job
panelRow.id = 'job-panel';
panelRow.insertCell().colSpan = by('jobs').closest('table').tHead.rows[0].cells.length;

/** @param {Record<string, any>} job */
const isUnhealthy = job => job.failed || job.overdue || job.missed || job.unconfirmed;
/** A job without a record has a verdict only if its pause is unconfirmed. */
const unconfirmedPauses = () => jobReport.paused_without_record.filter(job => job.pause.unconfirmed).length;

async function pollJobs() {
  try {
    const answer = await get('api/jobs');
    if (answer.ok) jobReport = await answer.json();
  } catch {
    // page.js reports a lost connection.
  }
  const {jobs, omitted, unhealthy} = jobReport;
  jobNames.clear();
  for (const job of jobs) jobNames.add(job.name);
  jobAlert = unhealthy ? `${unhealthy} of ${jobs.length + omitted + unconfirmedPauses()} jobs unhealthy` : '';
  drawJobs();
  draw();
  setTimeout(pollJobs, 2000);
}

function drawJobs() {
  const {jobs, omitted, paused_without_record: unrecorded} = jobReport;
  const isWanted = filter();
  // Only a job's lock has its label.
  const isMatch = job => isWanted([job.name, job.last_run?.host ?? '', ...peopleOf(locks.get(job.name))]);
  const isVisible = (job, index) => showsAllJobs || index < FIRST_JOBS || job.name === chosen;
  const matches = jobs.filter(isMatch);
  const visible = matches.filter(isVisible);
  const unhealthy = jobs.filter(isUnhealthy).length + unconfirmedPauses();
  const health = unhealthy ? `${unhealthy} of ${jobs.length + unconfirmedPauses()} unhealthy` : `${jobs.length} healthy`;
  const paused = jobs.filter(job => job.pause).length + unrecorded.length;
  const note = omitted ? `; ${omitted} more are not shown or searched, but leasehold jobs lists them` : '';
  set(by('job-sums'), health + (paused ? `, ${paused} paused` : '') + note);
  const unrecordedMatches = unrecorded.filter(isMatch);
  const unrecordedVisible = unrecordedMatches.filter(isVisible);
  const count = matches.length + unrecordedMatches.length;
  by('job-view').hidden = !count && !omitted;
  by('jobs').closest('table').hidden = !count;
  by('all-jobs').hidden = visible.length + unrecordedVisible.length === count;
  jobRows = fillRows(jobRows, visible, fillJob);
  unrecordedRows = fillRows(unrecordedRows, unrecordedVisible, fillUnrecorded);
  arrangeRows();
  const chosenJob = [...jobs, ...unrecorded].find(job => job.name === chosen);
  drawFacts(chosenJob);
  followRuns(chosenJob);
}

/**
 * Returns a filled row for each of `jobs`, by name. A job keeps its row of `old`.
 * @param {Map<string, HTMLTableRowElement>} old @param {Record<string, any>[]} jobs
 * @param {(row: HTMLTableRowElement, job: Record<string, any>) => void} fill
 */
function fillRows(old, jobs, fill) {
  return new Map(jobs.map(job => {
    const row = old.get(job.name) ?? document.createElement('tr');
    fill(row, job);
    return [job.name, row];
  }));
}

/** @param {string | null} name */
const rowOfJob = name => jobRows.get(name) ?? unrecordedRows.get(name);

/** Puts the panel below its job, or else beside the locks. */
function arrangeRows() {
  const panel = by('one');
  const open = isChosenAmongLocks ? undefined : rowOfJob(chosen);
  const parent = open ? panelRow.cells[0] : document.querySelector('main');
  if (panel.parentElement !== parent) parent.append(panel);
  for (const [id, rows] of [['jobs', [...jobRows.values()]], ['unrecorded-jobs', [...unrecordedRows.values()]]]) {
    for (const row of rows) row.querySelector('button').setAttribute('aria-expanded', row === open);
    arrange(by(id), rows.flatMap(row => [row, skipRows.get(row), row === open && panelRow]).filter(Boolean));
  }
}

/** Fills the top of the panel. @param {Record<string, any> | undefined} job */
function drawFacts(job) {
  const list = by('job-facts');
  list.hidden = !job;
  if (!job) return;
  const facts = job.last_run ? factsOf(job) : [['Last run', 'none on record'], ['Next due', pauseOf(job.pause)]];
  arrange(list, facts.flat().map((text, index) => {
    const item = list.children[index] ?? document.createElement(index % 2 ? 'dd' : 'dt');
    set(item, text);
    return item;
  }));
}

/** The headings and lines about a job that has a record. @param {Record<string, any>} job */
function factsOf(job) {
  const when = at => `${relative(at)} (${clock(at)})`;
  const where = run => `on ${hostOf(run)}` + (run.duration_ms === null ? '' : `, for ${durationOf(run)}`);
  const {last_run: run, last_success: success, last_failure: failure} = job;
  return [
    ...job.unconfirmed ? [['Unconfirmed', job.hint]] : [],
    ['Last run', [job.summary, when(run.started_at), where(run)]],
    ['Last success', success ? [when(success.started_at), where(success)] : 'none on record'],
    ['Last failure', failure ? [outcomeOf(failure), when(failure.started_at), where(failure)] : 'none on record'],
    [job.overdue ? 'Was due' : 'Next due', [when(job.due_at), scheduleOf(job), ...skipsOf(job)]],
  ];
}

/** For example "5 m ago", by the server's clock. @param {string} at */
function relative(at) {
  const past = Date.parse(jobReport.observed_at) - Date.parse(at);
  return past > -1000 ? `${span(past)} ago` : `in ${span(-past)}`;
}

/** How a run ended, in the words of `leasehold status`. @param {Record<string, any>} run */
function outcomeOf({outcome, status, force_released: isForceReleased}) {
  if (status === null || outcome === 'running') return isForceReleased ? `${outcome} (force-released)` : outcome;
  if (outcome === 'terminated') return `exited (status ${status}), descendants stopped by --max-hold`;
  return `${outcome} (status ${status})`;
}

/** @param {Record<string, any>} run */
const hostOf = run => run.host + (run.manual ? ' (by hand)' : '');
/** @param {Record<string, any>} run */
const durationOf = ({duration_ms: took}) => took === null ? 'unknown' : took < 1000 ? `${took} ms` : span(took);
/** @param {Record<string, any>} job */
const scheduleOf = job => job.cron === null ? `every ${span(job.period_ms)}` : job.cron || 'cron';

/** @param {Record<string, any>} pause */
const pauseOf = pause => `paused until ${clock(pause.until)} by ${pause.by}` + (pause.unconfirmed ? ' (unconfirmed)' : '');

/** The lines that say why a job does not run. @param {Record<string, any>} job */
function skipsOf({pause, last_skip: skip}) {
  const lines = pause ? [pauseOf(pause)] : [];
  return skip ? [...lines, `skipped ${relative(skip)}`] : lines;
}

/** @param {HTMLTableRowElement} row @param {Record<string, any>} job */
function fillJob(row, job) {
  const run = job.last_run;
  const time = at => at ? [relative(at), clock(at)] : ['none'];
  const miss = job.last_miss;
  const cells = [
    [nameOf(job)],
    [[job.summary, ...miss ? [`${miss.count} missed, last ${time(miss.last)[0]}`] : []]],
    time(run.started_at),
    [durationOf(run)],
    [hostOf(run), `process ${run.pid}, fencing token ${run.fencing_token}`],
    time(job.last_success?.started_at),
    [scheduleOf(job)],
    time(job.due_at),
  ];
  const headings = by('jobs').closest('table').tHead.rows[0].cells;
  row.className = `job ${isUnhealthy(job) ? 'unhealthy' : run.outcome}`;
  const skips = skipsOf(job).join(', ');
  row.classList.toggle('skipping', skips !== '');
  if (skips) skipRows.set(row, fillSkipRow(skipRows.get(row) ?? document.createElement('tr'), skips));
  else skipRows.delete(row);
  cells.forEach(([text, title = ''], index) => {
    const cell = row.cells[index] ?? row.insertCell();
    set(index ? cell : nameButton(cell, job), text);
    cell.title = title;
    cell.dataset.heading = headings[index].textContent;
  });
}

/** @param {HTMLTableRowElement} row @param {Record<string, any>} job */
function fillUnrecorded(row, job) {
  fillSkipRow(row, `no record, ${pauseOf(job.pause)}`);
  set(nameButton(row.cells[0], job), nameOf(job));
}

/** The text spans the columns after the name, because a pause does not fit into one. @param {HTMLTableRowElement} row @param {string} text */
function fillSkipRow(row, text) {
  row.className = 'skips';
  if (!row.cells.length) row.insertCell();
  set(row.cells[1] ?? row.insertCell(), text);
  row.cells[1].colSpan = panelRow.cells[0].colSpan - 1;
  return row;
}

/** Opens and closes the job's panel. @param {HTMLElement} cell @param {Record<string, any>} job */
function nameButton(cell, job) {
  const button = cell.firstElementChild ?? cell.appendChild(document.createElement('button'));
  button.onclick = () => choose(button.getAttribute('aria-expanded') === 'true' ? null : job.name);
  return button;
}

by('find').addEventListener('input', () => {
  const wasOpen = panelRow.isConnected;
  drawJobs();
  if (wasOpen && !panelRow.isConnected) choose(null);
});
by('all-jobs').onclick = () => showMore(by('all-jobs'), by('jobs').closest('table'), () => {
  showsAllJobs = true;
  drawJobs();
});
const firstJobs = pollJobs();
