/**
 * A client of kvorum: keys, configuration, service discovery, locks and job queues. Start with {@link io.github.kvorum.Kvorum}.
 */
package io.github.kvorum;
