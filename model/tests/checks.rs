//! The quick form of what `cargo xtask model` does at length.

use leasehold_model::{
    checks::{
        Effort, Report, claim, crash, edits, epoch, explore, hand_off, losses, register, sequence,
        timed, tokens,
    },
    lifecycle::Lifecycles,
};

fn none_complains(reports: Vec<Report>) {
    assert!(!reports.is_empty());
    for report in reports {
        assert!(report.complaints.is_empty(), "{report}");
    }
}

#[test]
fn the_lifecycle_keeps_its_rules() {
    let report = explore("lifecycle", Lifecycles::new(2), &[], Effort::Full);
    assert!(report.exhausted && report.complaints.is_empty(), "{report}");
}

#[test]
fn the_lifecycle_matches_its_diagram() {
    let model = Lifecycles::new(1);
    explore("lifecycle", model.clone(), &[], Effort::Full);
    let diagram = format!("```mermaid\n{}```", model.diagram());
    let page = include_str!("../../ARCHITECTURE.md");
    assert!(page.contains(&diagram), "ARCHITECTURE.md needs:\n{diagram}");
}

#[test]
fn fencing_tokens_are_unique_and_in_order() {
    none_complains(tokens::hold(Effort::Quick));
}

#[test]
#[ignore = "soak"]
fn each_broken_rule_about_tokens_is_found_out() {
    none_complains(tokens::found_broken(Effort::Quick));
}

#[test]
fn validity_never_overlaps() {
    none_complains(timed::hold(Effort::Quick));
}

#[test]
#[ignore = "soak"]
fn each_missing_assumption_about_time_is_found_out() {
    none_complains(timed::found_broken(Effort::Quick));
}

#[test]
fn fencing_tokens_rise_wherever_clocks_are_inside_what_is_allowed() {
    none_complains(losses::hold(Effort::Quick));
}

#[test]
fn each_missing_assumption_about_lost_counters_is_found_out() {
    none_complains(losses::found_broken(Effort::Quick));
}

#[test]
fn a_holder_keeps_its_lock_through_a_rollback() {
    none_complains(crash::hold(Effort::Quick));
}

#[test]
fn each_broken_rule_of_the_grace_period_is_caught() {
    none_complains(crash::found_broken(Effort::Quick));
}

#[test]
fn validity_never_overlaps_where_clients_do_the_store_s_part() {
    none_complains(register::hold(Effort::Quick));
}

#[test]
#[ignore = "soak"]
fn each_broken_rule_of_the_register_is_found_out() {
    none_complains(register::found_broken(Effort::Quick));
}

#[test]
fn edits_serve_every_waiter_once() {
    none_complains(edits::hold(Effort::Quick));
}

#[test]
fn each_missing_condition_of_an_edit_is_caught() {
    none_complains(edits::found_broken(Effort::Quick));
}

#[test]
fn fencing_tokens_rise_across_batches_and_lost_commits() {
    none_complains(sequence::hold(Effort::Quick));
}

#[test]
fn each_broken_rule_of_the_sequence_is_caught() {
    none_complains(sequence::found_broken(Effort::Quick));
}

#[test]
fn a_guard_that_starts_early_ends_before_its_lease() {
    none_complains(hand_off::hold(Effort::Quick));
}

#[test]
fn each_broken_rule_of_the_early_start_is_caught() {
    none_complains(hand_off::found_broken(Effort::Quick));
}

#[test]
fn a_one_round_trip_acquire_is_safe_with_late_requests() {
    none_complains(claim::hold(Effort::Quick));
}

#[test]
fn each_broken_rule_of_the_one_round_trip_acquire_is_caught() {
    none_complains(claim::found_broken(Effort::Quick));
}

#[test]
fn fencing_tokens_rise_through_failovers_and_restores_within_the_skew_bound() {
    none_complains(epoch::hold(Effort::Quick));
}

#[test]
fn relying_on_the_clock_and_each_broken_rule_of_the_epoch_are_caught() {
    none_complains(epoch::found_broken(Effort::Quick));
}

#[test]
#[ignore = "soak"]
fn the_sql_stores_hold_in_longer_runs() {
    none_complains(claim::hold(Effort::Full));
    none_complains(epoch::hold(Effort::Full));
}
