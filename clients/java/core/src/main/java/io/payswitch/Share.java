package io.payswitch;

import io.payswitch.internal.Snapshot;

/** A share at the time of a response. The amount of a finish is 0. */
public final class Share extends Transaction {
  Share(Snapshot data) {
    super(data);
  }

  public RefundState getState() {
    return Values.constant(data.state, RefundState.UNKNOWN);
  }

  public String getOutShareNo() {
    return data.outShareNo;
  }
}
