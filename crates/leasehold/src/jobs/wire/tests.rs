use super::*;

const LONGEST: Duration = Duration::from_millis(MAX_MILLIS);

fn entry(kind: Kind, time: Duration, schedule: &str) -> Entry {
    let plan = Plan {
        start: time,
        period: time,
        grace: Some(time),
        cron: Some(ScheduleId::new(schedule)),
        occurrence: None,
        unaligned: false,
        manual: true,
    };
    Entry {
        elapsed: time,
        ..Entry::new(kind, FencingToken::MAX, plan)
    }
}

#[test]
fn the_longest_entry_fits_into_a_label_with_a_schedule_of_any_length() {
    for length in 1..300 {
        let schedule = &"1,".repeat(150)[..length];
        let result = |time| Entry {
            lag: time,
            status: Some(i32::MIN),
            revoked: true,
            hold: Some(Ttl::MAX_HOLD),
            ..entry(Kind::Ended(JobOutcome::Terminated), time, schedule)
        };
        let read = Entry::parse(result(Duration::MAX).label().as_str()).unwrap();
        assert_eq!(read, result(LONGEST), "{length}");
        let kept = if length <= 10 { schedule } else { "" };
        assert_eq!(&*read.plan.cron.unwrap().text, kept);
    }
}

#[test]
fn the_longest_note_of_a_gap_fits_into_a_label() {
    for unconfirmed in [false, true] {
        let gap = Gap {
            count: u32::MAX,
            first: LONGEST,
            last: LONGEST,
            unconfirmed,
        };
        let mut miss = entry(Kind::Note(Note::Missed(gap)), LONGEST, "");
        (miss.hold, miss.plan.cron) = (Some(Ttl::MAX_HOLD), None);
        assert_eq!(Entry::parse(miss.label().as_str()).as_ref(), Some(&miss));

        // Only the user's name is cut.
        let mut ack = Entry {
            kind: Kind::Note(Note::Acknowledged(Subject::Gap(gap))),
            user: Some("é".repeat(24)),
            ..miss
        };
        (ack.plan.grace, ack.plan.manual) = (None, false);
        let read = Entry::parse(ack.label().as_str()).unwrap();
        assert_eq!((read.kind, read.plan), (ack.kind, ack.plan));
        assert!(read.user.unwrap().starts_with('é'));
    }
}

#[test]
fn a_long_list_of_descendants_is_cut() {
    let note = Entry {
        descendants: Some("é, ".repeat(100)),
        ..entry(Kind::Note(Note::Exited), LONGEST, "@daily UTC")
    };
    let read = Entry::parse(note.label().as_str()).unwrap();
    assert!(read.descendants.unwrap().starts_with("é, é, "));
}
