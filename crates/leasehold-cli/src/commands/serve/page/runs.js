// The last runs of the chosen job, which the server words. It uses the helpers of page.js and jobs.js.
'use strict';

let runsOf = null; // the name of the job whose runs are shown
let runsReport = null; // the table of jobs when they were last asked for

/** Reads the runs once for each poll of the jobs. @param {Record<string, any> | undefined} job */
async function followRuns(job) {
  const name = job?.has_record ? job.name : null;
  if (name === runsOf && runsReport === jobReport) return;
  if (name !== runsOf) {
    by('job-runs').hidden = true;
    by('runs').replaceChildren();
  }
  [runsOf, runsReport] = [name, jobReport];
  set(by('history-title'), name === null ? 'History' : 'History of the lock');
  if (name === null) return;
  const answer = await get(`api/run-table?name=${encodeURIComponent(name)}`).then(it => it.json()).catch(() => null);
  // A lost connection is reported by page.js.
  if (name !== runsOf || !answer) return;
  by('job-runs').hidden = false;
  by('runs-trouble').hidden = !answer.error;
  if (answer.error) return set(by('runs-trouble'), `The runs cannot be read: ${answer.error}`);
  const head = answer.head.map(capitalized);
  for (const cell of fillRunCells(by('runs-head'), 'th', head)) cell.scope = 'col';
  arrange(by('runs'), answer.runs.map((run, index) => {
    const row = by('runs').rows[index] ?? document.createElement('tr');
    row.className = toneOf(run);
    row.title = run.title ?? '';
    fillRunCells(row, 'td', run.cells.map(localTimes)).forEach((cell, column) => cell.dataset.heading = head[column]);
    return row;
  }));
}

/** Returns the cells. @param {HTMLTableRowElement} row @param {'th' | 'td'} tag @param {string[]} texts */
function fillRunCells(row, tag, texts) {
  const cells = texts.map((text, index) => {
    const cell = row.cells[index] ?? document.createElement(tag);
    set(cell, text);
    return cell;
  });
  arrange(row, cells);
  return cells;
}
