//! The numeric currency codes of ISO 4217.

/// Returns a currency's numeric code.
pub fn currency_number(currency: &str) -> Option<u16> {
    all().find(|(letters, _)| *letters == currency).map(|(_, number)| number)
}

/// Returns the currency with this numeric code.
pub(super) fn currency_of(number: u16) -> Option<&'static str> {
    all().find(|(_, known)| *known == number).map(|(letters, _)| letters)
}

fn all() -> impl Iterator<Item = (&'static str, u16)> {
    NUMBERS.split_whitespace().filter_map(|it| Some((&it[..3], it[3..].parse().ok()?)))
}

const NUMBERS: &str = "
    AED784 AFN971 ALL008 AMD051 AOA973 ARS032 AUD036 AWG533 AZN944 BAM977 BBD052 BDT050 BHD048
    BIF108 BMD060 BND096 BOB068 BOV984 BRL986 BSD044 BTN064 BWP072 BYN933 BZD084 CAD124 CDF976
    CHE947 CHF756 CHW948 CLF990 CLP152 CNY156 COP170 COU970 CRC188 CUP192 CVE132 CZK203 DJF262
    DKK208 DOP214 DZD012 EGP818 ERN232 ETB230 EUR978 FJD242 FKP238 GBP826 GEL981 GHS936 GIP292
    GMD270 GNF324 GTQ320 GYD328 HKD344 HNL340 HTG332 HUF348 IDR360 ILS376 INR356 IQD368 IRR364
    ISK352 JMD388 JOD400 JPY392 KES404 KGS417 KHR116 KMF174 KPW408 KRW410 KWD414 KYD136 KZT398
    LAK418 LBP422 LKR144 LRD430 LSL426 LYD434 MAD504 MDL498 MGA969 MKD807 MMK104 MNT496 MOP446
    MRU929 MUR480 MVR462 MWK454 MXN484 MXV979 MYR458 MZN943 NAD516 NGN566 NIO558 NOK578 NPR524
    NZD554 OMR512 PAB590 PEN604 PGK598 PHP608 PKR586 PLN985 PYG600 QAR634 RON946 RSD941 RUB643
    RWF646 SAR682 SBD090 SCR690 SDG938 SEK752 SGD702 SHP654 SLE925 SOS706 SRD968 SSP728 STN930
    SVC222 SYP760 SZL748 THB764 TJS972 TMT934 TND788 TOP776 TRY949 TTD780 TWD901 TZS834 UAH980
    UGX800 USD840 USN997 UYI940 UYU858 UYW927 UZS860 VED926 VES928 VND704 VUV548 WST882 XAD396
    XAF950 XCD951 XCG532 XOF952 XPF953 YER886 ZAR710 ZMW967 ZWG924";

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::money::Currency;

    #[test]
    fn every_accepted_currency_has_its_own_number() {
        let letters = |n: u32| [676, 26, 1].map(|unit| b'A' + (n / unit % 26) as u8);
        let all = (0..26_u32.pow(3)).filter_map(|n| Currency::new(letters(n)));
        for currency in all.filter(|it| it.exponent().is_some()) {
            assert_eq!(
                currency_number(currency.as_str()).and_then(currency_of),
                Some(currency.as_str())
            );
        }
    }
}
