package io.payswitch;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonParseException;
import com.google.gson.JsonParser;
import com.google.gson.TypeAdapter;
import com.google.gson.stream.JsonReader;
import com.google.gson.stream.JsonWriter;
import java.io.IOException;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.function.Predicate;

/** Converts decoded fields to the API's types. */
final class Values {
  static final Gson JSON =
      new GsonBuilder()
          .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
          .create();

  private Values() {}

  static <E extends Enum<E>> E constant(String name, E unknown) {
    try {
      return name == null ? unknown : Enum.valueOf(unknown.getDeclaringClass(), name);
    } catch (IllegalArgumentException _) {
      return unknown;
    }
  }

  static Optional<Instant> time(long millis) {
    return millis == 0 ? Optional.empty() : Optional.of(Instant.ofEpochMilli(millis));
  }

  static OptionalLong amount(Long amount) {
    return amount == null ? OptionalLong.empty() : OptionalLong.of(amount);
  }

  /** Loads a stored request. A field that got dropped or rounded would make it another request. */
  static <T> T load(String json, Class<T> type, Predicate<T> isComplete) {
    try {
      JsonElement stored = JsonParser.parseString(json);
      T request = JSON.fromJson(stored, type);
      if (request != null && JSON.toJsonTree(request).equals(stored) && isComplete.test(request)) {
        return request;
      }
    } catch (JsonParseException | DateTimeException | NumberFormatException _) {
      // Its message could quote the payer's token.
    }
    throw new IllegalArgumentException("not the result of " + type.getSimpleName() + ".toJson()");
  }

  /** Gson cannot reflect on an {@code Instant}. */
  static final class InstantAdapter extends TypeAdapter<Instant> {
    @Override
    public void write(JsonWriter out, Instant time) throws IOException {
      out.value(time.toString());
    }

    @Override
    public Instant read(JsonReader in) throws IOException {
      return Instant.parse(in.nextString());
    }
  }
}
