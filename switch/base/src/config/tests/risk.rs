use super::*;
use crate::risk::Rules;

fn with(lines: &str) -> Result<Config, String> {
    parse(&format!("{}\n[risk]\n{lines}\n", valid_file()))
}

#[test]
fn wrong_rules_are_named() {
    for (lines, expected) in [
        ("device.mode = \"freeze\"", "risk.device.mode: \"freeze\"; allowed: off, observe or"),
        ("cards.mode = \"freeze\"", "risk.cards.mode: \"freeze\"; allowed: off, observe or"),
        ("device.merchants = 9", "risk.device.merchants: 9; allowed: 1 to 8"),
        ("addresses.networks = 65", "risk.addresses.networks: 65; allowed: 2 to 64"),
        ("takings.percent = 100", "risk.takings.percent: 100; allowed: 101 to"),
        ("takings.days_min = 29", "risk.takings.days_min: 29; allowed: 1 to 28"),
        ("takings.mode = \"block\"", "unknown variant `block`"),
        ("takings.per_cent = 300", "unknown field `per_cent`"),
        ("takings.except = [\"店\"]", "\"店\"; allowed: 1 to 32 letters"),
        ("night.hours = [6, 6]", "risk.night.hours: [6, 6]; allowed: two different"),
        ("night.hours = [0, 6, 9]", "invalid length 3"),
        ("night.small = { RMB = 5 }", "risk.night.small.RMB: not an ISO 4217"),
        ("night.small = { cny = 5 }", "\"cny\"; allowed: three capital letters"),
        ("night.small = { CNY = 0 }", "risk.night.small.CNY: 0; allowed: 1 to"),
        ("freezes_per_hour_max = 0", "risk.freezes_per_hour_max: 0; allowed: 1 to"),
    ] {
        let error = with(lines).unwrap_err();
        assert!(error.contains(expected), "{lines}: {error}");
    }
}

#[test]
fn risk_rules_and_address_logging_need_books() {
    let config = Config { books: None, ..with("").unwrap() };
    assert_eq!((config.risk_rules(), config.routing().logs_addresses), (None, false));
    let mut problems = Vec::new();
    crate::config::risk::check(&config, &mut problems);
    assert!(problems[0].to_string().starts_with("risk: needs [books]"));
}

#[test]
fn a_reload_takes_the_rules_and_needs_no_restart() {
    let text = valid_file();
    let running = parse(&text).unwrap();
    let fresh = parse(&(text + "[risk.addresses]\nmode = \"off\"")).unwrap();
    assert_eq!(running.risk_rules(), Some(Rules::default()));
    let reloaded = running.with_routes_of(&fresh).unwrap();
    assert!(running.routing().logs_addresses && !reloaded.routing().logs_addresses);
    assert_ne!(reloaded.risk_rules().unwrap().digest(), Rules::default().digest());
    assert!(running.fixed_keys.changed(&fresh.fixed_keys).is_empty());
}
