// The last runs of the chosen job, from /api/runs. It uses the helpers of page.js and jobs.js.
'use strict';

let runsOf = null; // the name of the job whose runs are shown
let runsReport = null; // the state of /api/jobs when they were last asked for

/** Reads the runs once for each poll of the jobs. @param {Record<string, any> | undefined} job */
async function followRuns(job) {
  const name = job?.last_run ? job.name : null;
  if (name === runsOf && runsReport === jobReport) return;
  if (name !== runsOf) {
    by('job-runs').hidden = true;
    by('runs').replaceChildren();
  }
  [runsOf, runsReport] = [name, jobReport];
  set(by('history-title'), name === null ? 'History' : 'History of the lock');
  if (name === null) return;
  const answer = await get(`api/runs?name=${encodeURIComponent(name)}`).then(it => it.json()).catch(() => null);
  // A lost connection is reported by page.js.
  if (name !== runsOf || !answer) return;
  by('job-runs').hidden = false;
  by('job-runs').classList.toggle('periodic', job.cron === null);
  by('runs-trouble').hidden = !answer.error;
  if (answer.error) return set(by('runs-trouble'), `The runs cannot be read: ${answer.error}`);
  arrange(by('runs'), answer.history.map((entry, index) => {
    return fillRun(by('runs').rows[index] ?? document.createElement('tr'), entry);
  }));
}

/** @param {HTMLTableRowElement} row @param {Record<string, any>} entry */
function fillRun(row, {due_at: due, run, miss}) {
  const dueText = due ? clock(due) : '';
  const cells = run
    ? [outcomeOf(run), dueText, clock(run.started_at), durationOf(run), hostOf(run)]
    : [miss.count > 1 ? `missed ${miss.count}, the last at ${clock(miss.last)}` : 'missed', dueText, '', '', ''];
  const headings = by('job-runs').querySelectorAll('th');
  row.className = run?.outcome ?? 'missed';
  cells.forEach((text, index) => {
    const cell = row.cells[index] ?? row.insertCell();
    set(cell, text);
    cell.dataset.heading = headings[index].textContent;
  });
  row.cells[4].title = run ? `process ${run.pid}, fencing token ${run.fencing_token}` : '';
  return row;
}
