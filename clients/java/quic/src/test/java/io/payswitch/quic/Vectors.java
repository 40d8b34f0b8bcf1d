package io.payswitch.quic;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.ByteBufUtil;
import io.netty.buffer.Unpooled;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** The protocol's test vectors. */
final class Vectors {
  static final Path ROOT = Path.of("../../..");

  static List<Map<String, String>> all() throws IOException {
    var vectors = new ArrayList<Map<String, String>>();
    try (var files = Files.newDirectoryStream(ROOT.resolve("protocol/vectors"), "*.txt")) {
      for (Path file : files) {
        for (String block : Files.readString(file).split("\r?\n\r?\n")) {
          if (block.startsWith("vector:")) {
            vectors.add(
                block
                    .lines()
                    .map(line -> line.split(": ?", 2))
                    .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1])));
          }
        }
      }
    }
    return vectors;
  }

  static ByteBuf frame(Map<String, String> vector) {
    return Unpooled.buffer().writeBytes(ByteBufUtil.decodeHexDump(vector.get("frame")));
  }

  static ByteBuf frame(String name) throws IOException {
    return frame(all().stream().filter(v -> v.get("vector").equals(name)).findAny().orElseThrow());
  }
}
