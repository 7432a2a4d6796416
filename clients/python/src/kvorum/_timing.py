"""The client's time limits, in seconds."""

TTL = 10  # until a registration expires, and by default a lock or claim
WAIT = 5  # of a long poll
TIMEOUT = 5  # of one attempt, in addition to the wait of a long poll
RETRY = 30  # how long the application's requests are repeated
BRIEF_RETRY = 2  # outlasts a change of the leader
CACHE_DELAY = 2  # how long follow waits for the cluster before it uses the cache
FINAL_RETRY = 5  # of a request that gives something up, which would otherwise expire
FORK = 0.5  # after which a forked child takes part in rollouts and registrations
JOIN = 3  # within which the server knows a forked child, also on a busy machine
STALL = 1  # after which follow no longer waits for a future that is not running
EXIT = 3  # within which a program usually ends after its event loop
CLOSE = 10  # how long close() waits
