package io.payswitch;

/** The state of a refund or share. */
public enum RefundState {
  PROCESSING,
  MANUAL,
  SUCCESS,
  FAILED,
  /** A state that is newer than this client. */
  UNKNOWN
}
