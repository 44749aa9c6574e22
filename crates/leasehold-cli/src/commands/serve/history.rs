//! What the polls have shown of each lock since the page was started. It claims nothing else: a poll
//! sees that a holder or a waiter is gone, but seldom why.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use leasehold::{FencingToken, Holder, JobOutcome, JobRun};
use serde_json::{Value, json};

use super::tables::has_failed;
use crate::{
    reader::{Change, What},
    records::{self, State},
    time::Wall,
};

/// How much of each lock is kept.
const SPANS: usize = 100;

/// Of how many names. Beyond, those go that nobody holds or waits for.
const NAMES: usize = 20_000;

/// Two polls that are further apart do not date what happened between them.
const MAX_GAP: Duration = Duration::from_secs(15);

/// By how much two polls can disagree about the start of a hold.
const JITTER: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<String, VecDeque<Span>>);

/// When the store was polled, and when that last succeeded before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    pub(super) at: Wall,
    pub(super) previous: Option<Wall>,
}

impl Poll {
    /// Whether it is the first one, or the first after an outage.
    fn follows_gap(self) -> bool {
        self.previous < self.at.before(MAX_GAP)
    }
}

/// For how long somebody held a lock or waited for it.
#[derive(Debug)]
struct Span {
    owner: String,
    who: String,
    is_hold: bool,
    from: Wall,
    /// Whether it began at an unknown time before `from`.
    began_earlier: bool,
    /// When and how it ended.
    end: Option<(Wall, &'static str)>,
    /// When and how the work ended, if that was before the end of the hold.
    stop: Option<(Wall, State)>,
    /// Whether the work ended at an unknown time before `stop`.
    stopped_earlier: bool,
    /// That of a job's recorded run.
    outcome: Option<JobOutcome>,
    /// The same in the CLI's words, if the run has failed.
    failure: Option<String>,
    token: Option<FencingToken>,
    forced: bool,
}

impl History {
    /// Notes a change. Who holds has held `for_long`, if that is known. Who `was_unlisted` may have
    /// been there at earlier polls.
    pub(super) fn note(
        &mut self,
        change: &Change,
        poll: Poll,
        for_long: Option<Duration>,
        was_unlisted: bool,
    ) {
        let now = poll.at;
        if matches!(change.what, What::Finished | What::Crashed) {
            return;
        }
        // Most names are held once, and a queue would grow to four spans at once.
        let spans = self
            .0
            .entry(change.name.clone())
            .or_insert_with(|| VecDeque::with_capacity(1));
        let is_open = |span: &&mut Span| span.owner == change.owner && span.end.is_none();
        if let Some(open) = spans.iter_mut().rev().find(is_open) {
            open.end = Some(match (poll.previous, change.what) {
                (Some(last_seen), _) if poll.follows_gap() => (last_seen, "unknown"),
                (_, What::Acquired | What::Expired) => (now, change.what.word()),
                _ => (now, "gone"),
            });
            open.forced |= change.forced;
        }
        let is_hold = matches!(change.what, What::Held | What::Acquired);
        if !is_hold && change.what != What::Waits {
            return;
        }
        let from = for_long.and_then(|span| now.before(span)).unwrap_or(now);
        if is_hold {
            // What was seen to end by the same look had ended when this began.
            let ends = spans.iter_mut().filter(|span| span.from <= from);
            let ends = ends.filter_map(|span| span.end.as_mut());
            ends.filter(|end| end.0 == now).for_each(|end| end.0 = from);
        }
        spans.push_back(Span {
            owner: change.owner.clone(),
            who: change.who.clone(),
            is_hold,
            from,
            // A database or a bucket gives no age before the first renewal.
            began_earlier: (poll.follows_gap() || was_unlisted) && for_long < Some(JITTER),
            end: None,
            stop: None,
            stopped_earlier: false,
            outcome: None,
            failure: None,
            token: None,
            forced: false,
        });
        if spans.len() > SPANS {
            // However many waiters come and go, the start of a current hold stays known.
            let is_spare = |span: &Span| !span.is_hold || span.end.is_some();
            spans.remove(spans.iter().position(is_spare).unwrap_or(0));
        }
    }

    /// Notes the current state of a holder, and its `run` if a record has it.
    pub(super) fn update(
        &mut self,
        name: &str,
        holder: &Holder,
        state: State,
        run: Option<&JobRun>,
        poll: Poll,
    ) {
        let Some(span) = self.hold(name, &holder.value) else {
            return;
        };
        // A database or a bucket gives the age at the last renewal, so the next one corrects it.
        let began = holder.held_for.and_then(|it| poll.at.before(it));
        if let Some(began) = began.filter(|&it| Some(it) < span.from.before(JITTER)) {
            (span.from, span.began_earlier) = (began, false);
        }
        let (seen, is_late) = match span.stop {
            Some((at, _)) => (at, span.stopped_earlier),
            None => (poll.at, poll.follows_gap()),
        };
        let recorded = run.and_then(|it| span.from.after(it.duration?));
        span.token = holder.token;
        span.stop = (!state.is_active()).then_some((recorded.unwrap_or(seen), state));
        span.stopped_earlier = span.stop.is_some() && recorded.is_none() && is_late;
    }

    /// Notes how `run` has ended. Its result can arrive after its lock is gone.
    pub(super) fn note_outcome(&mut self, name: &str, run: &JobRun) {
        let mut spans = self.0.get_mut(name).into_iter().flatten();
        if !run.unstarted
            && let Some(span) = spans.rfind(|it| it.token == Some(run.fencing_token))
        {
            span.outcome = Some(run.outcome);
            span.failure = has_failed(run).then(|| records::outcome(run));
        }
    }

    pub(super) fn mark_forced(&mut self, name: &str, owner: &str) {
        if let Some(span) = self.hold(name, owner) {
            span.forced = true;
        }
    }

    fn hold(&mut self, name: &str, owner: &str) -> Option<&mut Span> {
        let mut spans = self.0.get_mut(name)?.iter_mut();
        spans.rfind(|span| span.is_hold && span.owner == owner)
    }

    /// Forgets names that are not in use when there are too many.
    pub(super) fn limit(&mut self, is_used: impl Fn(&str) -> bool) {
        if self.0.len() > NAMES {
            self.0.retain(|name, _| is_used(name));
        }
    }

    /// What is known of a lock, the oldest first.
    pub(super) fn of(&self, name: &str) -> Vec<Value> {
        let spans = self.0.get(name).into_iter().flatten();
        let object = |span: &Span| {
            let (to, end) = span.end.unzip();
            json!({
                "owner": span.owner,
                "who": span.who,
                "what": if span.is_hold { "hold" } else { "wait" },
                "from": span.from.to_string(),
                "to": to.map(|it| it.to_string()),
                "began_earlier": span.began_earlier,
                "end": end,
                "stopped_at": span.stop.map(|(at, _)| at.to_string()),
                "stopped_earlier": span.stopped_earlier,
                "stopped": span.stop.map(|(_, state)| state.word()),
                "outcome": span.outcome.map(JobOutcome::as_str),
                "failure": span.failure,
                "forced": span.forced,
            })
        };
        spans.map(object).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use leasehold::HolderKind;

    use super::*;

    fn change(what: What, owner: &str) -> Change {
        Change {
            what,
            name: "j".into(),
            owner: owner.into(),
            who: owner.into(),
            state: None,
            forced: false,
        }
    }

    /// The poll at this second since 1970, after one a second earlier.
    fn poll(second: u64) -> Poll {
        let wall = |second| Wall::from(UNIX_EPOCH + Duration::from_secs(second));
        Poll {
            at: wall(second),
            previous: Some(wall(second - 1)),
        }
    }

    #[test]
    fn what_happens_during_an_outage_is_not_dated() {
        let mut history = History::default();
        history.note(&change(What::Acquired, "a"), poll(100), None, false);
        let late = Poll {
            previous: Some(poll(110).at),
            ..poll(700)
        };
        history.note(&change(What::Expired, "a"), late, None, false);
        history.note(&change(What::Acquired, "b"), late, None, false);
        let spans = history.of("j");
        assert_eq!(spans[0]["began_earlier"], false);
        assert_eq!(spans[0]["to"], poll(110).at.to_string());
        assert_eq!(spans[0]["end"], "unknown");
        assert_eq!(spans[1]["began_earlier"], true);
    }

    #[test]
    fn an_age_that_the_store_gives_later_corrects_the_start() {
        let mut history = History::default();
        let first = Poll {
            previous: None,
            ..poll(100)
        };
        history.note(&change(What::Held, "a"), first, Some(Duration::ZERO), false);
        let mut holder = Holder::foreign(HolderKind::Foreign, "a".into(), None);
        for (second, age, from, began_earlier) in [(105, 5, 100, true), (110, 30, 80, false)] {
            holder.held_for = Some(Duration::from_secs(age));
            history.update("j", &holder, State::Held, None, poll(second));
            let span = &history.of("j")[0];
            assert_eq!(span["from"], poll(from).at.to_string());
            assert_eq!(span["began_earlier"], began_earlier);
        }
    }

    #[test]
    fn many_waiters_do_not_push_out_the_current_hold() {
        let mut history = History::default();
        history.note(&change(What::Acquired, "a"), poll(100), None, false);
        for waiter in 0..SPANS {
            let waits = change(What::Waits, &waiter.to_string());
            history.note(&waits, poll(101), None, false);
        }
        let spans = history.of("j");
        assert_eq!(spans.len(), SPANS);
        assert_eq!(spans[0]["owner"], "a");
    }

    #[test]
    fn a_hold_ends_when_the_next_begins() {
        let mut history = History::default();
        let before = |seconds: u64| poll(100 - seconds).at;
        let age = |seconds| Some(Duration::from_secs(seconds));
        history.note(&change(What::Held, "a"), poll(91), age(5), false);
        history.note(&change(What::Waits, "b"), poll(91), None, false);
        history.note(&change(What::Expired, "a"), poll(100), None, false);
        history.note(&change(What::Acquired, "b"), poll(100), age(1), false);
        let spans = history.of("j");
        let passed = before(1).to_string();
        let told: Vec<_> = spans
            .iter()
            .map(|it| (&it["what"], &it["to"], &it["end"]))
            .collect();
        let (hold, wait) = (json!("hold"), json!("wait"));
        let [expired, acquired] = [json!("expired"), json!("acquired")];
        let passed = json!(passed);
        let expected = [
            (&hold, &passed, &expired),
            (&wait, &passed, &acquired),
            (&hold, &Value::Null, &Value::Null),
        ];
        assert_eq!(told, expected);
        assert_eq!(spans[0]["from"], before(14).to_string());
    }
}
