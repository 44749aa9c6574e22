//! The run markers of jobs with a period.

use super::*;

fn hourly(client: &Client) -> OncePer {
    client.lock("job").once_per(HOUR)
}

impl Fleet {
    async fn end_hold(&self) {
        let client = self.client();
        let kept = client.inspect("job").await.unwrap().holders.remove(0);
        assert!(client.force_release("job", &kept.value).await.unwrap());
    }

    async fn markers(&self) -> usize {
        let status = self.client().inspect("leasehold-run.job").await;
        status.unwrap().holders.len()
    }
}

#[tokio::test(start_paused = true)]
async fn timers_of_any_phase_give_one_run_in_each_period_and_at_most_one_more() {
    for phases in [&[0, 20, 40][..], &[0, 35], &[0, 7, 31, 59]] {
        for (retry, fleet) in both_ways() {
            let mut runs = 0;
            for hour in 0..12 {
                for minute in phases {
                    let job = hourly(&fleet.at(HOUR * hour + MINUTE * *minute).await);
                    runs += u32::from(call(&job.with_retry_failed(retry)).await.is_some());
                }
                assert!(
                    (hour + 1..=hour + 2).contains(&runs),
                    "{phases:?}: {runs} in hour {hour}"
                );
                assert!(fleet.markers().await <= 4);
            }
        }
    }
}

/// The network's latency would add up to half a period if each run counted from the last marker.
#[tokio::test(start_paused = true)]
async fn a_punctual_timer_loses_no_run_after_one_that_was_late() {
    for fleet in fleets() {
        for tick in 0..100 {
            let late = SECOND * 4 * u32::from(tick == 1);
            let lock = fleet.at(SECOND * 9 * tick + late).await.lock("job");
            let job = lock.with_ttl(SECOND).once_per(SECOND * 9);
            assert!(call(&job).await.is_some(), "{tick}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hosts_whose_clocks_are_hours_apart_neither_lose_nor_repeat_a_period() {
    let fleet = Fleet::new(false, new_year());
    for (hour, ahead) in (0..).zip([5, 0, 0, 1, 0, 24, 1, 0]) {
        for (minute, ahead) in [(0, ahead), (20, 24), (25, 0)] {
            fleet.at(HOUR * hour + MINUTE * minute).await;
            let host = fleet.process(fleet.now() + HOUR * ahead).client;
            assert_eq!(
                call(&hourly(&host)).await.is_some(),
                minute == 0,
                "{hour} {minute}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_run_with_retries_on_a_clock_that_is_ahead_costs_no_period() {
    let fleet = Fleet::new(false, new_year());
    let ahead = fleet.process(fleet.now() + HOUR).client;
    let run = start(&hourly(&ahead).with_retry_failed(true), false).await;
    sleep(MINUTE * 40).await;
    let run = run.unwrap().unwrap();
    run.finish(JobEnding::Succeeded).await.unwrap();
    assert!(call(&hourly(&fleet.at(HOUR).await)).await.is_some());
}

/// Other hosts skip the period as soon as this one has the lock.
#[tokio::test(start_paused = true)]
async fn a_short_outage_at_the_marker_costs_no_period() {
    let fleet = Fleet::new(false, new_year());
    // It reads the markers, takes the lock, and then writes and reads at once.
    for (hour, requests) in [(0, 3), (1, 4)] {
        fleet.at(HOUR * hour).await;
        let host = fleet.process(fleet.now());
        let job = hourly(&host.client);
        let outage = host.disconnect_after(requests, SECOND * 8);
        let ((), ran) = tokio::join!(biased; outage, call(&job));
        assert!(ran.is_some(), "{requests}");
        assert_eq!(call(&hourly(&fleet.client())).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_force_release_reopens_no_period_but_lets_another_schedule_run() {
    for fleet in fleets() {
        let daily = |client: Client| client.lock("job").once_per(DAY).with_record(true);
        call(&daily(fleet.client())).await.unwrap();
        // This run is early, so its period is due in the future.
        call(&daily(fleet.at(HOUR * 13).await)).await.unwrap();
        fleet.end_hold().await;
        assert_eq!(call(&daily(fleet.at(HOUR * 14).await)).await, None);
        daily(fleet.client()).fail_to_start(127).await.unwrap();
        assert!(!fleet.record().await.has_failed());
        call(&hourly(&fleet.client())).await.unwrap();
        assert_eq!(
            call(&job(&fleet.at(HOUR * 15).await, "@hourly")).await,
            Some(HOUR * 15)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failed_attempts_use_up_no_period_and_do_not_pile_up() {
    for fleet in fleets() {
        for minute in 0..10 {
            let job = hourly(&fleet.at(MINUTE * minute).await).with_retry_failed(true);
            job.run(async |_| Err::<(), _>(()))
                .await
                .unwrap()
                .unwrap_err();
        }
        assert_eq!(fleet.markers().await, 2);
        call(&hourly(&fleet.client())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn periods_of_no_length_and_of_any_length_are_safe() {
    for (period, repeats) in [(Duration::ZERO, true), (Duration::MAX, false)] {
        let fleet = Fleet::new(false, new_year());
        call(&fleet.client().lock("job").once_per(period))
            .await
            .unwrap();
        let again = call(&fleet.at(MINUTE).await.lock("job").once_per(period)).await;
        assert_eq!(again.is_some(), repeats);
    }
}
