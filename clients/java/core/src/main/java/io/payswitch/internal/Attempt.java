package io.payswitch.internal;

import java.util.List;

/** One transmission of a request. */
public final class Attempt {
  public Request request;
  public List<Auth> signatures;

  /** The transport must complete the attempt within this time. */
  public long timeoutMs;

  /** How long the server may wait for an outcome. */
  public long waitMs;

  public boolean longPoll;

  /** Whether the request was sent before, which exempts it from throttling. */
  public boolean retry;

  /** The previous reply's {@link Reply#failedServer}. */
  public int avoidServer;

  /** How many replies in a row have named a server to avoid. */
  public int failovers;
}
