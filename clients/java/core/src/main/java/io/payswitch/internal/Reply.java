package io.payswitch.internal;

import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The result of one attempt. */
public final class Reply {
  /** Whether and how to retry. */
  public enum Again {
    SAME,
    SIGNED_ANEW,
    ASK_FIRST,
    NEVER
  }

  /** The result if the request was executed, otherwise null. */
  public Snapshot value;

  /** The error code; null without a readable response. */
  public String code;

  public String detail;
  public String field;
  public Throwable cause;
  public Snapshot payment;
  public Snapshot existing;
  public Again again = Again.SAME;
  public long retryAfterMs;

  /** False only with proof that this attempt had no effect. */
  public boolean inDoubt = true;

  /** False only with proof that no complete request left this process. */
  public boolean sent = true;

  /** The server, counted from 1, that a retry should avoid; 0 for none. */
  public int failedServer;

  /** The request may have arrived, and no usable response did. */
  public static Reply unanswered(String detail, Throwable cause) {
    var reply = new Reply();
    reply.detail = detail;
    reply.cause = cause;
    return reply;
  }

  /** The request did not leave this process. */
  public static Reply unsent(String code, Again again, String detail, Throwable cause) {
    Reply reply = unanswered(detail, cause);
    reply.code = code;
    reply.again = again;
    reply.inDoubt = false;
    reply.sent = false;
    return reply;
  }

  /** The request was not sent, because the client is closed. */
  public static Reply closed() {
    return unsent("NO_SITE", Again.NEVER, "the client is closed", null);
  }

  @Override
  public String toString() {
    boolean repeated = detail != null && detail.startsWith(field + ": ");
    return Stream.of(code, repeated ? null : field, detail)
        .filter(Objects::nonNull)
        .collect(Collectors.joining(": "));
  }
}
