package io.payswitch.internal;

import com.google.gson.annotations.SerializedName;
import java.util.List;
import java.util.Map;

/**
 * A decoded payment, refund, share, link, list or event, with the HTTP API's names. Absent is null
 * or 0.
 */
public final class Snapshot {
  public String state;
  public String reason;

  @SerializedName("final")
  public boolean isFinal;

  public boolean replayed;
  public String mchId;
  public String outTradeNo;
  public String outRefundNo;
  public String outShareNo;
  public String transactionId;
  public long amount;
  public String currency;
  public Long payerAmount;
  public String wallet;
  public Long refunded;
  public long refunding;

  @SerializedName(value = "finished_at", alternate = "at")
  public long finishedAt;

  public int channel;
  public String channelRef;
  public String retryAdvice;
  public OfferFields offer;
  public long executesBy;
  public String advice;

  // Agreements.
  public String agreementNo;
  public String nextDate;
  public String signingId;
  public String signScene;
  public String account;
  public String code;

  // Portal sessions.
  public long expiresMs;

  // Links and events.
  public String id;
  public Map<String, String> tags;
  public String url;
  public String user;
  public String subject;
  public long timeExpire;
  public Snapshot payment;
  public long sequence;
  public String refundState;
  public String linkId;
  public String codeId;
  public String origin;

  // Lists and their records.
  public List<Snapshot> lines;
  public String next;
  public long asOf;
  public long deletedBefore;
  public boolean tagsMissing;
  public String kind;
  public int ordinal;
  public long createdAt;
  public String method;
  public long moved;
  public long net;

  /** A decoded offer. */
  public record OfferFields(String kindName, long until, String data, String wallet) {}
}
