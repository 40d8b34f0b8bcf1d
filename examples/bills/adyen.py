"""Usage: adyen.py DAY REPORT.csv... > BILL.csv

Converts the settlement details reports that Adyen paid out on DAY, in one currency, to a CSV bill.
Your bridge must send `charge_no` as a payment's `reference`, and `refund_no` as a refund's.
Format: https://docs.adyen.com/reporting/settlement-detail-report
"""

import csv
import re
import sys
from collections.abc import Iterator, Mapping
from datetime import date
from decimal import Decimal
from typing import NamedTuple

# ISO 4217. Add your currencies.
DECIMALS = {"CNY": 2, "EUR": 2, "GBP": 2, "HKD": 2, "JPY": 0, "KWD": 3, "SGD": 2, "USD": 2}
# Journal types. Any other, such as RefundedReversed, needs a person's review.
COSTS = {"Fee", "InvoiceDeduction", "MiscCosts", "PaymentCost", "AuthorisationSchemeFee"}
DISPUTES = {"Chargeback", "SecondChargeback", "ChargebackReversed"}
TRANSFERS = {"MerchantPayout", "Balancetransfer", "DepositCorrection", "BankInstructionReturned"}


class Entry(NamedTuple):
    kind: str
    id: str
    reference: str
    amount: int
    currency: str
    fee: int


def minor_units(text: str, currency: str) -> int:
    if currency not in DECIMALS:
        raise ValueError(f"add the currency {currency!r} to DECIMALS")
    if re.fullmatch(r"(-?\d{1,15}(\.\d{1,9})?)?", text):
        units = Decimal(text or 0).scaleb(DECIMALS[currency])
        if units == int(units):
            return int(units)
    raise ValueError(f"{text!r} is not an amount of {currency}")


def convert(row: Mapping[str, str]) -> Entry:
    journal, currency = row["Type"], row["Net Currency"]
    charge_no, reference = row["Merchant Reference"], row["Psp Reference"]

    def amount(column: str) -> int:
        return minor_units(row[column], currency)

    net = amount("Net Credit (NC)") - amount("Net Debit (NC)")
    if journal in COSTS:
        return Entry("other", charge_no, reference, 0, currency, -net)
    if journal not in {"Settled", "Refunded", *DISPUTES}:
        raise ValueError(f"unsupported type {journal!r}; review the row, and remove it")
    if row["Gross Currency"] != currency:
        raise ValueError("currency conversion is not supported")
    gross = amount("Gross Credit (GC)") - amount("Gross Debit (GC)")
    # This covers both a blended commission and its itemised parts.
    fee = gross - net
    if journal == "Settled":
        return Entry("charge", charge_no, reference, gross, currency, fee)
    if journal == "Refunded":
        # A reversal has no refund ID.
        sent_id = row["Modification Merchant Reference"] or charge_no
        return Entry("refund", sent_id, row["Modification Reference"], -gross, currency, fee)
    # Reconciliation leaves out disputed amounts.
    return Entry("other", charge_no, reference, 0, currency, fee)


def read(path: str) -> Iterator[Entry]:
    with open(path, encoding="utf-8-sig", newline="") as file:
        rows = csv.DictReader(file, strict=True)
        try:
            if "Net Currency" not in (rows.fieldnames or []):
                raise ValueError("not a settlement details report")
            for row in rows:
                if None in row or None in row.values():
                    raise ValueError("the row and the header differ in length")
                if row["Type"] not in TRANSFERS:
                    yield convert(row)
        except KeyError as column:
            raise ValueError(f"{path}: the column {column} is missing") from None
        except (ValueError, csv.Error) as error:
            raise ValueError(f"{path}:{rows.line_num}: {error}") from None


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    try:
        # "Creation Date" is the time of the capture, which can be days before it clears.
        day = date.fromisoformat(sys.argv[1])
        # Read everything first, so that an error leaves no partial bill.
        entries = [entry for path in sys.argv[2:] for entry in read(path)]
    except (OSError, ValueError) as error:
        sys.exit(str(error))
    bill = csv.writer(sys.stdout, lineterminator="\n")
    bill.writerow([*Entry._fields, "time"])
    bill.writerows([*entry, day] for entry in entries)


if __name__ == "__main__":
    main()
