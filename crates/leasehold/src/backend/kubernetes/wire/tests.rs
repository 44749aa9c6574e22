use super::*;

const OWNER: &str = "00000000000000000000000001;0000000000001;web/7;;";
const WAITER: &str = "00000000000000000000000002;0000000000002;web/8;;";
/// 2001-09-09T01:46:40Z
const NOW: u64 = 1_000_000_000;

/// Write number `write`, `millis` after [`NOW`], of a reader that write `stamp` renewed.
fn text(write: u64, stamp: u64, millis: u64) -> String {
    let wall = NOW * 1_000_000 + millis * 1000;
    format!(
        "leasehold1 {write} 5 machine 1 {wall}\nholds {OWNER} read {stamp} 2500000 5 0 -\n\
         waits {WAITER} exclusive {write} 1000000 1 3000 0 0\n"
    )
}

fn written(lease: &Lease, text: &str) -> Lease {
    let change = Change {
        key: "job",
        seen: Some(lease),
        text,
        is_free: false,
        last_token: 5,
        notifications: &[],
    };
    let mut next = lease.replacement(&change, &wire::parse(text).unwrap());
    let fields = json!({ "f:metadata": { "f:annotations": { "f:leasehold/entry": {} } } });
    next["metadata"]["managedFields"] =
        json!([{ "time": "2001-09-09T01:46:40Z", "fieldsV1": fields }]);
    Lease::new(next)
}

fn held() -> Lease {
    written(&Lease::new(Lease::blank("job")), &text(1, 1, 0))
}

fn taken_by(lease: &Lease, holder: &str) -> Lease {
    let mut next = Value::clone(&lease.0);
    next["spec"]["holderIdentity"] = holder.into();
    Lease::new(next)
}

fn read(lease: &Lease, seconds: u64) -> State {
    let date = NOW + seconds;
    wire::parse(&lease.text(Some(date), date * 1_000_000)).unwrap()
}

#[test]
fn client_go_sees_every_renewal_and_no_heartbeat_of_a_waiter() {
    let first = held();
    let record = format!(r#"["2001-09-09T01:46:40.000000Z",3,0,"{OWNER}"]"#);
    assert_eq!(first.fingerprint(), record);
    let transitions = |text: String| written(&first, &text).0["spec"]["leaseTransitions"].clone();
    assert_eq!(transitions(text(2, 2, 900)), 1);
    assert_eq!(transitions(text(2, 2, 1000)), 0);
    assert_eq!(written(&first, &text(2, 1, 1500)).fingerprint(), record);
}

#[test]
fn an_overwritten_holder_keeps_the_name_closed_until_its_time_is_over() {
    let cleared = taken_by(&held(), "");
    let member = read(&cleared, 3).entry.members.remove(0);
    assert_eq!((member.kept, member.mode), (true, Mode::Exclusive));
    assert!(read(&cleared, 4).entry.is_empty());
    assert_eq!(
        cleared.notifications(),
        [format!("leasehold1 again {WAITER}")]
    );
}

#[test]
fn a_foreign_holder_comes_first_and_its_record_is_left_alone() {
    let taken = taken_by(&held(), "controller-1");
    let state = read(&taken, 0);
    let holder = &state.entry.members[0];
    assert_eq!(holder.owner.host(), "controller-1");
    assert_eq!(holder.expires - WRITTEN, Duration::from_secs(3));
    let after = written(&taken, &wire::to_text(&state));
    assert_eq!(after.0["spec"], taken.0["spec"]);
    assert_eq!(after.0["metadata"]["labels"][NOTIFY], "0000000000002");
    assert_eq!(read(&after, 0), state);

    let mut renewed = Value::clone(&after.0);
    renewed["spec"]["renewTime"] = "2001-09-09T01:46:41.000000Z".into();
    let renewed = read(&Lease::new(renewed), 1);
    assert_eq!(renewed.entry.members[0].token, holder.token);
    assert_ne!(renewed.stamps[&holder.owner], state.stamps[&holder.owner]);
}

#[test]
fn the_servers_placeholder_managers_are_no_sign_of_a_restore() {
    for manager in ["before-first-apply", "ancient-changes", "velero"] {
        let mut lease = Value::clone(&held().0);
        lease["metadata"]["managedFields"][0]["manager"] = manager.into();
        let is_evicted = read(&Lease::new(lease), 0).entry.members[0].kept;
        assert_eq!(is_evicted, manager == "velero", "{manager}");
    }
}
