use super::*;

const BUDGET: Duration = Duration::from_secs(5);

/// The window after rounds in which one of so many `concurrent` attempts is answered after `latency`,
/// and some time out.
fn window_after(rounds: u64, latency: Duration, concurrent: usize, timeouts: usize) -> usize {
    let mut limit = Limit {
        in_flight: concurrent,
        ..Limit::default()
    };
    let ttl = Ttl::new(BUDGET * 6).unwrap();
    for round in 0..rounds {
        let now = Instant::ORIGIN.after(Duration::from_secs(10 + round));
        let sample = |took| {
            let sent = now.before(took);
            Sample::new(sent..sent.after(BUDGET), now, BUDGET, ttl)
        };
        limit.answered(&sample(latency), Some(concurrent));
        for name in 0..timeouts {
            limit.timed_out(&sample(BUDGET), &Name::new(format!("n{name}")).unwrap());
        }
    }
    limit.window
}

#[test]
fn a_series_of_timeouts_shows_overload_if_the_window_was_saturated() {
    assert_eq!(window_after(2, BUDGET / 3 * 2, BASE_WINDOW, 10), 2);
    assert_eq!(
        window_after(2, BUDGET / 3 * 2, BASE_WINDOW / 2, 10),
        BASE_WINDOW
    );
}

#[test]
fn timeouts_between_slow_replies_show_overload_if_they_stay_the_majority() {
    let slow = BUDGET / 3;
    assert_eq!(window_after(30, slow, BASE_WINDOW, 3), 2);
    assert_eq!(window_after(8, slow, BASE_WINDOW, 3), BASE_WINDOW);
    assert_eq!(window_after(30, slow, BASE_WINDOW / 2, 3), BASE_WINDOW);
}

/// The phase after a late probe has begun a drain, and requests in a row have taken so many `millis`.
fn phase_after(millis: &[u64]) -> Phase {
    let (mut limit, mut now) = (Limit::default(), Instant::ORIGIN);
    limit.drain(now, true);
    for &took in millis {
        let span = now..now.after(Duration::from_millis(took));
        now = span.end;
        limit.probed(span, BUDGET);
    }
    limit.phase
}

#[test]
fn a_spike_opens_the_window_although_one_reply_is_prompt() {
    assert_eq!(phase_after(&[3700, 3500]), Phase::Open);
    assert_eq!(phase_after(&[3700, 1000, 3500]), Phase::Open);
}

#[test]
fn a_latency_that_still_falls_is_a_backlog() {
    let phase = phase_after(&[15_000, 4000, 1900]);
    std::assert_matches!(phase, Phase::Draining { .. });
}

/// Whether a drain takes the store for slow. Each request has a latency in ms and a window.
fn seems_slow(requests: &[(u64, usize)]) -> bool {
    let (mut limit, mut now) = (Limit::default(), Instant::ORIGIN);
    limit.drain(now, true);
    requests.iter().any(|&(millis, window)| {
        let span = now..now.after(Duration::from_millis(millis));
        (now, limit.window) = (span.end, window);
        limit.probed(span, Duration::from_secs(2));
        limit.is_open() || limit.rtt.baseline >= Duration::from_millis(1900)
    })
}

#[test]
fn a_prompt_reply_does_not_hide_a_spike() {
    assert!(seems_slow(&[(1500, 2), (400, 2), (1400, 3)]));
    assert!(seems_slow(&[(1500, 2), (400, 2), (1900, 9)]));
}

#[test]
fn a_drained_backlog_is_no_spike_when_the_store_fills_again() {
    assert!(!seems_slow(&[(6000, 2), (1400, 2), (1900, 9)]));
    assert!(!seems_slow(&[(100, 2), (1900, 9), (1900, 2)]));
}

/// An attempt that ends at `second`, after so many `millis` of its `budget`.
fn attempt(second: u64, millis: u64, budget: Duration) -> Sample {
    let now = Instant::ORIGIN.after(Duration::from_secs(second));
    let sent = now.before(Duration::from_millis(millis));
    Sample::new(sent..sent.after(budget), now, budget, Ttl::DEFAULT)
}

#[test]
fn a_latency_is_steady_only_after_a_timeout_of_replies() {
    let mut limit = Limit::default();
    for second in 10..15 {
        limit.answered(&attempt(second, 3000, BUDGET), Some(1));
        assert_eq!(limit.rtt.baseline, Duration::ZERO);
    }
    limit.answered(&attempt(15, 3000, BUDGET), Some(1));
    assert!(limit.rtt.baseline > BUDGET / 2);
}

#[test]
fn a_silence_between_two_slow_replies_is_no_steady_latency() {
    let mut limit = Limit::default();
    for second in [10, 70] {
        limit.answered(&attempt(second, 3000, BUDGET), Some(1));
    }
    assert_eq!(limit.rtt.baseline, Duration::ZERO);
}

#[test]
fn a_timeout_below_the_latency_does_not_shrink_the_window() {
    let (mut limit, name) = (Limit::default(), Name::new("n").unwrap());
    limit.answered(&attempt(9, 2000, BUDGET), Some(16));
    (limit.phase, limit.window) = (Phase::Throttled, 16);
    limit.timed_out(&attempt(9, 1000, Duration::from_secs(1)), &name);
    assert_eq!(limit.window, 16);
    limit.timed_out(&attempt(9, 5000, BUDGET), &name);
    assert_eq!(limit.window, 12);
}

#[test]
fn a_dead_shard_is_no_overload_once_a_reply_was_prompt() {
    let mut limit = Limit::default();
    let at = |second| Instant::ORIGIN.after(Duration::from_secs(second));
    limit.probed(at(4)..at(10), BUDGET);
    limit.answered(&attempt(11, 1, BUDGET), Some(1));
    for name in 0..9 {
        let name = Name::new(format!("dead-{name}")).unwrap();
        limit.timed_out(&attempt(17, 5000, BUDGET), &name);
    }
    assert_eq!(limit.window, BASE_WINDOW);
}
