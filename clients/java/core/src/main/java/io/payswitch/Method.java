package io.payswitch;

/**
 * How the payer pays. {@code MICROPAY} is a barcode payment, and {@code BANK} an account transfer.
 */
public enum Method {
  // In the order of their numbers on the wire.
  WALLET,
  CARD,
  BANK,
  MICROPAY,
  QR_CODE
}
