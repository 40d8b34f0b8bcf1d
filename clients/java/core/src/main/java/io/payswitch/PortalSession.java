package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.Instant;

/** The way into a session of the merchant portal. */
public final class PortalSession {
  private final Snapshot data;

  PortalSession(Snapshot data) {
    this.data = data;
  }

  /** Builds a result for your tests from a response of the HTTP API. Fields may be omitted. */
  public static PortalSession fromJson(String json) {
    return new PortalSession(Values.JSON.fromJson(json, Snapshot.class));
  }

  /** Returns where to redirect the browser at once. It is a secret, so do not log it. */
  public String getUrl() {
    return data.url;
  }

  /** Returns the user as recorded: a name of more than 25 characters is shortened. */
  public String getUser() {
    return data.user;
  }

  /** Returns when the URL expires. A session that it has opened lasts longer. */
  public Instant getExpires() {
    return Instant.ofEpochMilli(data.expiresMs);
  }
}
