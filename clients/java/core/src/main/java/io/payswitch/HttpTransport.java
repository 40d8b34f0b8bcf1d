package io.payswitch;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.payswitch.internal.Attempt;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Flow;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** Reaches the HTTP API. It stays with one server until that fails. */
public final class HttpTransport implements Transport {
  private static final int RESPONSE_MAX = 1 << 20;

  /** Fits 1,000 records with the longest tags. */
  private static final int PAGE_MAX = 16 << 20;

  private final List<String> urls = new ArrayList<>();
  private final String token;
  private final HttpClient http;
  private final AtomicInteger preferred = new AtomicInteger(1);

  /**
   * Uses the JVM's trust store and proxy settings.
   *
   * @param urls servers of one cluster, such as {@code https://pay.example}
   * @param token the API token, or null if signatures or a client certificate replace it
   */
  public HttpTransport(List<String> urls, String token) {
    this(urls, token, HttpClient.newBuilder().connectTimeout(Duration.ofSeconds(2)));
  }

  /** Takes settings such as a private CA, a client certificate or a proxy from {@code http}. */
  public HttpTransport(List<String> urls, String token, HttpClient.Builder http) {
    if (urls.isEmpty()) {
      throw new IllegalArgumentException("at least one URL is required");
    }
    for (String url : urls) {
      if (!url.matches("https?://[^?#@]+") || URI.create(url).getHost() == null) {
        throw new IllegalArgumentException("expected URLs like https://HOST[:PORT][/PREFIX]");
      }
      this.urls.add(url.replaceFirst("/+$", ""));
    }
    this.token = token == null ? null : token.strip();
    // Checked here, because the JDK's own error would quote the token.
    if (token != null && !this.token.matches("[!-~]+")) {
      throw new IllegalArgumentException("the token is empty or has invalid characters");
    }
    this.http =
        http.version(HttpClient.Version.HTTP_1_1)
            .followRedirects(HttpClient.Redirect.NEVER)
            .build();
  }

  @Override
  public CompletableFuture<Reply> send(Attempt attempt) {
    int server = attempt.avoidServer() == 0 ? preferred.get() : after(attempt.avoidServer());
    CompletableFuture<Reply> result = exchange(urls.get(server - 1), attempt);
    return result.thenApply(reply -> {
      if (reply.value == null && reply.again == Again.SAME) {
        reply.failedServer = server;
        if (reply.code == null || !Call.LIMITS.contains(reply.code)) {
          preferred.compareAndSet(server, after(server));
        }
      }
      return reply;
    });
  }

  private int after(int server) {
    return server % urls.size() + 1;
  }

  private CompletableFuture<Reply> exchange(String url, Attempt attempt) {
    var upload = new CountedBody(HttpCodec.body(attempt.request()));
    int bytesMax = attempt.request().op.isList() ? PAGE_MAX : RESPONSE_MAX;
    var download = BodyHandlers.limiting(BodyHandlers.ofString(UTF_8), bytesMax);
    var exchange = http.sendAsync(HttpCodec.request(url, token, attempt, upload), download);
    // The request's own timeout ends when the headers arrive.
    var limited = exchange.copy().orTimeout(attempt.timeoutMs(), TimeUnit.MILLISECONDS);
    return limited.handle((response, error) -> {
      if (error != null) {
        exchange.cancel(true); // closes the connection after a timeout
        return failure(url, error, attempt, upload);
      }
      Reply reply = HttpCodec.reply(attempt.request(), response);
      reply.inDoubt |= upload.transmissions.get() > 1;
      return reply;
    });
  }

  private static Reply failure(String url, Throwable error, Attempt attempt, CountedBody upload) {
    Throwable cause = error instanceof CompletionException ? error.getCause() : error;
    // An exception's type does not say how far a request got. But all except queries have a body,
    // without which the server executes nothing.
    boolean unsent =
        attempt.request().op.isQuery() ? cause instanceof ConnectException : upload.withhold();
    return unsent
        ? Reply.unsent("NO_SITE", Again.SAME, "cannot connect to " + url, cause)
        : Reply.unanswered("no response from " + url, cause);
  }

  @Override
  public void close() {
    http.shutdownNow();
  }

  /** Detects the silent retries that {@code jdk.httpclient.enableAllMethodRetry} turns on. */
  private static final class CountedBody implements HttpRequest.BodyPublisher {
    final AtomicInteger transmissions = new AtomicInteger();
    private final HttpRequest.BodyPublisher body;

    CountedBody(String json) {
      body = HttpRequest.BodyPublishers.ofString(json);
    }

    /** Returns true if the JDK has not read the body. Then it never will. */
    boolean withhold() {
      return transmissions.compareAndSet(0, Integer.MIN_VALUE);
    }

    @Override
    public long contentLength() {
      return body.contentLength();
    }

    @Override
    public void subscribe(Flow.Subscriber<? super ByteBuffer> subscriber) {
      boolean withheld = transmissions.incrementAndGet() < 0;
      (withheld ? HttpRequest.BodyPublishers.noBody() : body).subscribe(subscriber);
    }
  }
}
