package io.payswitch.internal;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.net.InetAddress;
import java.time.Instant;
import java.util.Locale;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.IntPredicate;

/**
 * A request as the fields of its canonical form. The signature, the JSON and the frame are all
 * derived from these, so they cannot disagree.
 */
public final class Request {
  private static final long AMOUNT_MAX = 1_000_000_000_000_000L;
  private static final int TAGS_MAX = 12;
  private static final String FREE_RULE = " bytes of UTF-8, where %%, & and = count as three";

  public final Op op;

  /** Numbers as {@code Long} and text as {@code String}, without empty values and tags. */
  public final SortedMap<String, Object> fields = new TreeMap<>();

  /** Names and values as encoded by {@link Text}. */
  public final SortedMap<String, String> tags = new TreeMap<>();

  /** The address of the gateway's own caller, or null. It is not signed. */
  public InetAddress caller;

  /** Whether an earlier call may have sent this request. */
  public boolean resumed;

  // Only for HTTP.
  public Map<String, String> headers = Map.of();
  public Map<String, String> filters = Map.of();
  public String requestId;

  private String invalidField;
  private String brokenRule;

  /** Starts a request about a payment or link. */
  public Request(Op op, String mchId, String outTradeNo) {
    this(op, mchId);
    id("out_trade_no", outTradeNo);
  }

  /** Starts a request about a merchant. */
  public Request(Op op, String mchId) {
    this.op = op;
    boolean valid = matches(mchId, 1, 32, Request::isIdChar);
    check("mch_id", mchId, valid, "must be 1 to %s letters, digits or _-", 32);
  }

  /** Returns the first field that cannot be sent, or null. */
  public String invalidField() {
    return invalidField;
  }

  /** Returns what {@link #invalidField} must be. */
  public String brokenRule() {
    return brokenRule;
  }

  /** Sets a field, or records it as missing. */
  public Request put(String name, Object value, boolean present) {
    return check(name, value, present, "is required", 0);
  }

  /** The rule is a format for the limit, so that valid requests build no message. */
  private Request check(String name, Object value, boolean valid, String rule, long limit) {
    if (!valid && invalidField == null) {
      invalidField = name;
      brokenRule = String.format(rule, limit);
    } else if (valid && value != null && !value.equals("")) {
      fields.put(name, value);
    }
    return this;
  }

  /** Sets an order, refund or share ID. */
  public Request id(String name, String id) {
    boolean valid = matches(id, 1, 32, c -> isIdChar(c) || c == '|' || c == '*');
    return check(name, id, valid, "must be 1 to %s letters, digits or _-|*", 32);
  }

  /** Sets the amount and currency. */
  public Request money(long amount, String currency) {
    check("amount", amount, amount > 0 && amount <= AMOUNT_MAX, "must be 1 to %s", AMOUNT_MAX);
    boolean valid = matches(currency, 3, 3, c -> c >= 'A' && c <= 'Z');
    return check("currency", currency, valid, "must be %s capital letters", 3);
  }

  /** Sets {@code time_expire}, which only a payment may lack. */
  public Request expiry(Instant time) {
    if (time == null && op == Op.PAY) {
      return this;
    }
    boolean valid =
        time != null && time.getEpochSecond() > 0 && time.getEpochSecond() < Long.MAX_VALUE / 1000;
    return check(
        "time_expire", valid ? time.toEpochMilli() : 0, valid, "must be a time after %s", 1970);
  }

  /** Records {@code time_expire} as missing if it is, because the request will be signed. */
  public void requireExpiry() {
    boolean present = fields.containsKey("time_expire");
    check("time_expire", null, present, "is required in a signed payment", 0);
  }

  /** Sets optional signable text. */
  public Request signable(String name, String text, int max) {
    boolean valid =
        text == null || matches(text, 0, max, c -> c >= ' ' && c <= '~' && c != '&' && c != '=');
    return check(
        name, text, valid, "must be at most %s printable ASCII characters, without & and =", max);
  }

  /** Sets optional free text. */
  public Request freeText(String name, String text, int max) {
    String wire = text == null ? "" : Text.encode(text, max);
    return check(name, wire, wire.length() <= max, "must be at most %s" + FREE_RULE, max);
  }

  /** Sets the tags. */
  public Request tagged(Map<String, String> pairs) {
    pairs.forEach((name, value) -> tags.put(Text.encode(name, 32), Text.encode(value, 128)));
    boolean valid = tags.size() <= TAGS_MAX && !tags.containsKey("");
    for (var tag : tags.entrySet()) {
      valid &= tag.getKey().length() <= 32 && tag.getValue().length() <= 128;
    }
    String rule =
        "must be at most %s with the subject, with names of 1 to 32 and values of at most 128"
            + FREE_RULE;
    return check("tags", null, valid, rule, TAGS_MAX);
  }

  /** Returns a text field, which is empty if absent. */
  public String text(String name) {
    return (String) fields.getOrDefault(name, "");
  }

  /** Returns a numeric field, which is 0 if absent. */
  public long number(String name) {
    return (Long) fields.getOrDefault(name, 0L);
  }

  /** Returns the bytes to sign. */
  public byte[] canonicalForm(int keyId, long timestamp, long nonce) {
    var form = new TreeMap<>(fields);
    tags.forEach((name, value) -> form.put("tag." + name, value));
    form.put("op", op.name().toLowerCase(Locale.ROOT));
    form.put("key_id", Integer.toUnsignedLong(keyId));
    form.put("timestamp", timestamp);
    form.put("nonce", nonce);
    var out = new StringBuilder(384);
    form.forEach((name, value) -> out.append('&').append(name).append('=').append(value));
    return out.substring(1).getBytes(ISO_8859_1);
  }

  private static boolean isIdChar(int c) {
    return (c < 128 && Character.isLetterOrDigit(c)) || c == '_' || c == '-';
  }

  private static boolean matches(String text, int min, int max, IntPredicate allowed) {
    boolean valid = text != null && text.length() >= min && text.length() <= max;
    for (int i = 0; valid && i < text.length(); i++) {
      valid = allowed.test(text.charAt(i));
    }
    return valid;
  }
}
