package io.payswitch;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.time.Instant;
import java.util.Optional;
import java.util.OptionalLong;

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
    } catch (IllegalArgumentException e) {
      return unknown;
    }
  }

  static Optional<Instant> time(long millis) {
    return millis == 0 ? Optional.empty() : Optional.of(Instant.ofEpochMilli(millis));
  }

  static OptionalLong amount(Long amount) {
    return amount == null ? OptionalLong.empty() : OptionalLong.of(amount);
  }
}
