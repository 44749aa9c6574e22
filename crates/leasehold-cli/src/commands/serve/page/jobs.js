// The table of periodic jobs, which the server words. It uses the helpers of page.js and panel.js.
'use strict';

const FIRST_JOBS = 10; // the server sends the unhealthy ones first
let jobReport = {jobs: [], total: 0};
let showsAllJobs = false;
let lastOpened = null; // its row stays when its panel closes, because it gets the focus
/** @type {Map<string, HTMLTableRowElement>} */
let jobRows = new Map();
/** @type {WeakMap<HTMLTableRowElement, HTMLTableRowElement>} */
const noteRows = new WeakMap(); // the row below a job's own, for what fits into no column
const jobHeadings = [...by('jobs').closest('table').tHead.rows[0].cells].map(it => it.textContent);
const panelRow = document.createElement('tr'); // holds the panel below the chosen job
panelRow.id = 'job-panel';
panelRow.insertCell().colSpan = jobHeadings.length;

// Up to when the reader knows of the records that are gone. A browser may refuse to store that.
const DISMISSED = `leasehold dismissed ${location.pathname}`;
let dismissed = '';
try {
  dismissed = localStorage.getItem(DISMISSED) ?? '';
} catch {}

async function pollJobs() {
  await readJobs();
  setTimeout(pollJobs, 2000);
}

async function readJobs() {
  // page.js reports a lost connection.
  const answer = await get(`api/job-table?dismissed=${encodeURIComponent(dismissed)}`).catch(() => null);
  jobReport = (answer?.ok && await answer.json().catch(() => null)) || jobReport;
  const {jobs, total, unhealthy, denied} = jobReport;
  jobNames.clear();
  for (const job of jobs) jobNames.add(job.name);
  jobAlert = unhealthy ? `${unhealthy} of ${total} ${total === 1 ? 'job' : 'jobs'} unhealthy` : '';
  if (denied) jobAlert = 'The store denies access to the job records';
  keepInView(() => {
    drawJobs();
    draw();
  });
}

function drawJobs() {
  const {jobs, total, unhealthy, paused, gone} = jobReport;
  if (chosen !== null) lastOpened = chosen;
  const isWanted = filter();
  // Only a job's lock has its label.
  const matches = jobs.filter(job => isWanted([job.name, job.host ?? '', ...peopleOf(locks.get(job.name))]));
  const isInUse = ({name}) => name === lastOpened || jobRows.get(name)?.contains(document.activeElement);
  const visible = matches.filter((job, index) => showsAllJobs || index < FIRST_JOBS || isInUse(job));
  const health = unhealthy ? `${unhealthy} of ${total} unhealthy` : `${total} healthy`;
  const omitted = total - jobs.length;
  const note = omitted ? `; ${omitted} more are not shown or searched, but leasehold jobs lists them` : '';
  const none = total && !matches.length ? '; none matches the filter' : '';
  set(by('job-sums'), health + (paused ? `, ${paused} paused` : '') + none + note);
  by('job-view').hidden = !total;
  by('gone').hidden = !gone;
  set(by('gone').firstElementChild, `${gone === 1 ? 'One job’s record is' : `The records of ${gone} jobs are`} gone. ` +
    'The store may have lost data.');
  by('jobs').closest('table').hidden = !matches.length;
  by('all-jobs').hidden = visible.length === matches.length;
  set(by('all-jobs'), `Show all ${matches.length} jobs`);
  jobRows = new Map(visible.map(job => [job.name, fillJob(jobRows.get(job.name) ?? newJobRow(job), job)]));
  arrangeRows();
  const chosenJob = jobs.find(job => job.name === chosen);
  drawFacts(chosenJob);
  followRuns(chosenJob);
}

/** Puts the panel below its job, or else beside the locks. */
function arrangeRows() {
  const panel = by('one');
  const open = isChosenAmongLocks ? undefined : jobRows.get(chosen);
  const parent = open ? panelRow.cells[0] : document.querySelector('main');
  if (panel.parentElement !== parent) parent.append(panel);
  const rows = [...jobRows.values()];
  for (const row of rows) row.querySelector('button').setAttribute('aria-expanded', row === open);
  arrange(by('jobs'), rows.flatMap(row => [row, noteRows.get(row), row === open && panelRow]).filter(Boolean));
}

/** Fills the top of the panel with the lines of `leasehold status`. @param {Record<string, any> | undefined} job */
function drawFacts(job) {
  const list = by('job-facts');
  list.hidden = !job;
  if (!job) return;
  arrange(list, job.facts.flat().map((text, index) => {
    const item = list.children[index] ?? document.createElement(index % 2 ? 'dd' : 'dt');
    set(item, index % 2 ? localTimes(text) : capitalized(text));
    return item;
  }));
}

/** @param {Record<string, any>} job */
function newJobRow(job) {
  const row = document.createElement('tr');
  const button = row.insertCell().appendChild(document.createElement('button'));
  set(button, nameOf(job));
  button.onclick = () => choose(button.getAttribute('aria-expanded') === 'true' ? null : job.name);
  return row;
}

/** @param {HTMLTableRowElement} row @param {Record<string, any>} job */
function fillJob(row, job) {
  row.className = `job ${toneOf(job)}`;
  row.classList.toggle('noted', job.notes.length > 0);
  fillCells(row, job.cells);
  if (job.notes.length) {
    const notes = noteRows.get(row) ?? document.createElement('tr');
    notes.className = 'notes';
    if (!notes.cells.length) notes.insertCell();
    fillCells(notes, [{text: job.notes.join('; ')}]);
    noteRows.set(row, notes);
  } else {
    noteRows.delete(row);
  }
  return row;
}

/**
 * Fills the columns after the name. A single cell spans them all.
 * @param {HTMLTableRowElement} row @param {{text: string, title?: string}[]} cells
 */
function fillCells(row, cells) {
  while (row.cells.length > cells.length + 1) row.deleteCell(-1);
  cells.forEach(({text, title}, index) => {
    const cell = row.cells[index + 1] ?? row.insertCell();
    set(cell, localTimes(text));
    cell.title = localTimes(title);
    cell.dataset.heading = jobHeadings[index + 1];
  });
  row.cells[1].colSpan = jobHeadings.length - cells.length;
}

/** The class that colours a job or a run. @param {Record<string, any>} it */
const toneOf = it => it.unhealthy ? 'unhealthy' : it.running ? 'running' : '';

by('all-jobs').onclick = () => showMore(by('all-jobs'), by('jobs').closest('table'), () => {
  showsAllJobs = true;
  drawJobs();
});
by('gone').lastElementChild.onclick = async () => {
  dismissed = jobReport.last_gone_at;
  try {
    localStorage.setItem(DISMISSED, dismissed);
  } catch {}
  await readJobs();
  by(by('job-view').hidden ? 'all-locks' : 'job-view').focus({preventScroll: true});
};
const firstJobs = pollJobs();
