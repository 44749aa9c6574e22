//! The page in a real browser, and pictures of page and terminal for the documents, from real runs.

use std::{fs, path::PathBuf};

use leasehold_testkit::servers::{Data, RedisServer};
use nix::sys::signal::Signal;

use super::{
    browser::Browser,
    kit::{Running, Store, wait_until},
    serve::Page,
    terminal::Terminal,
};

/// Where pictures go: `LEASEHOLD_PICTURES=docs/pictures` renews those of the documents.
pub(crate) fn pictures() -> PathBuf {
    let root = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let folder = std::env::var("LEASEHOLD_PICTURES");
    let folder = root.join(folder.unwrap_or_else(|_| "target/test-output".into()));
    fs::create_dir_all(&folder).unwrap();
    folder
}

/// Runs a command under the lock `name` on a machine that is called `host`.
fn run(store: &Store, host: &str, name: &str, label: &str) -> Running {
    let mut command = leasehold_testkit::platform::unshare("--uts");
    let script = "hostname \"$0\" && exec \"$@\"";
    command.args(["sh", "-c", script, host]);
    command.arg(env!("CARGO_BIN_EXE_leasehold"));
    command.env("LEASEHOLD_URL", store.url());
    command.args(["run", name, "--ttl", "6s", "--label", label]);
    Running::start(command.args(["--", "sleep", "300"]))
}

/// A few locks as a company might have them; one has waiters.
fn company(store: &Store) -> Vec<Running> {
    let mut runs = vec![
        run(store, "web-2", "deploy", "deploy.sh"),
        run(store, "web-1", "backups/nightly", "backup --all"),
        run(store, "db-1", "invoices/42", "billing"),
        run(store, "db-2", "reports/hourly", "report"),
        run(store, "web-3", "search/reindex", "reindex"),
    ];
    for name in ["deploy", "invoices/42", "search/reindex"] {
        store.wait_held(name);
    }
    for (count, host) in [(1, "web-4"), (2, "web-5")] {
        runs.push(run(store, host, "deploy", "deploy.sh"));
        wait_until("it waits", || store.waiters("deploy") == count);
    }
    runs
}

#[test]
#[ignore = "needs a browser"]
fn a_lock_appears_on_the_page_passes_on_and_is_ended_by_a_click() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    let page = Page::with_secret(&store, "öffne dich €");
    let mut browser = Browser::start(1280, 720);
    browser.log_in(&page.address, "öffne dich €");
    browser.wait_for("!document.getElementById('none').hidden");
    let mut runs = company(&store);
    let holder =
        |host: &str| format!("rows.get('deploy')?.cells[1].textContent.includes('{host}')");
    browser.wait_for(&holder("web-2"));
    browser.wait_for("rows.get('deploy').cells[4].textContent === '2'");

    // The holder is killed, and the lock passes on when its lease is over.
    drop(runs.remove(0));
    browser.wait_for(&holder("web-4"));
    browser.click("#locks tr:nth-child(2) button");
    browser.wait_for("document.querySelector('#history .lost') !== null");
    browser.wait_for("/^(.*\\d:\\d\\d:\\d\\d){3}$/.test(by('axis').textContent)");
    browser.picture(&pictures().join("page.png"));

    // A wrong secret ends nothing.
    browser.click("#holders button");
    browser.write("sesame");
    browser.click("#end");
    browser.wait_for("document.getElementById('answer').textContent.includes('secret')");
    assert!(store.is_held("deploy"));
    browser.run("document.getElementById('secret').select()");
    browser.write("öffne dich €");
    browser.click("#end");
    browser.wait_for("!document.getElementById('sure').open");
    browser.wait_for(&holder("web-5"));

    browser.click("#find");
    browser.write("db-");
    browser.wait_for("document.querySelectorAll('#locks tr').length === 2");
}

#[test]
#[ignore = "needs a browser"]
fn a_picture_of_the_table_is_taken() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    let _runs = company(&store);
    let mut terminal = Terminal::new(&store);
    terminal.press("stty cols 96 rows 16; $LEASEHOLD watch\n");
    terminal.wait_for("5 locks held, 2 waiting");
    terminal.press("\x1b[B");
    terminal.wait_for("\x1b[7mdeploy");
    let text = terminal.text();
    let (frames, _) = text.rsplit_once("\x1b[J").expect("a whole picture");
    let (_, frame) = frames.rsplit_once("\x1b[H").expect("its beginning");
    let mut html = frame
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('\r', "");
    for (code, tag) in [
        ("\x1b[K", ""),
        (
            "\x1b[7m",
            "<b style='background:#ddd;color:#111;font-weight:400'>",
        ),
        ("\x1b[1m", "<b>"),
        ("\x1b[0m", "</b>"),
    ] {
        html = html.replace(code, tag);
    }
    let mut browser = Browser::start(880, 330);
    browser.show(&format!(
        "<body style='background:#16181d;color:#ddd;margin:14px'>\
         <pre style='font:14px/1.3 \"DejaVu Sans Mono\",monospace;margin:0'>{html}</pre>"
    ));
    browser.picture(&pictures().join("watch.png"));
}

#[test]
#[ignore = "needs a browser"]
fn the_dashboard_tells_similar_names_apart_and_marks_stale_data() {
    let mut server = RedisServer::start();
    let store = Store::at(&server.url());
    for (name, ttl) in [
        ("job", "59m"),
        ("job\u{200b}", "23h"),
        ("job\u{202e}x", "1h"),
    ] {
        store.ask(["acquire", name, "--ttl", ttl]);
    }
    let page = Page::with_secret(&store, "s");
    let mut browser = Browser::start(1280, 640);
    browser.log_in(&page.address, "s");
    browser.wait_for("rows.size === 3");
    let names = browser.run("[...rows.values()].map(it => it.cells[0].innerText).join(' ')");
    assert_eq!(names, r"job $'job\U0000200b' $'job\U0000202ex'");
    let cells = "[...document.querySelectorAll('.number')]";
    let is_cut = format!("{cells}.some(it => it.scrollWidth > it.clientWidth)");
    assert_eq!(browser.run(&is_cut), false);
    browser.click("#locks tr:nth-child(2) button");
    browser.wait_for("document.querySelector('#holders button') !== null");
    browser.click("#holders button");
    browser.wait_for("by('whose').textContent.includes('U0000200b')");
    browser.click("#cancel");

    server.kill();
    browser.wait_for("document.querySelector('.stale #trouble').innerText.includes('state at')");
    let left = "left(locks.get('job'))";
    assert_eq!(browser.run(left), browser.run(left));
    server.start_again(Data::Kept);
    browser.wait_for("by('trouble').hidden");

    page.server.signal(Signal::SIGSTOP);
    browser.wait_for("by('trouble').innerText.includes('Reconnecting')");
    page.server.signal(Signal::SIGCONT);
    browser.wait_for("by('trouble').hidden");
}

#[test]
#[ignore = "needs a browser"]
fn a_jobs_panel_opens_at_its_row_and_leads_with_its_runs() {
    let store = Store::new();
    for index in 10..24 {
        store.ask(format!("run job-{index} --once-per 1d --now -- true").split(' '));
    }
    store.ask("acquire plain --ttl 1h".split(' '));
    let page = Page::start(&store, &[]);
    let mut browser = Browser::start(1280, 720);
    let is_open = |name: &str| {
        format!(
            "by('one').closest('tr').previousSibling.cells[0].innerText === '{name}' && \
             /^×\\s+{name}\\s+Last run[^]*Next run/.test(by('one').innerText)"
        )
    };
    // A link reaches a job beyond the first ten.
    browser.open(&format!("http://{}/#job-23", page.address));
    browser.wait_for(&is_open("job-23"));
    browser.click("#jobs tr:nth-child(2) button");
    browser.wait_for(&is_open("job-11"));
    assert_eq!(
        browser.run("/Holders|token/.test(by('one').innerText)"),
        false
    );

    // A failure moves the job to the top.
    store.ask("run job-11 --once-per 1d --now -- false".split(' '));
    browser.wait_for("by('jobs').rows[1].innerText.includes('Last run\\nfailed (status 1)')");
    assert_eq!(browser.run(&is_open("job-11")), true);
    browser.picture(&pictures().join("job-panel.png"));
    browser.click("#close");
    browser.wait_for("by('one').hidden && document.activeElement.innerText === 'job-11'");
    browser.click("#locks button");
    browser.wait_for(r"/^×\s+plain\s+Holders/.test(document.querySelector('main #one').innerText)");

    let lines_of_longest_times = "[2, 3, 5, 7].map(index => {
        const [cell, range] = [by('jobs').rows[0].cells[index], new Range()];
        cell.textContent = index === 3 ? '23 h 59 m' : '23 h 59 m ago';
        range.selectNodeContents(cell);
        return range.getClientRects().length;
    }).join()";
    assert_eq!(browser.run(lines_of_longest_times), "1,1,1,1");
}
