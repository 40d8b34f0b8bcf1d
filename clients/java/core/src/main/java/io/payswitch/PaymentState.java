package io.payswitch;

/** The state of a payment. Deliver only when it is {@code PAID}. */
public enum PaymentState {
  PROCESSING,
  WAIT_PAYER,
  AUTHORISED,
  MANUAL,
  PAID,
  FAILED,
  CLOSED,
  /** A state that is newer than this client. */
  UNKNOWN
}
