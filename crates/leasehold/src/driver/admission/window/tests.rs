use super::*;

const BUDGET: Duration = Duration::from_secs(5);

/// An attempt that ends at `second`, after so many `millis`.
fn attempt(second: u64, millis: u64) -> Sample {
    let now = Instant::ORIGIN.after(Duration::from_secs(second));
    let sent = now.before(Duration::from_millis(millis));
    Sample::new(sent..sent.after(BUDGET), now, BUDGET, Ttl::DEFAULT)
}

/// The diagnosis after timeouts on so many `names` in turn, which end at `second`.
fn time_out(window: &mut Window, second: u64, names: usize) -> Diagnosis {
    let name = |number| Name::new(format!("{}", number % names)).unwrap();
    let all = (0..=FEW_CALLS).map(|it| window.timed_out(&attempt(second, 5000), &name(it)));
    all.last().unwrap()
}

/// The size that a full window settles at, if `latency` gives the milliseconds for each size.
fn settle(window: &mut Window, latency: impl Fn(u64) -> u64) -> usize {
    for second in 100..5000 {
        window.in_flight = window.size;
        window.answered(&attempt(second, latency(window.size as u64)), window.size);
    }
    window.size
}

fn dropped() -> Window {
    let mut window = Window::default();
    window.answered(&attempt(10, 4800), 1);
    assert_eq!(time_out(&mut window, 11, 99), Diagnosis::Overload);
    assert_eq!(window.size, MIN_WINDOW);
    window
}

#[test]
fn only_timeouts_of_many_names_beside_a_late_reply_drop_the_window() {
    for (millis, second, names, expected) in [
        (4800, 11, 1, Diagnosis::Nothing),
        (4000, 11, 99, Diagnosis::Nothing),
        (4800, 20, 99, Diagnosis::Silence),
    ] {
        let mut window = Window::default();
        window.answered(&attempt(10, millis), 1);
        assert_eq!(time_out(&mut window, second, names), expected);
        assert_eq!(window.size, INITIAL_WINDOW);
    }
}

#[test]
fn a_late_probe_turns_a_silence_into_an_overload() {
    for (millis, expected) in [(100, Diagnosis::Nothing), (9000, Diagnosis::Overload)] {
        let (mut window, probe) = (Window::default(), attempt(20, millis));
        assert_eq!(time_out(&mut window, 10, 99), Diagnosis::Silence);
        window.probed(probe.sent, probe.ended, BUDGET);
        let name = Name::new("next").unwrap();
        assert_eq!(window.timed_out(&attempt(21, 5000), &name), expected);
    }
}

#[test]
fn a_full_store_answers_in_about_a_quarter_of_the_timeout() {
    assert!((12..=14).contains(&settle(&mut dropped(), |size| size * 100)));
    let mut window = Window::default();
    window.answered(&attempt(10, 5), 1);
    assert!((249..=252).contains(&settle(&mut window, |size| size * 5)));
}

#[test]
fn latency_alone_does_not_shrink_the_initial_window_nor_keep_a_dropped_one_small() {
    let mut window = Window::default();
    window.answered(&attempt(10, 5), 1);
    assert_eq!(settle(&mut window, |_| 4500), INITIAL_WINDOW);
    assert_eq!(settle(&mut dropped(), |_| 4500), INITIAL_WINDOW);
}

#[test]
fn a_short_ttl_limits_the_growth_until_its_lock_has_ended() {
    let size = |ends: u64| {
        let mut window = Window::default();
        window.answered(&attempt(10, 1), 1);
        window.shortest_ttl = (Duration::from_millis(2400), attempt(ends, 0).ended);
        settle(&mut window, |size| size)
    };
    assert!((199..=202).contains(&size(9999)));
    assert!(size(20) > 1200);
}

#[test]
fn an_overload_is_forgotten_once_no_reply_has_shown_it_for_long() {
    for (second, in_flight, size) in [(15, 0, 2), (25, 0, 64), (25, 2, 2), (55, 2, 64)] {
        let mut window = dropped();
        window.in_flight = in_flight;
        window.resume(|| attempt(second, 0).ended);
        assert_eq!(window.size, size);
    }
}
