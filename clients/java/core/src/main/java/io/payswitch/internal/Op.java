package io.payswitch.internal;

/** The operations. Their lower-case names are the signed field {@code op}. */
public enum Op {
  PAY,
  AUTHORISE,
  CAPTURE,
  QUERY,
  CLOSE,
  REVERSE,
  REFUND,
  QUERY_REFUND,
  SHARE,
  QUERY_SHARE,
  LINK,
  QUERY_LINK,
  CLOSE_LINK,
  LIST,
  LIST_REFUNDS,
  QUERY_AGREEMENT,
  CANCEL_AGREEMENT,
  AGREEMENT_NOTICE,
  OFFER_SIGNING,
  QUERY_SIGNING,
  CANCEL_SIGNING,
  SIGNING_NOTICE,
  PORTAL_SESSION;

  public boolean isQuery() {
    return switch (this) {
      case QUERY, QUERY_REFUND, QUERY_SHARE, QUERY_LINK, QUERY_AGREEMENT, QUERY_SIGNING -> true;
      case OFFER_SIGNING, PORTAL_SESSION -> true;
      default -> isList();
    };
  }

  /** Returns whether the operation has neither a frame nor a signature. */
  public boolean needsHttp() {
    return isLink() || isList() || isAgreement() || isSigning() || this == PORTAL_SESSION;
  }

  public boolean isList() {
    return this == LIST || this == LIST_REFUNDS;
  }

  public boolean isAgreement() {
    return this == QUERY_AGREEMENT || this == CANCEL_AGREEMENT || this == AGREEMENT_NOTICE;
  }

  /** Returns whether the operation concerns an agreement without a payment. */
  public boolean isSigning() {
    return this == OFFER_SIGNING
        || this == QUERY_SIGNING
        || this == CANCEL_SIGNING
        || this == SIGNING_NOTICE;
  }

  public boolean isLink() {
    return this == LINK || this == QUERY_LINK || this == CLOSE_LINK;
  }

  /** Returns whether the request has a payment's fields. */
  public boolean createsPayment() {
    return this == PAY || this == AUTHORISE;
  }
}
