package keyspace

import (
	"slices"
	"strings"
)

// This file maps queues and services to the prefixes of their keys and back, so that quotas and usage reports
// can name them.
//
// A queue has one prefix. A service has two, because other programs send traffic to every key below NAME/: that prefix
// holds its endpoints, and the prefix NAME. holds the records of its instances, its drain marks and its election.

// The prefixes of all queues and of all services.
const (
	Queues   = "/kvorum/queues/"
	Services = "/kvorum/services/"
)

// nameBytesMax is more than the length of any valid name.
const nameBytesMax = 256

// JobsPercent is the share of the storage quota, in percent, from which queues accept no jobs. That leaves room for the other
// users of the store.
const JobsPercent = 80

// QueuePrefix returns the prefix of a queue's keys.
func QueuePrefix(name string) string { return Queues + name + "/" }

// InQueues reports whether all keys with a prefix belong to queues, which may be in the namespace of a proxy.
func InQueues(prefix string) bool { return strings.Contains(prefix, Queues) }

// QueuesNear returns the prefixes of all queues in the namespaces that a permission suggests by its first key: no namespace, and
// either the part of that key before "/kvorum/", or the whole key with and without its last slash.
func QueuesNear(key string) []string {
	prefixes := []string{Queues, key + Queues, strings.TrimSuffix(key, "/") + Queues}
	if outer, _, found := strings.Cut(key, "/kvorum/"); found {
		prefixes = []string{Queues, outer + Queues}
	}
	slices.Sort(prefixes)
	return slices.Compact(prefixes)
}

// ChargedBytes returns how many of the bytes below a prefix count towards its quota. history is the part of them
// that a compaction can free. The history of queues consists of finished jobs, and does not count.
func ChargedBytes[N int64 | uint64](prefix string, bytes, history N) N {
	if InQueues(prefix) {
		return bytes - min(bytes, history)
	}
	return bytes
}

// ServicePrefixes returns the prefixes of a service's keys.
func ServicePrefixes(name string) []string {
	return []string{Services + name + "/", Services + name + "."}
}

// SubjectPrefix returns the prefix of the queue or service that a key belongs to. It is empty for other keys.
func SubjectPrefix[S string | []byte](key S) S {
	switch {
	case hasPrefix(key, Queues):
		return throughName(key, len(Queues), "/")
	case hasPrefix(key, Services):
		return throughName(key, len(Services), "/.")
	}
	return key[:0]
}

func hasPrefix[S string | []byte](key S, prefix string) bool {
	return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
}

// throughName returns key up to and including the separator that ends the name at an offset.
func throughName[S string | []byte](key S, offset int, separators string) S {
	for i := offset + 1; i < min(len(key), offset+nameBytesMax); i++ {
		if strings.IndexByte(separators, key[i]) >= 0 {
			return key[:i+1]
		}
	}
	return key[:0]
}

// SubjectTitle returns a text such as "queue mail" for a prefix of a queue or service, and "" for other prefixes.
func SubjectTitle(prefix string) string {
	if prefix == "" || SubjectPrefix(prefix) != prefix {
		return ""
	}
	name, separator := prefix[:len(prefix)-1], prefix[len(prefix)-1]
	if queue, ok := strings.CutPrefix(name, Queues); ok {
		return "queue " + queue
	}
	title := "service " + strings.TrimPrefix(name, Services)
	if separator == '.' {
		title += " (records)"
	}
	return title
}
