//! The process tests of a plain `cargo test`: one for each guarantee and feature in the README.
//!
//! Each runs one test of the target `it`, where it shares its fixtures with the rest of its subject.

use std::process::Command;
use std::sync::LazyLock;

static PROGRAM: LazyLock<String> = LazyLock::new(|| {
    let messages = tests::cargo(&["test", "--test=it", "--no-run"]);
    let artifact = messages.iter().find(|it| it["target"]["name"] == "it").expect("it was built");
    artifact["executable"].as_str().expect("a path").to_owned()
});

fn run(test: &str) {
    let mut command = Command::new(&*PROGRAM);
    command.args(["--exact", test]).env("PAYSWITCH_TEST_PROGRAMS", tests::binaries());
    let output = tests::done(&command.output().unwrap());
    assert!(output.contains("ok. 1 passed"), "{test} is missing or ignored");
}

macro_rules! smoke {
    ($($subject:ident: $test:literal,)*) => {$(
        #[test]
        fn $subject() {
            run($test);
        }
    )*};
}

// `.ci/run` reads these lines, so as not to run their tests twice.
smoke! {
    // Guarantees.
    no_acknowledged_payment_is_lost: "cluster::a_site_dies_under_load_and_nothing_acknowledged_is_lost_or_paid_twice",
    a_response_waits_for_the_disk: "write_error::a_failed_write_ends_the_switch_and_nothing_unwritten_was_acknowledged",
    a_restart_keeps_responses: "restart::responses_survive_kill_9_and_a_channel_outage_ends_in_a_response",
    retries_charge_once: "http::a_hundred_equal_puts_are_one_payment_and_a_killed_site_changes_no_reported_result",
    every_site_takes_traffic: "cluster::any_site_responds_through_the_leader_and_names_it",
    refunds_never_exceed_the_payment: "payments::a_payment_is_paid_queried_refunded_and_explained",
    a_timeout_is_no_decline: "restart::a_pay_in_doubt_is_resolved_after_the_restart_of_everything",
    two_operators_decide: "captures::a_wrong_decision_about_a_booked_capture_returns_to_operators",
    limits_survive_a_failover: "cluster::limits_hold_across_a_failover",
    overload_is_rejected_early: "overload::excess_requests_are_rejected_with_a_code_and_nothing_admitted_is_lost",
    // Providers and payments.
    qr_code: "orders::an_order_is_paid_by_what_the_payer_is_shown_or_not_at_all",
    barcode: "code_payments::a_barcode_is_charged_queried_and_refunded",
    in_app: "orders::an_application_gets_parameters_that_its_wallet_verifies",
    jsapi: "orders::a_page_inside_wechat_gets_parameters_that_the_wallet_verifies",
    h5: "orders::a_page_outside_wechat_gets_an_address_to_open",
    wechat_pay_v2: "wechatpay::v2::a_merchant_and_a_partner_charge_over_v2_and_refund_over_v3",
    alipay: "alipay::a_new_certificate_is_downloaded_and_a_mini_program_is_paid_by_a_callback_in_gbk",
    unionpay: "trial::unionpay_passes_and_each_mistake_is_named",
    recurring: "bills::platform::an_authorisation_code_is_exchanged_once_despite_mistakes_and_approval",
    card_with_later_capture: "captures::an_operator_captures_or_voids_under_their_name",
    profit_sharing: "code_payments::shares::a_payment_is_shared_finished_and_refunded",
    http_api: "http::payments_are_made_queried_refunded_and_reversed",
    quic_api: "client::the_client_does_everything_and_goes_on_after_kill_9",
    signed_webhooks: "stored_webhooks::a_webhook_is_set_retried_rotated_moved_and_removed",
    // Checkout and routing.
    payment_links: "checkout::links::a_recorded_link_keeps_its_terms",
    printed_codes: "checkout::events::subscribers_and_webhooks_learn_what_was_paid_for",
    store_page: "stores::a_stores_total_equals_the_books_after_its_site_is_killed",
    routing: "channels::routes::operators_steer_payments_between_wallets_and_unroutable_ones_are_rejected",
    the_busiest_merchant_is_rejected_first: "capacity::a_full_channel_rejects_the_busy_merchant_before_logging_and_serves_the_others",
    // Back office.
    console: "console_access::one_setting_enables_the_host_its_passkeys_and_its_link",
    reconciliation: "bills::bills_are_downloaded_and_every_planted_difference_is_found",
    risk_rules: "risk::a_rule_observes_then_freezes_and_only_an_operator_releases",
    parquet_files: "books::commands::a_site_and_its_directory_give_the_same_results",
    // Operations.
    containers: "containers::a_site_without_a_majority_is_alive_but_not_ready",
    rolling_restart: "cluster::a_rolling_restart_and_a_stopped_process_fail_no_request",
    upgrade: "released::sets::released_sets_windows_and_bills_continue_from_their_log",
    backup: "backup::a_cluster_is_rebuilt_from_a_followers_backup_and_other_sites_join",
    off_site_backup: "released::restore::a_released_off_site_backup_is_restored_with_its_tails",
    two_cities: "cities::an_old_majority_stops_before_it_serves_and_keeps_its_log",
}
