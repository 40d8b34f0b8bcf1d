package io.payswitch.internal;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.util.HexFormat;

/**
 * The protocol's text encodings. Encoded text is a string with one char for each byte, so that its
 * length and order are those on the wire.
 */
public final class Text {
  private static final HexFormat HEX = HexFormat.of().withUpperCase();

  private Text() {}

  /**
   * Encodes free text in the plain form if that fits into {@code max} bytes, else the long form.
   */
  public static String encode(String text, int max) {
    byte[] bytes = text.getBytes(UTF_8);
    String plain = escape(bytes, true);
    return plain.length() <= max ? plain : escape(bytes, false);
  }

  private static String escape(byte[] bytes, boolean plain) {
    var out = new StringBuilder(bytes.length);
    for (byte b : bytes) {
      if (b == '%' || b == '&' || b == '=' || (plain && (b < ' ' || b > '~'))) {
        HEX.toHexDigits(out.append('%'), b);
      } else {
        out.append((char) (b & 255));
      }
    }
    return out.toString();
  }

  /** Decodes free text. All escapes stay literal if the result would be invalid UTF-8. */
  public static String decode(String wire) {
    ByteBuffer bytes = ByteBuffer.allocate(wire.length());
    int at = 0;
    while (at < wire.length()) {
      int escaped =
          wire.charAt(at) == '%' && at + 2 < wire.length()
              ? Character.digit(wire.charAt(at + 1), 16) << 4
                  | Character.digit(wire.charAt(at + 2), 16)
              : -1;
      bytes.put((byte) (escaped < 0 ? wire.charAt(at) : escaped));
      at += escaped < 0 ? 1 : 3;
    }
    try {
      return UTF_8.newDecoder().decode(bytes.flip()).toString();
    } catch (CharacterCodingException _) {
      return new String(wire.getBytes(ISO_8859_1), UTF_8);
    }
  }
}
