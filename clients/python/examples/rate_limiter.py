"""A rate limiter that all processes of a service share.

    python rate_limiter.py

Each user has a counter for the current time window. One atomic addition counts a request, so no
request is missed, whichever process handles it. Old counters expire by themselves.
"""

import time

import trilith


# [example]
class RateLimiter:
    """Allows each user a number of requests in each time window."""

    def __init__(self, client: trilith.Table, limit: int, seconds: int) -> None:
        self.client = client
        self.limit = limit
        self.seconds = seconds

    def allows(self, user: str) -> bool:
        """Counts a request, and returns whether the user may make it."""
        window = int(time.time()) // self.seconds
        counter = f"requests/{user}/{window}"
        return self.client.add(counter, ttl=2 * self.seconds).number <= self.limit


# [main]
def main() -> None:
    with trilith.Client() as client:
        limiter = RateLimiter(client, limit=5, seconds=10)
        for number in range(1, 9):
            try:
                answer = "allowed" if limiter.allows("ann") else "rejected"
            except trilith.Unavailable, trilith.OutcomeUnknown:
                answer = "allowed, because the cluster does not respond"
            print(f"request {number}: {answer}")


if __name__ == "__main__":
    main()
