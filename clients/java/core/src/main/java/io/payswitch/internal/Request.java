package io.payswitch.internal;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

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

  public final Op op;

  /** Numbers as {@code Long} and text as {@code String}, without empty values and tags. */
  public final SortedMap<String, Object> fields = new TreeMap<>();

  /** Names and values as encoded by {@link Text}. */
  public final SortedMap<String, String> tags = new TreeMap<>();

  private String invalidField;

  /** Starts a request about a payment or link. */
  public Request(Op op, String mchId, String outTradeNo) {
    this.op = op;
    put("mch_id", mchId, matches(mchId, 1, 32, Request::isIdChar));
    id("out_trade_no", outTradeNo);
  }

  /** Returns the first field that cannot be sent, or null. */
  public String invalidField() {
    return invalidField;
  }

  /** Sets a field, or records it as invalid. */
  public Request put(String name, Object value, boolean valid) {
    if (!valid && invalidField == null) {
      invalidField = name;
    } else if (valid && value != null && !value.equals("")) {
      fields.put(name, value);
    }
    return this;
  }

  /** Sets an order, refund or share ID. */
  public Request id(String name, String id) {
    return put(name, id, matches(id, 1, 32, c -> isIdChar(c) || c == '|' || c == '*'));
  }

  /** Sets the amount and currency. */
  public Request money(long amount, String currency) {
    put("amount", amount, amount > 0 && amount <= AMOUNT_MAX);
    return put("currency", currency, matches(currency, 3, 3, c -> c >= 'A' && c <= 'Z'));
  }

  /** Sets {@code time_expire}. */
  public Request expiry(Instant time) {
    boolean valid =
        time != null && time.getEpochSecond() > 0 && time.getEpochSecond() < Long.MAX_VALUE / 1000;
    return put("time_expire", valid ? time.toEpochMilli() : 0, valid);
  }

  /** Sets optional signable text. */
  public Request signable(String name, String text, int max) {
    return put(
        name,
        text,
        text == null || matches(text, 0, max, c -> c >= ' ' && c <= '~' && c != '&' && c != '='));
  }

  /** Sets optional free text. */
  public Request freeText(String name, String text, int max) {
    String wire = text == null ? "" : Text.encode(text, max);
    return put(name, wire, wire.length() <= max);
  }

  /** Sets the tags. */
  public Request tagged(Map<String, String> pairs) {
    pairs.forEach((name, value) -> tags.put(Text.encode(name, 32), Text.encode(value, 128)));
    boolean valid = tags.size() <= TAGS_MAX && !tags.containsKey("");
    for (var tag : tags.entrySet()) {
      valid &= tag.getKey().length() <= 32 && tag.getValue().length() <= 128;
    }
    return put("tags", null, valid);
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
