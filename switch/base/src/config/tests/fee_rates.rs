use super::{parse, valid_file};

const RATE: &str = "\n[[fees]]\nservice = 'wechatpay'\naccount = '1900000109'\nfrom = '2027-01-01'\npercent = '0.6'\n";

#[test]
fn a_rate_that_cannot_apply_or_is_ambiguous_is_rejected() {
    let good = valid_file();
    let with = |rates: &str| parse(&format!("{good}{rates}")).map(|config| config.fees.len());
    assert_eq!(with(&format!("{RATE}{RATE}channels = [1]\nmin = 1\nmax = 1")), Ok(2));
    for (rates, key) in [
        (RATE.replace("wechatpay", "iso8583"), "fees[0].service"),
        (RATE.replace("1900000109", "shop 7"), "fees[0].account"),
        (format!("{RATE}min = 2\nmax = 1"), "fees[0].min"),
        (format!("{RATE}channels = [9]"), "fees[0].channels"),
        (RATE.repeat(2), "fees[1].from"),
    ] {
        let error = with(&rates).unwrap_err();
        assert!(error.contains(key), "{key}: {error}");
    }
    for percent in ["-1", "101", "0.6%", ""] {
        assert!(with(&RATE.replace("0.6", percent)).is_err(), "{percent}");
    }
}

#[test]
fn csv_bills_cover_each_payment_at_most_once() {
    let bill = "\n[[bills]]\nname = 'a'\nchannels = [1]\naccount = 'M/1'\ncurrencies = ['EUR']\n\
                from = '2027-01-01'\nclearing_days = 2\n";
    let rate = RATE.replace("wechatpay", "csv").replace("1900000109", "aEUR");
    let with = |old: &str, new: &str| {
        let second = bill.replace("'a'", "'b'").replace("M/1", "M/10") + &rate;
        parse(&format!("{}{bill}{}", valid_file(), second.replace(old, new))).map(drop)
    };
    assert_eq!(with("", ""), Ok(()));
    assert_eq!(with("= 2", "= 2\ntime_zone = 'Europe/Berlin'"), Ok(()));
    for (old, new, key) in [
        ("M/10", "M", "bills[1].name"),
        ("'b'", "'a'", "bills[1].name"),
        ("'b'", "'../b'", "bills[1].name"),
        ("[1]", "[9]", "bills[1].channels"),
        ("[1]", "[1, 1]", "bills[1].channels"),
        ("'EUR'", "'eur'", "bills[1].currencies"),
        ("= 2", "= 15", "bills[1].clearing_days"),
        ("= 2", "= 2\ntime_zone = 'Europe/Nowhere'", "time_zone"),
        ("aEUR", "aUSD", "fees[0].account"),
    ] {
        let error = with(old, new).unwrap_err();
        assert!(error.contains(key), "{key}: {error}");
    }
}
