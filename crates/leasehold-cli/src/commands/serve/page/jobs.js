// The table of periodic jobs, from /api/jobs. It uses the helpers of page.js.
'use strict';

const FIRST_JOBS = 10; // the server sends the unhealthy ones first
let jobReport = {jobs: [], omitted: 0};
let showsAllJobs = false;

/** @param {Record<string, any>} job */
const isUnhealthy = job => job.failed || job.overdue || job.missed;

async function pollJobs() {
  try {
    const answer = await fetch('api/jobs', {signal: AbortSignal.timeout(5000)});
    if (answer.ok) jobReport = await answer.json();
  } catch {
    // The heartbeat of page.js reports a lost connection.
  }
  const {jobs, omitted, unhealthy} = jobReport;
  jobNames.clear();
  for (const job of jobs) jobNames.add(job.name);
  jobAlert = unhealthy ? `${unhealthy} of ${jobs.length + omitted} jobs unhealthy` : '';
  drawJobs();
  draw();
  setTimeout(pollJobs, 2000);
}

function drawJobs() {
  const {jobs, omitted} = jobReport;
  const filter = by('find').value.toLowerCase();
  const matches = jobs.filter(job => `${job.name}\n${job.last_run.host}`.toLowerCase().includes(filter));
  const visible = showsAllJobs ? matches : matches.slice(0, FIRST_JOBS);
  const unhealthy = jobs.filter(isUnhealthy).length;
  const health = unhealthy ? `${unhealthy} of ${jobs.length} unhealthy` : `${jobs.length} healthy`;
  set(by('job-sums'), health + (omitted ? `; leasehold jobs lists ${omitted} more` : ''));
  by('job-view').hidden = !matches.length;
  by('all-jobs').hidden = visible.length === matches.length;
  const body = by('jobs');
  while (body.rows.length > visible.length) body.deleteRow(-1);
  visible.forEach((job, index) => fillJob(body.rows[index] ?? body.insertRow(), job));
}

/** @param {HTMLTableRowElement} row @param {Record<string, any>} job */
function fillJob(row, job) {
  const run = job.last_run;
  const time = at => {
    const past = Date.parse(jobReport.observed_at) - Date.parse(at); // by the server's clock
    return at ? [past > -1000 ? `${span(past)} ago` : `in ${span(-past)}`, clock(at)] : ['none'];
  };
  const miss = job.last_miss;
  const took = run.duration_ms;
  const cells = [
    [job.display_name, job.display_name],
    [miss ? [job.summary, `${miss.count} missed, last ${time(miss.last)[0]}`] : job.summary],
    time(run.started_at),
    [took === null ? 'unknown' : took < 1000 ? `${took} ms` : span(took)],
    [run.host + (run.manual ? ' (by hand)' : ''), `process ${run.pid}, fencing token ${run.fencing_token}`],
    time(job.last_success?.started_at),
    [job.cron === null ? `every ${span(job.period_ms)}` : job.cron || 'cron'],
    time(job.due_at),
  ];
  const headings = row.closest('table').tHead.rows[0].cells;
  row.className = isUnhealthy(job) ? 'unhealthy' : run.outcome;
  cells.forEach(([text, title = ''], index) => {
    const cell = row.cells[index] ?? row.insertCell();
    set(index ? cell : nameButton(cell, job), text);
    cell.title = title;
    cell.dataset.heading = headings[index].textContent;
  });
}

/** Opens the job's lock, with its holder and history. @param {HTMLElement} cell @param {Record<string, any>} job */
function nameButton(cell, job) {
  const button = cell.firstElementChild ?? cell.appendChild(document.createElement('button'));
  button.onclick = () => choose(job.name);
  return button;
}

by('find').addEventListener('input', drawJobs);
by('all-jobs').onclick = () => {
  showsAllJobs = true;
  drawJobs();
};
pollJobs();
