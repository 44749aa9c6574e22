//! Calls that meet an outage, an earlier run, a silent holder or another busy lock.

use leasehold::Error;

use super::*;

/// The host's job also takes the lock `data`.
async fn call_with_data(client: &Client, name: &str) -> Result<Option<JobGuard>, Error> {
    let job = client.lock(name).cron(Cron::new("@hourly", "UTC").unwrap());
    start(&job.with_also(["data"]), false).await
}

#[tokio::test(start_paused = true)]
async fn one_of_the_waiting_calls_follows_an_earlier_run_and_none_queues() {
    for fleet in fleets() {
        let earlier = job(&fleet.client(), "@hourly")
            .call()
            .await
            .unwrap()
            .into_run()
            .unwrap();
        let waiting = async || call(&job(&fleet.at(HOUR).await, "@hourly").with_wait(DAY)).await;
        let end = async {
            let status = fleet.at(MINUTE * 70).await.inspect("job").await.unwrap();
            assert!(status.waiters.is_empty());
            earlier.finish(JobEnding::Failed(None)).await.unwrap();
        };
        let (one, other, ()) = tokio::join!(biased; waiting(), waiting(), end);
        assert_eq!(one.xor(other), Some(HOUR));
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_fails_at_its_limit_or_at_the_deadline() {
    for (is_short, fleet) in both_ways() {
        let _earlier = job(&fleet.client(), "@hourly").call().await.unwrap();
        let (wait, end) = if is_short {
            (MINUTE, HOUR + MINUTE)
        } else {
            (DAY, MINUTE * 90)
        };
        let late = job(&fleet.at(HOUR).await, "@hourly").with_wait(wait);
        assert_eq!(late.call().await.unwrap_err().kind(), ErrorKind::Busy);
        let ended = fleet.now().duration_since(new_year()).unwrap();
        assert!(
            ended.abs_diff(end) < SECOND * 15 && ended <= MINUTE * 90,
            "{ended:?}"
        );
    }
}

/// The reply to each request is lost in turn, so the call meets its own grant and its own marker.
#[tokio::test(start_paused = true)]
async fn a_waiting_call_runs_after_an_outage_that_begins_at_any_step() {
    for (requests, fleet) in (0..4).flat_map(|it| fleets().map(move |fleet| (it, fleet))) {
        for outage in [SECOND / 50, SECOND * 10, MINUTE * 2] {
            let since = fleet.now().duration_since(new_year()).unwrap();
            let due = HOUR * (since.as_secs() / 3600 + 1).try_into().unwrap();
            fleet.at(due).await;
            let process = fleet.process(fleet.now());
            let job = job(&process.client, "@hourly").with_wait(HOUR);
            let (_, ran) =
                tokio::join!(biased; process.disconnect_after(requests, outage), call(&job));
            assert_eq!(ran, Some(due), "{requests} {outage:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_only_on_request_and_not_through_a_drain() {
    let fleet = Fleet::new(false, new_year());
    let process = fleet.process(fleet.now());
    let lock = process.client.lock("job").with_wait(HOUR);
    let job = lock.cron(Cron::new("@hourly", "UTC").unwrap());
    let calls = async {
        assert!(job.call().await.unwrap_err().is_retryable());
        let patient = job.clone().with_wait(HOUR);
        let drain = async {
            sleep(MINUTE).await;
            process.client.drain(SECOND).await
        };
        assert!(tokio::join!(biased; patient.call(), drain).0.is_err());
        assert!(fleet.now() < new_year() + MINUTE * 2);
    };
    tokio::join!(biased; process.disconnect_after(0, MINUTE * 5), calls);
    let periodic = fleet.client().lock("job").once_per(HOUR).with_wait(HOUR);
    assert_eq!(
        periodic.call().await.unwrap_err().kind(),
        ErrorKind::Invalid
    );
}

#[tokio::test(start_paused = true)]
async fn a_host_that_dies_before_its_marker_is_reported_and_not_taken_for_a_run() {
    for (waits, fleet) in both_ways() {
        let dead = fleet.process(fleet.now());
        dead.crash_after(1);
        job(&dead.client, "@hourly").call().await.unwrap_err();
        let healthy = job(&fleet.at(SECOND * 5).await, "@hourly");
        let error = healthy
            .with_wait(HOUR * waits.into())
            .with_skip_if_busy(waits)
            .call()
            .await
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Busy);
        assert!(
            error.to_string().contains("may not have started"),
            "{error}"
        );
    }
}

/// With this TTL, the entry of such a host lasts no longer than that of a cron host.
#[tokio::test(start_paused = true)]
async fn a_host_with_a_period_is_never_doubled_and_counts_if_it_shows_its_run() {
    for (crashes, record) in [(false, false), (true, true), (true, false)] {
        for fleet in fleets() {
            let host = fleet.process(fleet.now());
            let periodic = host.client.lock("job").once_per(MINUTE).with_record(record);
            let _guard = periodic.call().await.unwrap().into_run().unwrap();
            let other = job(&fleet.at(SECOND).await, "* * * * *").with_wait(HOUR);
            if crashes {
                host.crash_after(0);
            }
            let result = other
                .call()
                .await
                .map(|it| it.into_run().is_some())
                .map_err(|it| it.kind());
            assert_eq!(
                result,
                if crashes && !record {
                    Err(ErrorKind::Busy)
                } else {
                    Ok(false)
                }
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_with_a_common_lock_exclude_each_other_and_their_own_hosts_skip() {
    for fleet in fleets() {
        let clients = [fleet.client(), fleet.client()];
        let [one, other] = clients.each_ref().map(|it| call_with_data(it, "hourly"));
        let (one, other) = tokio::join!(biased; one, other);
        let held = one.unwrap().xor(other.unwrap()).unwrap();
        assert_eq!(held.guard().occurrence(), Some(new_year()));
        let blocked = call_with_data(&fleet.client(), "full").await.unwrap_err();
        assert_eq!(
            (blocked.kind(), blocked.lock_name()),
            (ErrorKind::Busy, Some("data"))
        );
        assert!(fleet.client().inspect("full").await.unwrap().is_free());
        held.finish(JobEnding::Failed(None)).await.unwrap();
        // Neither a run nor a skipped call keeps the common lock.
        assert!(
            call_with_data(&clients[0], "hourly")
                .await
                .unwrap()
                .is_none()
        );
        let crashed = fleet.process(fleet.now());
        let _held = call_with_data(&crashed.client, "full")
            .await
            .unwrap()
            .unwrap();
        crashed.crash_after(0);
        assert!(
            call_with_data(&fleet.at(HOUR).await, "hourly")
                .await
                .unwrap()
                .is_some()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_jobs_name_is_refused_as_another_lock() {
    let fleet = Fleet::new(false, new_year());
    call(&job(&fleet.client(), "@daily")).await.unwrap();
    let other = fleet
        .at(HOUR)
        .await
        .lock("other")
        .cron(Cron::new("@hourly", "UTC").unwrap());
    for name in ["job", "other"] {
        let error = other.clone().with_also([name]).call().await.unwrap_err();
        assert_eq!(
            (error.kind(), error.lock_name()),
            (ErrorKind::Invalid, Some(name))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_of_the_scheduled_call_fails() {
    let fleet = Fleet::new(false, new_year());
    let periodic = fleet.client().lock("job").once_per(HOUR).with_record(true);
    for job in [periodic, job(&fleet.client(), "@hourly")] {
        let nested = job.run_now(async |_| job.run(async |_| Ok::<_, ()>(())).await);
        let error = nested.await.unwrap().unwrap_err();
        assert_eq!(error.error().kind(), ErrorKind::Busy);
        assert!(fleet.record().await.has_failed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_through_an_outage_after_a_manual_run() {
    for fleet in fleets() {
        let process = fleet.process(fleet.now());
        let job = job(&process.client, "@hourly").with_wait(HOUR);
        let manual = job.run_now(async |_| Ok::<_, ()>(()));
        manual.await.unwrap().unwrap();
        fleet.at(HOUR).await;
        let (_, ran) = tokio::join!(biased; process.disconnect_after(0, MINUTE), call(&job));
        assert_eq!(ran, Some(HOUR));
    }
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_of_the_scheduled_call_fails_after_an_outage_or_the_deadline() {
    for (is_late, fleet) in both_ways() {
        let process = fleet.process(fleet.now());
        let job = job(&process.client, "@hourly").with_wait(HOUR);
        let _guard = job.call_now().await.unwrap();
        let nested = if is_late {
            fleet.at(MINUTE * 45).await;
            job.call().await
        } else {
            tokio::join!(biased; process.disconnect_after(0, SECOND * 10), job.call()).1
        };
        assert_eq!(nested.unwrap_err().kind(), ErrorKind::Busy);
        assert!(fleet.now() < new_year() + MINUTE * (1 + 45 * u32::from(is_late)));
    }
}

/// The shortest outage ends between the check of the name and the first request for a lock.
#[tokio::test(start_paused = true)]
async fn a_jobs_name_is_refused_as_another_lock_after_an_outage() {
    for outage in [MINUTE, Duration::from_millis(7)] {
        for fleet in fleets() {
            call(&job(&fleet.client(), "@daily")).await.unwrap();
            fleet.at(HOUR).await;
            let process = fleet.process(fleet.now());
            let cron = Cron::new("@hourly", "UTC").unwrap();
            let other = process.client.lock("other").cron(cron).with_wait(HOUR);
            let other = other.with_also(["job"]);
            let (_, result) = tokio::join!(biased;
                process.disconnect_after(0, outage),
                other.call(),
            );
            assert_eq!(result.unwrap_err().kind(), ErrorKind::Invalid, "{outage:?}");
        }
    }
}

/// The dead host's leases outlast the deadline.
#[tokio::test(start_paused = true)]
async fn a_dead_holder_is_no_overrun_to_skip_and_its_occurrence_is_missed() {
    for (has_also, fleet) in both_ways() {
        let also = Vec::from_iter(has_also.then(|| "data".to_string()));
        let every = |client: &Client| {
            let job = job(client, "* * * * *").with_skip_if_busy(true);
            job.with_retry_failed(!has_also)
        };
        call(&every(&fleet.client())).await.unwrap();
        fleet.at(MINUTE + SECOND).await;
        let dead = fleet.process(fleet.now());
        dead.crash_after(if has_also { 4 } else { 1 });
        let (crashed, healthy) = (every(&dead.client), every(&fleet.client()));
        crashed.with_also(&also).call().await.unwrap_err();
        let client = fleet.client();
        let holder = client.inspect("job").await.unwrap().holders.remove(0);
        let error = healthy.with_also(&also).call().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Busy);
        assert!(error.hint().unwrap().contains("crashed"), "{error}");
        client.force_release("job", &holder.value).await.unwrap();
        call(&every(&fleet.at(MINUTE * 2).await)).await.unwrap();
        assert_eq!(fleet.record().await.last_miss.unwrap().count, 1);
    }
}

/// A call that waits may see no renewal in its last attempt, and with the long TTL it sees none.
#[tokio::test(start_paused = true)]
async fn an_overrun_is_skipped_only_if_it_renews_before_the_deadline() {
    for (renews, fleet) in both_ways() {
        let ttl = if renews { SECOND * 24 } else { MINUTE * 10 };
        let every = |client: Client| {
            let cron = Cron::new("* * * * *", "UTC").unwrap();
            let job = client.lock("job").with_ttl(ttl).cron(cron);
            job.with_wait(HOUR).with_skip_if_busy(true)
        };
        let _earlier = every(fleet.client())
            .call()
            .await
            .unwrap()
            .into_run()
            .unwrap();
        let result = every(fleet.at(MINUTE).await).call().await;
        assert!(fleet.now() <= new_year() + SECOND * 91);
        if renews {
            assert!(result.unwrap().into_run().is_none());
        } else {
            assert_eq!(result.unwrap_err().kind(), ErrorKind::Busy);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn other_locks_are_held_during_a_closure_and_never_silently_dropped() {
    let client = Fleet::new(false, new_year()).client();
    let job = job(&client, "@hourly").with_also(["data"]);
    let period = client.lock("job").once_per(HOUR).with_also(["data"]);
    assert_eq!(period.call().await.unwrap_err().kind(), ErrorKind::Invalid);
    let data = job.run_fallible(async |guard| {
        assert_eq!(guard.name().as_str(), "job");
        client.inspect("data").await
    });
    assert!(!data.await.unwrap().unwrap().is_free());
    assert!(client.inspect("data").await.unwrap().is_free());
}

#[tokio::test(start_paused = true)]
async fn a_blocked_call_promises_a_later_run_only_before_its_deadline() {
    for fleet in fleets() {
        let _run = start(&job(&fleet.client(), "@hourly"), false)
            .await
            .unwrap()
            .unwrap();
        let client = fleet.at(HOUR).await;
        for (wait, hint) in [(MINUTE, "can still run it"), (HOUR, "run it by hand")] {
            let waiting = job(&client, "@hourly").with_wait(wait);
            let error = waiting.call().await.unwrap_err();
            assert!(error.hint().unwrap().contains(hint), "{error:?}");
        }
    }
}
