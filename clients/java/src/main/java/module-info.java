/** A client of kvorum: keys, configuration, service discovery, locks and job queues. */
module io.github.kvorum {
    requires transitive java.net.http;

    exports io.github.kvorum;
}
