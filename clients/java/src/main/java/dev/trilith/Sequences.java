package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.Sequence;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;

/**
 * The sequence numbers of one client, so that a write is applied once even if it is sent several times.
 * Writes that would push out the response to a slow one use another session.
 */
final class Sequences {
    /** A partition stores this many responses for each client id. */
    private static final int MAX_SESSION_RESPONSES = 1024;
    /** If this many sessions have writes in flight, the current one overflows. */
    private static final int MAX_SESSIONS = 32;

    private Session current = new Session();
    private final List<Session> sessions = new ArrayList<>(List.of(current));

    /** The sequence number of one write. */
    record Ticket(Session session, long sequence) {}

    /** The sequence numbers of one client id. */
    static final class Session {
        private final ByteString client;
        /** Writes that may still be retried. Nodes store responses from the lowest one on. */
        private final TreeSet<Long> inFlight = new TreeSet<>();
        private long next = 1;

        private Session() {
            byte[] id = new byte[16];
            new SecureRandom().nextBytes(id);
            client = ByteString.copyFrom(id);
        }

        private long lowestUnacknowledged() {
            return inFlight.isEmpty() ? next : inFlight.first();
        }
    }

    /** Reserves a sequence number for each response of a write. The write has the first one. */
    synchronized Ticket begin(int responses) {
        if (current.next + responses - current.lowestUnacknowledged() > MAX_SESSION_RESPONSES) {
            switchSession();
        }
        var ticket = new Ticket(current, current.next);
        current.next += responses;
        current.inFlight.add(ticket.sequence);
        return ticket;
    }

    /** The write will not be retried. */
    synchronized void end(Ticket ticket) {
        ticket.session.inFlight.remove(ticket.sequence);
    }

    /** The sequence number for the next attempt. */
    synchronized Sequence sequence(Ticket ticket, int attempt, long ageMillis) {
        return Sequence.newBuilder()
                .setClientId(ticket.session.client)
                .setNumber(ticket.sequence)
                .setLowestUnacknowledged(Math.min(ticket.sequence, ticket.session.lowestUnacknowledged()))
                .setAttempt(attempt)
                .setAgeMs(ageMillis)
                .build();
    }

    private void switchSession() {
        var idle = sessions.stream().filter(session -> session.inFlight.isEmpty()).findFirst();
        if (idle.isPresent()) {
            current = idle.get();
        } else if (sessions.size() < MAX_SESSIONS) {
            current = new Session();
            sessions.add(current);
        }
    }
}
