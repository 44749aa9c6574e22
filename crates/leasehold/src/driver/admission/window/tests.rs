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
    for _ in 0..2000 {
        window.in_flight = window.size;
        window.answered(&attempt(20, latency(window.size as u64)), window.size);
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
        window.probed(probe.sent, probe.ended);
        let name = Name::new("next").unwrap();
        assert_eq!(window.timed_out(&attempt(21, 5000), &name), expected);
    }
}

#[test]
fn a_probe_can_only_raise_the_time_that_a_call_needs() {
    let mut window = Window::default();
    window.answered(&attempt(10, 500), 1);
    for (millis, needed) in [(100, 1500), (2000, 6000), (100, 6000)] {
        let probe = attempt(20, millis);
        window.probed(probe.sent, probe.ended);
        assert_eq!(window.time_needed().as_millis(), needed);
    }
}

#[test]
fn a_full_store_answers_in_about_a_quarter_of_the_timeout() {
    let size = settle(&mut dropped(), |size| size * 100);
    assert!((12..=14).contains(&size), "{size}");
}

#[test]
fn a_large_window_queues_for_less_than_the_shortest_ttl_tolerates() {
    for (ttl, ends, sizes) in [(30, 99, 480..510), (2, 99, 155..175), (2, 13, 480..510)] {
        let shortest_ttl = (Duration::from_secs(ttl), attempt(ends, 0).ended);
        let mut window = Window {
            shortest_ttl,
            ..Window::default()
        };
        let size = settle(&mut window, |size| size);
        assert!(sizes.contains(&size), "{size} beside a TTL of {ttl} s");
    }
}

#[test]
fn latency_alone_does_not_shrink_the_initial_window_nor_keep_a_dropped_one_small() {
    assert_eq!(settle(&mut Window::default(), |_| 4500), INITIAL_WINDOW);
    assert_eq!(settle(&mut dropped(), |_| 4500), INITIAL_WINDOW);
}

#[test]
fn a_window_does_not_stay_small_on_a_store_that_has_become_slightly_slower() {
    let mut window = dropped();
    settle(&mut window, |size| size * 100);
    for second in 21..200 {
        window.answered(&attempt(second, 1500), window.size);
    }
    assert_eq!(window.size, INITIAL_WINDOW);
}

#[test]
fn an_overload_is_forgotten_once_no_reply_has_shown_it_for_long() {
    for (second, in_flight, size) in [(15, 0, 2), (25, 0, 64), (25, 2, 2), (65, 2, 64)] {
        let mut window = dropped();
        window.in_flight = in_flight;
        window.resume(|| attempt(second, 0).ended);
        assert_eq!(window.size, size);
    }
}
