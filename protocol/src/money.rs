//! Money: integer minor units and ISO 4217 currency codes, nothing else.

/// An amount in minor units (cents, fen), always positive: parsed once, then
/// trusted. Upper bound 10^15 so that sums of many amounts cannot overflow.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Amount(i64);

impl Amount {
    /// Largest amount of one payment or refund, in minor units.
    pub const MAX: i64 = 1_000_000_000_000_000;

    /// `None` unless `1 <= minor <= MAX`.
    pub fn new(minor: i64) -> Option<Self> {
        (1..=Self::MAX).contains(&minor).then_some(Self(minor))
    }

    /// Minor units.
    pub fn minor(self) -> i64 {
        self.0
    }
}

/// An ISO 4217 alphabetic code, three upper-case letters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Currency([u8; 3]);

impl Currency {
    /// `None` unless the three bytes are upper-case ASCII letters.
    pub fn new(code: [u8; 3]) -> Option<Self> {
        code.iter().all(u8::is_ascii_uppercase).then_some(Self(code))
    }

    /// The three letters.
    pub fn bytes(self) -> [u8; 3] {
        self.0
    }

    /// Returns the number of decimals by ISO 4217: 2 for CNY, 3 for KWD. `None` if the code is
    /// unknown or has no minor units (gold, test codes). Use it to validate new requests and
    /// settings, never stored data: the list changes.
    pub fn exponent(self) -> Option<u8> {
        DECIMALS[index(self.0)].checked_sub(b'0')
    }

    /// Formats an amount in minor units, such as `12.34 CNY`. If the standard defines no minor
    /// units, the amount is not scaled.
    pub fn display(self, minor: i64) -> impl std::fmt::Display {
        Money { currency: self, minor }
    }

    /// As [`Self::display`], without the code.
    pub fn decimal(self, minor: i64) -> impl std::fmt::Display {
        Decimal { decimals: self.exponent().unwrap_or(0).into(), minor }
    }

    /// The three letters as text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("")
    }
}

impl std::fmt::Debug for Currency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::fmt::Display for Currency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

struct Money {
    currency: Currency,
    minor: i64,
}

impl std::fmt::Display for Money {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { currency, minor } = *self;
        match currency.exponent() {
            Some(_) => write!(f, "{} {currency}", currency.decimal(minor)),
            None => write!(f, "{minor} minor units of {currency}"),
        }
    }
}

struct Decimal {
    decimals: usize,
    minor: i64,
}

impl std::fmt::Display for Decimal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { decimals, minor } = *self;
        let (unit, amount) = (10_u64.pow(decimals as u32), minor.unsigned_abs());
        let sign = if minor < 0 { "-" } else { "" };
        let text = match decimals {
            0 => format!("{sign}{amount}"),
            _ => format!("{sign}{}.{:0decimals$}", amount / unit, amount % unit),
        };
        f.pad(&text)
    }
}

/// The digit that [`ISO_4217`] gives each code, else 0. A direct table, as every payment reads it.
static DECIMALS: [u8; 26 * 26 * 26] = {
    let (mut table, mut list) = ([0; _], ISO_4217);
    while let [a, b, c, decimals, _, rest @ ..] = list {
        table[index([*a, *b, *c])] = *decimals;
        list = rest;
    }
    table
};

/// Returns the index of a currency code in [`DECIMALS`].
const fn index([a, b, c]: [u8; 3]) -> usize {
    ((a - b'A') as usize * 26 + (b - b'A') as usize) * 26 + (c - b'A') as usize
}

/// Codes with their decimals, in order: ISO 4217 list one as published on 2026-01-01 by
/// SIX, the standard's maintenance agency. Entries without minor units are left out.
#[rustfmt::skip]
const ISO_4217: &[u8] = b"\
    AED2 AFN2 ALL2 AMD2 AOA2 ARS2 AUD2 AWG2 AZN2 BAM2 BBD2 BDT2 BHD3 BIF0 BMD2 BND2 \
    BOB2 BOV2 BRL2 BSD2 BTN2 BWP2 BYN2 BZD2 CAD2 CDF2 CHE2 CHF2 CHW2 CLF4 CLP0 CNY2 \
    COP2 COU2 CRC2 CUP2 CVE2 CZK2 DJF0 DKK2 DOP2 DZD2 EGP2 ERN2 ETB2 EUR2 FJD2 FKP2 \
    GBP2 GEL2 GHS2 GIP2 GMD2 GNF0 GTQ2 GYD2 HKD2 HNL2 HTG2 HUF2 IDR2 ILS2 INR2 IQD3 \
    IRR2 ISK0 JMD2 JOD3 JPY0 KES2 KGS2 KHR2 KMF0 KPW2 KRW0 KWD3 KYD2 KZT2 LAK2 LBP2 \
    LKR2 LRD2 LSL2 LYD3 MAD2 MDL2 MGA2 MKD2 MMK2 MNT2 MOP2 MRU2 MUR2 MVR2 MWK2 MXN2 \
    MXV2 MYR2 MZN2 NAD2 NGN2 NIO2 NOK2 NPR2 NZD2 OMR3 PAB2 PEN2 PGK2 PHP2 PKR2 PLN2 \
    PYG0 QAR2 RON2 RSD2 RUB2 RWF0 SAR2 SBD2 SCR2 SDG2 SEK2 SGD2 SHP2 SLE2 SOS2 SRD2 \
    SSP2 STN2 SVC2 SYP2 SZL2 THB2 TJS2 TMT2 TND3 TOP2 TRY2 TTD2 TWD2 TZS2 UAH2 UGX0 \
    USD2 USN2 UYI0 UYU2 UYW4 UZS2 VED2 VES2 VND0 VUV0 WST2 XAD2 XAF0 XCD2 XCG2 XOF0 \
    XPF0 YER2 ZAR2 ZMW2 ZWG2 ";

#[cfg(test)]
mod tests {
    use super::*;

    fn exponent(code: &[u8; 3]) -> Option<u8> {
        Currency::new(*code).expect("letters").exponent()
    }

    #[test]
    fn currencies_have_the_decimals_of_the_standard() {
        assert_eq!((exponent(b"CNY"), exponent(b"JPY")), (Some(2), Some(0)));
        assert_eq!((exponent(b"KWD"), exponent(b"CLF")), (Some(3), Some(4)));
        assert_eq!((exponent(b"AED"), exponent(b"ZWG")), (Some(2), Some(2)), "first and last");
        for none in [b"XXX", b"XAU", b"XTS", b"CNX", b"AAA", b"ZZZ"] {
            assert_eq!(exponent(none), None);
        }
    }

    #[test]
    fn amounts_have_the_decimals_of_their_currency() {
        let shown =
            |code: &[u8; 3], minor| Currency::new(*code).unwrap().display(minor).to_string();
        assert_eq!(shown(b"CNY", 123_456), "1234.56 CNY");
        assert_eq!([shown(b"CNY", 5), shown(b"CNY", -105)], ["0.05 CNY", "-1.05 CNY"]);
        assert_eq!([shown(b"JPY", 70), shown(b"KWD", 70)], ["70 JPY", "0.070 KWD"]);
        assert_eq!(shown(b"XXX", 70), "70 minor units of XXX");
        let most = Currency::new(*b"CLF").unwrap().decimal(i64::MIN).to_string();
        assert_eq!(most, "-922337203685477.5808");
    }

    #[test]
    fn every_entry_of_the_list_is_found() {
        let (list, rest) = ISO_4217.as_chunks::<5>();
        assert!(rest.is_empty() && list.is_sorted());
        for [a, b, c, decimals, space] in list {
            assert_eq!((exponent(&[*a, *b, *c]), *space), (Some(decimals - b'0'), b' '));
        }
        assert_eq!(list.len(), 165);
    }
}
