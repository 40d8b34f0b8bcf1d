package io.payswitch;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import io.payswitch.internal.Text;
import java.util.List;
import org.junit.jupiter.api.Test;

class TextTest {
  @Test
  void usesThePlainFormWhereItFits() {
    assertEquals("%E4%B9%9D%E6%8A%98 10%25", Text.encode("九折 10%", 24));
    assertEquals("九折 10%25", new String(Text.encode("九折 10%", 23).getBytes(ISO_8859_1), UTF_8));
  }

  @Test
  void decodesBothFormsAndKeepsInvalidEscapes() {
    for (int max : List.of(0, 128)) {
      assertEquals("茶🍵\n%41&=", Text.decode(Text.encode("茶🍵\n%41&=", max)));
    }
    for (String literal : List.of("10%", "%4", "%4g", "%g4", "%41%FF")) {
      assertEquals(literal, Text.decode(literal));
    }
  }
}
