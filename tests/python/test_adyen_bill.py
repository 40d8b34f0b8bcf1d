"""Runs examples/bills/adyen.py on made-up rows in the layout that Adyen documents."""

import subprocess
import sys
import unittest
from pathlib import Path

CONVERTER = Path(__file__).resolve().parents[2] / "examples/bills/adyen.py"
REPORT = """\
Company Account,Merchant Account,Psp Reference,Merchant Reference,Payment Method,Creation Date,\
TimeZone,Type,Modification Reference,Gross Currency,Gross Debit (GC),Gross Credit (GC),\
Exchange Rate,Net Currency,Net Debit (NC),Net Credit (NC),Commission (NC),Markup (NC),\
Scheme Fees (NC),Interchange (NC),Payment Method Variant,Modification Merchant Reference,\
Batch Number
Co,Shop,P1,C1,visa,2026-12-30 11:26:49,CET,Settled,M1,EUR,,19.99,1,EUR,,19.87,,0.04,0.01,0.07,,,4
Co,Shop,P1,C1,visa,2026-12-30 12:00:00,CET,Refunded,M2,EUR,2.50,,1,EUR,2.48,,-0.02,,,,,R1,4
Co,Shop,P2,C2,visa,2026-12-30 12:10:00,CET,Refunded,M3,EUR,1.00,,1,EUR,1.00,,,,,,,,4
Co,Shop,P3,C3,visa,2026-12-31 22:37:26,CET,Chargeback,M4,EUR,3.00,,1,EUR,10.5,,7.5,,,,,,4
Co,Shop,,,,2027-01-01 04:55:40,CET,Fee,Transaction Fees,,,,,EUR,1.46,,,,,,,,4
Co,Shop,,,,2027-01-01 04:55:40,CET,MerchantPayout,"batch 4, Shop",,,,,EUR,4.43,,,,,,,,4
"""
BILL = """\
kind,id,reference,amount,currency,fee,time
charge,C1,P1,1999,EUR,12,2027-01-01
refund,R1,M2,250,EUR,-2,2027-01-01
refund,C2,M3,100,EUR,0,2027-01-01
other,C3,P3,0,EUR,750,2027-01-01
other,,,0,EUR,146,2027-01-01
"""


def convert(report: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(CONVERTER), "2027-01-01", "/dev/stdin"]
    return subprocess.run(command, input=report, capture_output=True, encoding="utf-8", check=False)


class AdyenBill(unittest.TestCase):
    def test_a_report_becomes_a_bill(self) -> None:
        self.assertEqual(convert("\ufeff" + REPORT).stdout, BILL)
        self.assertIn(",19990,KWD,120,", convert(REPORT.replace("EUR", "KWD")).stdout)

    def test_an_error_leaves_no_partial_bill(self) -> None:
        for report, error in [
            ("", "not a settlement details report"),
            (REPORT[:-9], ":7: the row and the header differ"),
            (REPORT.replace("Chargeback", "RefundedReversed"), ":5: unsupported type"),
            (REPORT.replace("M2,EUR", "M2,USD"), ":3: currency conversion"),
            (REPORT.replace("2.50", '"2,50"'), "not an amount of EUR"),
            (REPORT.replace("EUR", "JPY"), "not an amount of JPY"),
            (REPORT.replace("EUR", "ISK"), "add the currency"),
            (REPORT.replace("Psp ", ""), "'Psp Reference' is missing"),
        ]:
            with self.subTest(error):
                run = convert(report)
                self.assertEqual((run.returncode, run.stdout), (1, ""))
                self.assertIn(error, run.stderr)


if __name__ == "__main__":
    unittest.main()
