//! What the table shows and what each key does, without a terminal.

use std::{collections::VecDeque, time::Duration};

use leasehold::{Error, Holder, JobRecord, Status};
use unicode_normalization::UnicodeNormalization;

use super::super::show;
use crate::{
    duration,
    output::{Key, escape, lock, word},
    reader::{Look, What, later},
    records::{self, State},
    store::Store,
    time::{self, Instant},
};

/// How many lines at the bottom say what happened last.
const MESSAGES: usize = 4;

const REVERSE: &str = "\x1b[7m";
const BOLD: &str = "\x1b[1m";
const PLAIN: &str = "\x1b[0m";

/// The table and where its reader is in it.
pub(super) struct Table<'a> {
    store: &'a Store,
    at: Instant,
    locks: Vec<Status>,
    jobs: Vec<JobRecord>,
    /// Why the store does not answer.
    trouble: Option<String>,
    messages: VecDeque<String>,
    order: Order,
    filter: String,
    /// The line that keys are about, wherever it moves: a name and an owner.
    chosen: (String, String),
    page: usize,
    mode: Mode,
    /// Whose lease is to be ended, if the next key says yes. The lock may pass on meanwhile.
    asked: Option<(String, Holder)>,
}

/// What is to be done after a key.
#[derive(Debug)]
pub(super) enum KeyAction {
    Nothing,
    Quit,
    /// End this holder's lease of that name.
    End(String, Holder),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    All,
    /// The filter is being typed.
    Filter,
    /// One lock, with all who wait.
    One,
}

/// By what the lines are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Name,
    Left,
    Held,
    Waiting,
}

/// One holder of a lock, or a lock that is only waited for.
#[derive(Clone, Copy)]
struct Row<'a> {
    lock: &'a Status,
    holder: Option<&'a Holder>,
}

impl<'a> Table<'a> {
    pub(super) const fn new(store: &'a Store) -> Self {
        Self {
            store,
            at: Instant::ORIGIN,
            locks: Vec::new(),
            jobs: Vec::new(),
            trouble: None,
            messages: VecDeque::new(),
            order: Order::Name,
            filter: String::new(),
            chosen: (String::new(), String::new()),
            page: 1,
            mode: Mode::All,
            asked: None,
        }
    }

    /// Takes in what a look showed.
    pub(super) fn take(&mut self, look: Result<Look, Error>) {
        let look = match look {
            Ok(look) => look,
            Err(error) => return self.trouble = Some(error.to_string()),
        };
        for change in look.changes {
            let who = &change.who;
            let text = match change.what {
                What::Expired => format!("{BOLD}lost: {who} did not renew it in time{PLAIN}"),
                What::Crashed => format!("{BOLD}crashed: {who} sends no heartbeat{PLAIN}"),
                What::Finished => format!("{who} finished, and its minimum hold remains"),
                What::Released if change.forced => format!("force-released {who}"),
                What::Released => format!("no longer held by {who}"),
                What::Acquired => format!("acquired by {who}"),
                What::GaveUp => format!("{who} left the queue"),
                What::Held | What::Waits => continue,
            };
            self.tell(format!("{}: {text}", lock(&change.name)));
        }
        self.trouble = look.slow.map(|reason| format!("stale: {reason}"));
        (self.at, self.locks) = (look.at, look.locks);
        self.jobs = look.jobs;
    }

    /// Shows a message.
    pub(super) fn tell(&mut self, text: String) {
        let now = time::wall().time_of_day();
        self.messages.push_back(format!("{now}  {text}"));
        if self.messages.len() > MESSAGES {
            self.messages.pop_front();
        }
    }

    /// What a key does.
    pub(super) fn press(&mut self, key: Key) -> KeyAction {
        if let Some((name, holder)) = self.asked.take() {
            return match key {
                Key::Char('y') => KeyAction::End(name, holder),
                _ => KeyAction::Nothing,
            };
        }
        match (self.mode, key) {
            (Mode::Filter, Key::Char(c)) => self.filter.push(c),
            (Mode::Filter, Key::Backspace) => drop(self.filter.pop()),
            (Mode::Filter, Key::Enter) => self.mode = Mode::All,
            (Mode::Filter, Key::Escape) => (self.mode, self.filter) = (Mode::All, String::new()),
            (Mode::One, Key::Enter | Key::Escape | Key::Char('q')) => self.mode = Mode::All,
            (_, Key::Char('x')) => {
                let row = self.chosen_row();
                let whose = row.and_then(|row| Some((row.lock.name.clone(), row.holder?.clone())));
                self.asked = whose;
            }
            (_, Key::Up) => self.step(-1),
            (_, Key::Down) => self.step(1),
            (_, Key::PageUp) => self.step(-self.page.cast_signed()),
            (_, Key::PageDown) => self.step(self.page.cast_signed()),
            (_, Key::Home) => self.step(isize::MIN),
            (_, Key::End) => self.step(isize::MAX),
            (Mode::All, Key::Enter) if self.chosen_row().is_some() => {
                // From now on it is this lock, wherever the others move.
                self.step(0);
                self.mode = Mode::One;
            }
            (Mode::All, Key::Char('/')) => self.mode = Mode::Filter,
            (Mode::All, Key::Char('s')) => self.order = self.order.next(),
            (Mode::All, Key::Escape | Key::Char('q')) => return KeyAction::Quit,
            _ => {}
        }
        KeyAction::Nothing
    }

    /// The lines of the screen, none longer than its `width`.
    pub(super) fn lines(&mut self, (height, width): (usize, usize), now: Instant) -> Vec<String> {
        let room = height.saturating_sub(5 + MESSAGES).max(1);
        self.page = room;
        let mut lines = vec![fit(&self.head(), width), String::new()];
        if self.mode == Mode::One {
            let name = &self.chosen.0;
            let lock = self.locks.iter().find(|lock| lock.name == *name);
            let free = || Status::new(name.clone(), Vec::new(), Vec::new());
            let lock = lock.map_or_else(free, |lock| later(lock, now - self.at));
            let text = show::text(&lock, records::find(&self.jobs, name), self.store, false);
            lines.extend(text.lines().take(room + 1).map(|line| fit(line, width)));
        } else {
            lines.extend(self.rows_on_screen(room, width, now));
        }
        lines.resize(room + 4, String::new());
        lines.extend(self.messages.iter().map(|line| fit(line, width)));
        lines.resize(height.saturating_sub(1), String::new());
        lines.push(fit(&self.foot(), width));
        lines
    }

    fn head(&self) -> String {
        if let Some(trouble) = &self.trouble {
            return format!("{BOLD}{}{PLAIN}", escape(trouble));
        }
        let held = self.locks.iter().filter(|lock| !lock.is_free()).count();
        let waiting: usize = self.locks.iter().map(Status::waiting).sum();
        format!("{held} locks held, {waiting} waiting in {}", self.store)
    }

    fn foot(&self) -> String {
        if let Some((name, who)) = &self.asked {
            let lock = lock(name);
            return format!(
                "{BOLD}[y/N] force-release {who} on {lock}? It is asked to stop first.{PLAIN}"
            );
        }
        match self.mode {
            Mode::Filter => format!("filter: {}_   Enter keep   Esc show all", self.filter),
            Mode::One => "Enter back   x force-release".into(),
            Mode::All => format!(
                "↑↓ select   Enter details   x force-release   / filter   s sort by {}   q quit",
                self.order.next().word()
            ),
        }
    }

    /// The part of the table around the chosen line, under its heading.
    fn rows_on_screen(&self, room: usize, width: usize, now: Instant) -> Vec<String> {
        let rows = self.rows();
        let chosen = self.position(&rows);
        let first = (chosen + 1).saturating_sub(room);
        // What the numbers and the gaps leave.
        let rest = width.saturating_sub(33);
        let name_width = rest * 2 / 5;
        let line = |cells: [&str; 5]| {
            let [name, left, held, waiting, holder] = cells;
            let (name, holder) = (pad(name, name_width), pad(holder, rest - name_width));
            format!("{name}  {left:>9}  {held:>9}  {waiting:>7}  {holder}")
        };
        let head = line(["NAME", "LEFT", "HELD FOR", "WAITING", "HOLDER"]);
        let mut lines = vec![format!("{BOLD}{}{PLAIN}", fit(&head, width))];
        for (at, row) in rows.iter().enumerate().skip(first).take(room) {
            let start = lines.len();
            let lock = later(row.lock, now - self.at);
            let holder = row.holder.map(|it| &it.value);
            let holder = lock.holders.iter().find(|it| Some(&it.value) == holder);
            let (left, held) = (left(holder), held(holder));
            let who = |it: &Holder| match State::of(it, records::find(&self.jobs, &lock.name)) {
                State::Held => it.to_string(),
                state => format!("{}: {it}", state.word()),
            };
            let who = holder.map(who).unwrap_or_default();
            let waiting = match lock.waiting() {
                0 => String::new(),
                count => count.to_string(),
            };
            // A long name continues below, because similar names can differ anywhere.
            let name = Vec::from_iter(word(&lock.name).chars());
            for (index, part) in name.chunks(name_width.max(1)).enumerate() {
                let part = String::from_iter(part);
                let text = match index {
                    0 => fit(&line([&part, &left, &held, &waiting, &who]), width),
                    _ => fit(&line([&part, "", "", "", ""]), width),
                };
                lines.push(if at == chosen {
                    format!("{REVERSE}{text}{PLAIN}")
                } else {
                    text
                });
            }
            if at == chosen {
                let excess = lines.len().saturating_sub(room + 1);
                lines.drain(1..start.min(1 + excess));
            }
        }
        lines.truncate(room + 1);
        if rows.is_empty() {
            lines.push("nothing is held or waited for".into());
        }
        lines
    }

    /// All lines of the table, in order.
    fn rows(&self) -> Vec<Row<'_>> {
        let filter = folded(self.filter.trim());
        let has = |lock: &&Status| {
            let holders = lock.holders.iter().map(ToString::to_string);
            let mut people = holders.chain(lock.waiters.iter().map(ToString::to_string));
            let matches = |text: &str| folded(text).contains(&filter);
            filter.is_empty() || matches(&lock.name) || people.any(|who| matches(&who))
        };
        let mut rows = Vec::new();
        for lock in self.locks.iter().filter(has) {
            if lock.is_free() {
                rows.push(Row { lock, holder: None });
            }
            let holders = lock.holders.iter().map(Some);
            rows.extend(holders.map(|holder| Row { lock, holder }));
        }
        let held = |row: &Row<'_>| row.holder.and_then(|it| it.held_for).unwrap_or_default();
        match self.order {
            Order::Name => {}
            Order::Left => rows.sort_by_key(|row| {
                let left = row.holder.and_then(|it| it.remaining);
                left.unwrap_or(Duration::MAX)
            }),
            Order::Held => rows.sort_by_key(|row| std::cmp::Reverse(held(row))),
            Order::Waiting => rows.sort_by_key(|row| std::cmp::Reverse(row.lock.waiting())),
        }
        rows
    }

    /// The line that keys are about. Who looks into one lock means no other, also when it is free.
    fn chosen_row(&self) -> Option<Row<'_>> {
        let rows = self.rows();
        let row = rows.get(self.position(&rows)).copied();
        row.filter(|row| self.mode != Mode::One || row.lock.name == self.chosen.0)
    }

    /// Where the chosen line is now; where its holder is gone, another of the lock, or the first.
    fn position(&self, rows: &[Row<'_>]) -> usize {
        let (name, owner) = &self.chosen;
        let same_lock = |row: &Row<'_>| row.lock.name == *name;
        let same = |row: &Row<'_>| same_lock(row) && row.owner() == owner;
        let found = rows.iter().position(same);
        found
            .or_else(|| rows.iter().position(same_lock))
            .unwrap_or(0)
    }

    fn step(&mut self, by: isize) {
        let rows = self.rows();
        let last = rows.len().saturating_sub(1);
        let to = self.position(&rows).saturating_add_signed(by).min(last);
        if let Some(row) = rows.get(to) {
            self.chosen = (row.lock.name.clone(), row.owner().to_owned());
        }
    }
}

impl<'a> Row<'a> {
    fn owner(&self) -> &'a str {
        self.holder.map_or("", |holder| &holder.value)
    }
}

impl Order {
    const fn next(self) -> Self {
        match self {
            Self::Name => Self::Left,
            Self::Left => Self::Held,
            Self::Held => Self::Waiting,
            Self::Waiting => Self::Name,
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Left => "time left",
            Self::Held => "time held",
            Self::Waiting => "waiting",
        }
    }
}

/// `text` without the differences that the filter ignores: case, and how an accent is encoded.
fn folded(text: &str) -> String {
    text.to_lowercase().nfc().collect()
}

fn left(holder: Option<&Holder>) -> String {
    let left = |holder: &Holder| holder.remaining.map_or("for ever".into(), whole);
    holder.map(left).unwrap_or_default()
}

fn held(holder: Option<&Holder>) -> String {
    let held = holder.and_then(|holder| holder.held_for);
    held.map(whole).unwrap_or_default()
}

/// A span without what would flicker.
fn whole(span: Duration) -> String {
    match span.as_secs() {
        0 => "0 s".into(),
        seconds => duration::show(Duration::from_secs(seconds)),
    }
}

/// `text` with so many columns.
fn pad(text: &str, width: usize) -> String {
    format!("{:width$}", fit(text, width))
}

/// The beginning of `text` that fits into so many columns. Codes for the terminal take none.
fn fit(text: &str, width: usize) -> String {
    let mut in_code = false;
    let mark = |c: char| {
        in_code |= c == '\x1b';
        let is_code = in_code;
        in_code &= c != 'm';
        (c, is_code)
    };
    let marked: Vec<(char, bool)> = text.chars().map(mark).collect();
    let columns = marked.iter().filter(|(_, is_code)| !is_code).count();
    let mut column = 0;
    let keep = |(c, is_code): (char, bool)| {
        column += usize::from(!is_code);
        match column {
            _ if is_code || column < width || columns <= width => Some(c),
            _ if column == width => Some('…'),
            _ => None,
        }
    };
    marked.into_iter().filter_map(keep).collect()
}
