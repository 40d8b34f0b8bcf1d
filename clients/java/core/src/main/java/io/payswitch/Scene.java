package io.payswitch;

/** Where the payer pays. */
public enum Scene {
  // In the order of their numbers on the wire.
  POS,
  WEB,
  APP,
  UNATTENDED,
  RECURRING
}
