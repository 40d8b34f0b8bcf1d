package io.payswitch.internal;

import java.util.List;

/**
 * One transmission of a request.
 *
 * @param timeoutMs the transport must complete the attempt within this time
 * @param waitMs how long the server may wait for an outcome
 * @param retry whether the request was sent before, which exempts it from throttling
 * @param avoidServer the previous reply's {@link Reply#failedServer}
 * @param failovers how many replies in a row have named a server to avoid
 */
public record Attempt(
    Request request,
    List<Auth> signatures,
    long timeoutMs,
    long waitMs,
    boolean longPoll,
    boolean retry,
    int avoidServer,
    int failovers) {}
