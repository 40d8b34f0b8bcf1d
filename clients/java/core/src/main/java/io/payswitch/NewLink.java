package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.Instant;

/** A created payment link. After a retry, it may already be paid or cancelled. */
public final class NewLink {
  private final Snapshot data;

  NewLink(Snapshot data) {
    this.data = data;
  }

  /** Returns where to redirect the payer. */
  public String getUrl() {
    return data.url;
  }

  public Instant getTimeExpire() {
    return Instant.ofEpochMilli(data.timeExpire);
  }
}
