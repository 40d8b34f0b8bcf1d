package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** Part of a list. Lists can lag, so a missing record is no reason to charge again. */
public final class Page {
  private final Snapshot data;
  private final List<Line> lines;

  Page(Snapshot data) {
    this.data = data;
    lines = data.lines == null ? List.of() : data.lines.stream().map(Line::new).toList();
  }

  /** Builds a result for your tests from a response of the HTTP API. Fields may be omitted. */
  public static Page fromJson(String json) {
    return new Page(Values.JSON.fromJson(json, Snapshot.class));
  }

  /** Returns the records. There can be none before the list ends. */
  public List<Line> getLines() {
    return lines;
  }

  /** Returns the next page's filter {@code after}. Only its absence ends the list. */
  public Optional<String> getNext() {
    return Optional.ofNullable(data.next);
  }

  /** Returns the time before which no further record will appear. */
  public Optional<Instant> getAsOf() {
    return Values.time(data.asOf);
  }

  /** Returns the end of the deleted days, if the range includes any. */
  public Optional<Instant> getDeletedBefore() {
    return Values.time(data.deletedBefore);
  }

  /** Returns whether the search met records whose tags are unknown. */
  public boolean isTagsMissing() {
    return data.tagsMissing;
  }

  /** A record of the books. Its transaction ID and ordinal identify it. */
  public static final class Line extends Transaction {
    private Line(Snapshot data) {
      super(data);
      data.isFinal = data.finishedAt != 0;
    }

    /** Returns a kind such as {@code payment}, {@code refund} or {@code share}. */
    public String getKind() {
      return data.kind;
    }

    public String getTransactionId() {
      return data.transactionId;
    }

    public int getOrdinal() {
      return data.ordinal;
    }

    public Instant getCreatedAt() {
      return Instant.ofEpochMilli(data.createdAt);
    }

    /** Returns the ID of a refund or share. */
    public Optional<String> getOutRefundNo() {
      return Optional.ofNullable(data.outRefundNo);
    }

    public String getMethodName() {
      return data.method;
    }

    /** Returns what the provider moved, which is less than the amount after a partial capture. */
    public long getMoved() {
      return data.moved;
    }

    /** Returns the effect on revenue, which is negative for a refund. */
    public long getNet() {
      return data.net;
    }

    public int getChannel() {
      return data.channel;
    }

    /** Returns the payment's tags, unless they are unknown. */
    public Optional<Map<String, String>> getTags() {
      return Optional.ofNullable(data.tags).map(Collections::unmodifiableMap);
    }
  }
}
